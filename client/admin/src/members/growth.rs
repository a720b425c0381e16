//! What `quoit status` says about tables with fewer replicas than they should have ([`quoit_ring::growth`]).

use std::collections::BTreeMap;

use quoit_ring::ClusterRecord;
use quoit_ring::growth::ReplicaChoice;

use crate::command;
use crate::problem::Problem;
use crate::status::tables_text;

/// Tables that lack replicas for the same reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Lack {
    tables: Vec<String>,
    reason: Reason,
    /// The N that a new table gets.
    wanted: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reason {
    /// The replicas are on their way.
    Growing,
    Cancelled,
    /// The record does not say who has chosen N.
    Unknown,
    Sloppy,
}

impl Lack {
    /// The lacks in the record of a node.
    pub(super) fn all_of(record: &ClusterRecord) -> Vec<Self> {
        let mut by_reason = BTreeMap::<Reason, Vec<String>>::new();
        for table in record.visible_tables().filter(|table| record.lacks_replicas(table)) {
            let mut applied = record.layout.iter().flat_map(|it| it.applied_rescalings());
            let is_changing = applied.any(|it| it.table == table.id && !it.is_cancelled);
            let reason = match table.replica_choice {
                _ if is_changing || table.grows_by_itself() => Reason::Growing,
                _ if table.options.sloppy => Reason::Sloppy,
                ReplicaChoice::Cancelled => Reason::Cancelled,
                _ => Reason::Unknown,
            };
            by_reason.entry(reason).or_default().push(table.name.clone());
        }
        let wanted = record.default_replicas();
        by_reason.into_iter().map(|(reason, tables)| Self { tables, reason, wanted }).collect()
    }

    pub(crate) fn problem(&self) -> Problem {
        let Self { tables, reason, wanted } = self;
        let (subject, has, name) = match &tables[..] {
            [only] => ("table", "has", only.as_str()),
            _ => ("tables", "have", "TABLE"),
        };
        let names = tables_text(tables.clone());
        let what = format!("{subject} {names} {has} fewer than {wanted} replicas");
        let quoit = command::client();
        let raise = format!("run `{quoit} tables alter {name} --n {wanted}` and `{quoit} apply`");
        let keep =
            format!("or keep the present N by naming it: `{quoit} tables alter {name} --n N`");
        Problem::of_cluster(what).remedied(match reason {
            Reason::Growing => {
                "wait: the cluster adds them while all members are up, once no change of members is staged or running"
                    .to_owned()
            }
            Reason::Cancelled => format!("their addition was cancelled: {raise}, {keep}"),
            Reason::Unknown => {
                format!("N may be the default of a smaller cluster: {raise}, {keep}")
            }
            Reason::Sloppy => format!(
                "the N of a sloppy table cannot change: copy the data into a new table with `{quoit} export` and `{quoit} import`, {keep}"
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use quoit_ring::layout::Layout;
    use quoit_ring::{Table, TableId, TableOptions};

    use super::*;

    #[test]
    fn each_table_whose_small_n_no_user_is_known_to_want_is_a_problem_with_its_own_remedy() {
        let mut record = crate::sample::record();
        record.layout = Some(Layout::default());
        for (replica_choice, replication, sloppy, remedy) in [
            (ReplicaChoice::Nobody, 1, false, Some("wait: ")),
            (ReplicaChoice::Nobody, 2, true, Some("sloppy table")),
            (ReplicaChoice::Cancelled, 1, false, Some("tables alter t --n 3")),
            (ReplicaChoice::Unknown, 2, false, Some("default of a smaller cluster")),
            (ReplicaChoice::User, 1, false, None),
            (ReplicaChoice::Nobody, 3, false, None),
        ] {
            let options = TableOptions { replication, sloppy, ..TableOptions::default() };
            record.tables = vec![Table { replica_choice, ..Table::new(TableId(1), "t", options) }];
            let shown = Lack::all_of(&record).first().map(|it| it.problem().render());
            assert_eq!(shown.is_some(), remedy.is_some(), "{replica_choice:?}");
            for (shown, remedy) in shown.iter().zip(remedy) {
                assert!(shown.contains("table t has fewer than 3 replicas"), "{shown}");
                assert!(shown.contains(remedy), "{shown}");
            }
        }
    }
}
