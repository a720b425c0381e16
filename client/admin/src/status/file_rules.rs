//! What `quoit status` says about members whose files give other roles, revoke other certificates, or lack a service.

use quoit_protocol::status::{
    REVOKED_FINGERPRINT, ROLES_FINGERPRINT, SERVES_BACKUPS, SERVES_HTTP, SERVES_S3,
};

use super::ClusterView;
use crate::command;
use crate::problem::Problem;
use crate::text::list_text;

/// For each kind of rules: the entry in a node's status, what the rules are called, and their setting.
const KINDS: [(&str, &str, &str); 2] = [
    (ROLES_FINGERPRINT, "roles", "[access], with default_role,"),
    (REVOKED_FINGERPRINT, "revoked certificates", "the file of [tls] revoked"),
];

/// For each service: the entry in a node's status, what is missing without it, and its section.
const SERVICES: [(&str, &str, &str); 3] = [
    (SERVES_HTTP, "no data by HTTP and no DynamoDB API", "[http]"),
    (SERVES_S3, "no S3 API", "[s3]"),
    (SERVES_BACKUPS, "no settings for backups", "[backup]"),
];

impl ClusterView {
    /// Returns a problem for each service that only some members have. Otherwise it would vanish as members are replaced.
    pub(super) fn missing_services(&self) -> impl Iterator<Item = Problem> {
        SERVICES.into_iter().filter_map(|(entry, missing, section)| {
            let with = |value| self.answers.values().filter(move |it| it.counter(entry) == Some(value)).map(|it| it.node);
            let model = with(1).next()?;
            let lacking = Vec::from_iter(with(0));
            let what = format!("{}: {missing}, unlike {model}", list_text(&lacking));
            let remedy = format!("copy the section {section} and its files from {model}, adapt its addresses, and restart");
            (!lacking.is_empty()).then(|| Problem::of_nodes(&lacking, what).remedied(remedy))
        })
    }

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
