//! Folders in which damage has left gaps.

use quoit_ring::Level;
use quoit_storage::file_list::{Border, FamilyId};

use super::*;
use crate::restore::coverage::shortages;

/// The folder of a node that has seen all writes, and has lost all of a family's newer entries.
fn with_gap(mut node: Node, family: FamilyId) -> Source {
    record().vnodes.all().for_each(|it| node.opened.writer.raise_floor(it, HybridTime(1 << 40)));
    node.opened.writer.commit().unwrap();
    let id = node.id;
    let store = node.freeze_store().with_gaps(vec![(family, Border::START..Border::END)]);
    Source { node: id, record: record(), frozen: FrozenShards::new(vec![store], record().vnodes) }
}

#[test]
fn a_gap_neither_deletes_a_key_nor_brings_an_older_value_back() {
    let mut damaged = Node::new(1);
    let mut intact = Node::new(2);
    for key in ["replaced", "deleted", "collected"] {
        damaged.write(write(key, 1, Some("old"), &[], 0));
    }
    intact.write(write("replaced", 2, Some("new"), &[(1, 1)], 0));
    intact.write(write("deleted", 2, None, &[(1, 1)], 0));
    intact.write(write("added", 2, Some("new"), &[], 0));
    let sources =
        [with_gap(damaged, FamilyId::Shared), with_gap(intact, FamilyId::Table(TableId(9)))];
    let expected = ["added", "replaced"].map(|key| (key.to_owned(), vec!["new".to_owned()]));
    assert_eq!(merged(&sources, 1).0, expected.into());
}

#[test]
fn a_table_is_short_only_if_too_many_of_its_own_copies_have_gaps() {
    let mut record = record();
    let options =
        TableOptions { replication: 2, write_level: Level::All, ..TableOptions::default() };
    record.tables =
        vec![Table::new(TableId(1), "a", options.clone()), Table::new(TableId(2), "b", options)];
    let short = |gaps: [(u64, u32); 2]| {
        let sources = gaps.map(|(node, table)| Source {
            record: record.clone(),
            ..with_gap(Node::new(node), FamilyId::Table(TableId(table)))
        });
        Vec::from_iter(shortages(&sources, &record).into_iter().map(|it| it.table))
    };
    assert_eq!(short([(1, 1), (2, 2)]), [""; 0]);
    assert_eq!(short([(1, 2), (2, 2)]), ["b"]);
}

#[test]
fn a_key_whose_rows_are_all_damaged_is_lost_and_not_deleted() {
    let key = stored("key");
    let row = FrozenRow {
        key: key.clone(),
        known: Known::default(),
        is_damaged: true,
        is_own: true,
        values: Vec::new(),
    };
    let gathered = Gathered { key, rows: vec![(0, row)] };
    let found = pairs(&[Node::new(1).freeze()], &record(), &record().tables[0], &gathered);
    assert_eq!(found.unwrap(), None);
}
