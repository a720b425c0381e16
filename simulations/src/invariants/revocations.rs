//! Invariant 29: an acknowledged revocation is in every later cluster record, and reaches every member. A refused one is
//! in none. A recovery may undo the revocations after the version that it continues.

use quoit_protocol::access::AccessAnswer;
use quoit_ring::access::Revocation;
use quoit_ring::{ClusterRecord, Epoch};

use super::Verdict;

#[derive(Default)]
pub(crate) struct Revocations {
    pub(crate) verdict: Verdict,
    /// The acknowledged revocations, each with the version that its answer has named.
    done: Vec<(u64, Epoch)>,
    refused: Vec<u64>,
}

/// The revocation of the certificate with this number.
pub(crate) fn revocation(number: u64) -> Revocation {
    Revocation {
        issuer: "simulated".to_owned(),
        serial: number.to_le_bytes().into(),
        expires: None,
    }
}

impl Revocations {
    pub(crate) fn on_done(&mut self, number: u64, answer: &AccessAnswer) {
        let is_in_force = answer.rules.revoked.contains(&revocation(number));
        self.verdict
            .expect(is_in_force, || format!("revocation {number} is answered by {answer:?}"));
        self.done.push((number, answer.epoch));
    }

    pub(crate) fn on_refused(&mut self, number: u64) {
        self.refused.push(number);
    }

    /// Checks a record that a node adopts.
    pub(crate) fn on_record(&mut self, record: &ClusterRecord) {
        self.check(record, record.epoch, "a node");
    }

    /// Checks the record of a member after all faults.
    pub(crate) fn check_member(&mut self, node: usize, record: &ClusterRecord) {
        self.check(record, Epoch(u64::MAX), &format!("in the end, n{}", node + 1));
    }

    /// The record must have the revocations up to the version `until`.
    fn check(&mut self, record: &ClusterRecord, until: Epoch, follower: &str) {
        let continued = record.layout.as_ref().map_or(&[][..], |layout| &layout.recovered);
        // Each recovery continues at the next multiple of 2^32.
        let is_lost =
            |epoch: Epoch| continued.iter().any(|it| *it < epoch && it.0 >> 32 == epoch.0 >> 32);
        let done = self.done.iter().filter(|(_, epoch)| *epoch <= until && !is_lost(*epoch));
        let expected = done
            .map(|(number, _)| (number, true))
            .chain(self.refused.iter().map(|number| (number, false)));
        for (number, is_expected) in expected {
            let has = record.access().revoked.contains(&revocation(*number));
            self.verdict.expect(has == is_expected, || {
                let what = if has { "has the refused" } else { "lacks the acknowledged" };
                format!(
                    "{follower} follows version {}, which {what} revocation {number}",
                    record.epoch
                )
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use quoit_ring::access::{Access, AccessChange};
    use quoit_ring::layout::recover;
    use quoit_ring::{ClusterId, Member, NodeId, RingKey, VnodeCount, WallTime, assignment};

    use super::*;

    #[test]
    fn a_record_may_lack_a_revocation_only_if_it_continues_an_earlier_one() {
        let (id, address) = (NodeId(1), ([127, 0, 0, 1], 1).into());
        let members = vec![Member { id, address, zone: "d/r".parse().unwrap(), capacity: 1 }];
        let vnodes = VnodeCount::new(8).unwrap();
        let before =
            assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 1, members).unwrap();
        let rules = Access { revoked: vec![revocation(3)], ..Access::default() };
        let after = before.with_access(&AccessChange::Add(rules.clone()), WallTime(0)).unwrap();
        let answer = AccessAnswer { node: id, epoch: after.epoch, rules, token: None };
        for (continued, is_violation) in [(before, false), (after, true)] {
            let mut checker = Revocations::default();
            checker.on_done(3, &answer);
            checker.on_record(&ClusterRecord {
                extension: None,
                ..recover(&continued, &[], &[]).unwrap()
            });
            assert_eq!(checker.verdict.violation.is_some(), is_violation);
        }
    }
}
