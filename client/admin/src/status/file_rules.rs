//! What `quoit status` says about members whose files give other roles, or revoke other certificates.

use quoit_protocol::status::{REVOKED_FINGERPRINT, ROLES_FINGERPRINT};

use super::ClusterView;
use crate::command;
use crate::problem::Problem;

/// For each kind of rules: the entry in a node's status, what the rules are called, and their setting.
const KINDS: [(&str, &str, &str); 2] = [
    (ROLES_FINGERPRINT, "roles", "[access], with default_role,"),
    (REVOKED_FINGERPRINT, "revoked certificates", "the file of [tls] revoked"),
];

impl ClusterView {
    /// Returns a problem for each kind of rules in which the members differ. Nodes of older versions report none.
    pub(super) fn differing_rules(&self) -> impl Iterator<Item = Problem> {
        KINDS.into_iter().filter_map(|(entry, rules, setting)| {
            let lists = self.groups_by(entry);
            (lists.len() > 1).then(|| {
                let what = format!(
                    "the members differ in their {rules} ({}): a client that one refuses may use another",
                    lists.join(" | ")
                );
                let remedy = format!("move the right ones into the cluster record with `{} access import --node NODE`, or make {setting} the \
                     same on all nodes, and reload them", command::client());
                Problem::of_cluster(what).remedied(remedy)
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;

    fn problems(fingerprints: [Option<u64>; 3]) -> Vec<String> {
        let answers = (1..).zip(fingerprints).map(|(id, fingerprint)| {
            let mut status = sample::status(id, &[]);
            status.counters.extend(fingerprint.map(|it| (REVOKED_FINGERPRINT.to_owned(), it)));
            status
        });
        let view = sample::view(answers.collect(), &[]);
        view.problems().into_iter().map(|problem| problem.what).collect()
    }

    #[test]
    fn members_are_grouped_by_their_rules_and_older_ones_are_left_out() {
        assert_eq!(problems([Some(9), None, Some(9)]), Vec::<String>::new());
        let [problem] = &problems([Some(9), Some(2), Some(9)])[..] else { panic!("one problem") };
        assert!(problem.contains("revoked certificates (n1 and n3 | n2)"), "{problem}");
    }
}
