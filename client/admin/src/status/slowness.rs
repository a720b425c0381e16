//! Finds nodes with a slow processor or with slow links, by comparing the [delays](quoit_protocol::delays) that all members report.
//!
//! A delay is a problem only if it is far above that of comparable nodes. So neither the distance between datacenters is one, nor a
//! cluster whose nodes are equally slow.

use std::collections::{BTreeMap, BTreeSet};

use quoit_protocol::delays::{Delay, Delayed};
use quoit_ring::{Member, NodeId};

use super::ClusterView;
use crate::problem::Problem;
use crate::text::list_text;

/// A delay is slow from this multiple of the usual one, plus a margin.
const FACTOR: u64 = 3;
/// The margin for an event loop.
const LOOP_MARGIN_MS: u64 = 200;
/// The margin for a round trip.
const LINK_MARGIN_MS: u64 = 100;

/// The round trip that one member has measured to another.
struct Link<'a> {
    from: &'a Member,
    to: &'a Member,
    delay: Delay,
}

/// A link that is far slower than the others between the same datacenters.
struct SlowLink {
    from: NodeId,
    took_ms: u64,
    usual_ms: u64,
}

impl ClusterView {
    /// Returns a problem for each node whose event loop is far later than those of the others.
    pub(super) fn slow_processors(&self) -> Vec<Problem> {
        let delays = self.loop_delays();
        let problem = |(node, delay): (&NodeId, &Delay)| {
            let others = delays.iter().filter(|(other, _)| *other != node);
            let usual_ms = median(others.map(|(_, it)| it.median_ms))?;
            is_slow(delay.lasting_ms, usual_ms, LOOP_MARGIN_MS).then(|| {
                let what = format!(
                    "{node} has a slow processor: its work waits for {} ms, that of the others for {usual_ms} ms",
                    delay.lasting_ms
                );
                Problem::of_nodes(&[*node], what).remedied(format!(
                    "check the host of {node} for other programs, a limit of its processor time, and swapping; \
                     if {node} has more requests than the others, look for hot keys in `{} top`",
                    crate::command::client()
                ))
            })
        };
        delays.iter().filter_map(problem).collect()
    }

    /// Returns a problem for each node to which others have a slow link. Each link is named once, with the end that has more of them.
    pub(super) fn slow_links(&self) -> Vec<Problem> {
        let links = self.links();
        let members = self.record.members.iter();
        let mut ends = Vec::from_iter(members.map(|it| (it.id, slow_links_to(it, &links))));
        ends.sort_by_key(|(_, slow)| std::cmp::Reverse(slow.len()));
        let mut named = BTreeSet::new();
        let mut problems = Vec::new();
        for (node, mut slow) in ends {
            slow.retain(|link| named.insert((link.from.min(node), link.from.max(node))));
            let Some(worst) = slow.iter().max_by_key(|link| link.took_ms) else { continue };
            let peers = list_text(&Vec::from_iter(slow.iter().map(|link| link.from)));
            let what = format!(
                "{node} has a slow link to {peers}: a round trip takes {} ms, between other nodes {} ms",
                worst.took_ms, worst.usual_ms
            );
            problems.push(Problem::of_nodes(&[node], what).remedied(format!(
                "check the network from {node} to {peers} for faults and other traffic, and whether their zones are right"
            )));
        }
        problems
    }

    fn loop_delays(&self) -> BTreeMap<NodeId, Delay> {
        let answers = self.answers.iter();
        answers.filter_map(|(node, status)| Some((*node, Delayed::EventLoop.of(status)?))).collect()
    }

    /// The links between the members that report their delays.
    fn links(&self) -> Vec<Link<'_>> {
        let loops = self.loop_delays();
        let members = || self.record.members.iter().filter(|it| loops.contains_key(&it.id));
        let mut links = Vec::new();
        for from in members() {
            for to in members().filter(|to| to.id != from.id) {
                let mut delay =
                    Delayed::Link(to.id).of(&self.answers[&from.id]).unwrap_or_default();
                // Packets also wait for a slow processor at either end.
                for end in [from, to] {
                    delay.lasting_ms = delay.lasting_ms.saturating_sub(loops[&end.id].median_ms);
                }
                links.push(Link { from, to, delay });
            }
        }
        links
    }
}

fn slow_links_to(node: &Member, links: &[Link<'_>]) -> Vec<SlowLink> {
    let mut usual_by_datacenter = BTreeMap::new();
    let mut slow = Vec::new();
    for Link { from, delay, .. } in links.iter().filter(|link| link.to.id == node.id) {
        let is_comparable = |other: &&Link<'_>| {
            ![other.from.id, other.to.id].contains(&node.id)
                && other.from.zone.datacenter == from.zone.datacenter
                && other.to.zone.datacenter == node.zone.datacenter
        };
        let usual = usual_by_datacenter.entry(&from.zone.datacenter).or_insert_with(|| {
            median(links.iter().filter(is_comparable).map(|it| it.delay.median_ms))
        });
        if let Some(usual_ms) = *usual
            && is_slow(delay.lasting_ms, usual_ms, LINK_MARGIN_MS)
        {
            slow.push(SlowLink { from: from.id, took_ms: delay.lasting_ms, usual_ms });
        }
    }
    slow
}

fn is_slow(delay_ms: u64, usual_ms: u64, margin_ms: u64) -> bool {
    delay_ms >= usual_ms.saturating_mul(FACTOR).saturating_add(margin_ms)
}

/// Of two middle values, the greater one.
fn median(values: impl Iterator<Item = u64>) -> Option<u64> {
    let mut values = Vec::from_iter(values);
    values.sort_unstable();
    values.get(values.len() / 2).copied()
}

#[cfg(test)]
mod tests {
    use quoit_ring::ClusterRecord;

    use super::*;
    use crate::sample::{record, separate_record, status, view};

    /// The problems of a cluster with these steady delays of each node's event loop, and of the link between each two nodes.
    fn problems(
        record: ClusterRecord,
        loop_ms: impl Fn(u64) -> u64,
        link_ms: impl Fn(u64, u64) -> u64,
    ) -> Vec<String> {
        let steady = |ms| Delay { lasting_ms: ms, median_ms: ms };
        let ids = 1..=record.members.len() as u64;
        let answer = |id: u64| {
            let mut status = status(id, &[]);
            status.counters.extend(Delayed::EventLoop.entries(steady(loop_ms(id))));
            for peer in ids.clone().filter(|peer| *peer != id) {
                let delay = steady(link_ms(id.min(peer), id.max(peer)));
                status.counters.extend(Delayed::Link(NodeId(peer)).entries(delay));
            }
            status
        };
        let answers = ids.clone().map(answer).collect();
        let view = ClusterView { record: record.into(), ..view(answers, &[]) };
        view.problems().into_iter().map(|it| it.what).filter(|it| it.contains("slow")).collect()
    }

    #[test]
    fn a_slow_processor_is_named_and_not_its_links() {
        let of = |id| if id == 2 { 400 } else { 3 };
        assert_eq!(
            problems(record(), of, |one, two| of(one).max(of(two))),
            ["n2 has a slow processor: its work waits for 400 ms, that of the others for 3 ms"]
        );
    }

    #[test]
    fn slow_links_are_named_once_with_the_node_that_they_share() {
        assert_eq!(
            problems(record(), |_| 0, |_, two| if two == 3 { 200 } else { 1 }),
            [
                "n3 has a slow link to n1 and n2: a round trip takes 200 ms, between other nodes 1 ms"
            ]
        );
        assert_eq!(
            problems(record(), |_| 0, |one, two| if (one, two) == (1, 3) { 200 } else { 1 }),
            ["n1 has a slow link to n3: a round trip takes 200 ms, between other nodes 1 ms"]
        );
    }

    #[test]
    fn links_between_datacenters_are_compared_with_each_other() {
        let is_far = |one, two| one <= 3 && two > 3;
        for far_ms in [70, 300] {
            let link_ms = |one, two| if is_far(one, two) { far_ms } else { 1 };
            assert_eq!(problems(separate_record(), |_| 0, link_ms), [""; 0]);
        }
        let link_ms = |one, two| 70 * u64::from(is_far(one, two)) + 300 * u64::from(two == 6);
        let found = problems(separate_record(), |_| 0, link_ms);
        assert!(
            found.len() == 1 && found[0].starts_with("n6 has a slow link to n1, n2"),
            "{found:?}"
        );
    }

    #[test]
    fn nodes_that_are_about_equally_slow_are_no_problem() {
        assert_eq!(problems(record(), |id| 300 * id, |_, _| 1), [""; 0]);
        assert_eq!(problems(record(), |_| 0, |one, two| 100 * (one + two)), [""; 0]);
        assert_eq!(problems(record(), |id| if id == 1 { 150 } else { 0 }, |_, _| 1), [""; 0]);
    }

    #[test]
    fn nodes_of_the_previous_release_do_not_count_as_fast() {
        let mut new = status(1, &[]);
        new.counters.extend(Delayed::EventLoop.entries(Delay { lasting_ms: 900, median_ms: 900 }));
        assert_eq!(view(vec![new, status(2, &[]), status(3, &[])], &[]).problems(), []);
    }
}
