//! Folders in which damage has left gaps.

use quoit_ring::Level;
use quoit_storage::file_list::{Border, FamilyId};
use quoit_storage::store::{FrozenRow, Known};

use super::*;
use crate::restore::clock::Clock;
use crate::restore::coverage::shortages;
use crate::restore::{Contents, volumes};

/// The folder of a node that has seen all writes, and has lost all of a family's newer entries.
fn with_gap(mut node: Node, family: FamilyId) -> Source {
    record().vnodes.all().for_each(|it| node.opened.writer.raise_floor(it, HybridTime(1 << 40)));
    node.opened.writer.commit().unwrap();
    let id = node.id;
    let store = node.freeze_store().with_gaps(vec![(family, Border::START..Border::END)]);
    Source { node: id, record: record(), frozen: FrozenShards::new(vec![store], record().vnodes) }
}

/// The folder of a node that may have lost the newer entries of some keys.
pub(super) fn with_gaps_at(node: Node, keys: &[StoredKey], record: &ClusterRecord) -> Source {
    let gap = |key: &StoredKey| {
        let end = Bytes::from([&key.bytes()[..], &[0]].concat());
        (FamilyId::Shared, Border::before(key.bytes())..Border::before(&end))
    };
    let id = node.id;
    let store = node.freeze_store().with_gaps(keys.iter().map(gap).collect());
    Source {
        node: id,
        record: record.clone(),
        frozen: FrozenShards::new(vec![store], record.vnodes),
    }
}

/// The folders, as a restore without `--allow-missing` reads them.
fn contents(sources: Vec<Source>) -> Contents {
    let record = sources[0].record.clone();
    let short = shortages(&sources, &record).into_iter().map(|it| it.table);
    Contents {
        sources: sources.into(),
        record: record.into(),
        made: HybridTime(1),
        expiries: Expiries::default(),
        copies: Copies::of(short.collect()),
        clock: Clock::of(None),
    }
}

/// The sorted partition keys that such a restore writes, and the number of keys that it leaves out.
pub(super) fn restored(sources: Vec<Source>) -> (Vec<Bytes>, u64) {
    let contents = contents(sources);
    let mut merge = contents.merge();
    let rows = std::iter::from_fn(|| merge.next(HybridTime(1), &|id| id == TableId(1)).unwrap());
    let mut keys = Vec::from_iter(rows.map(|row| row.key.partition));
    keys.sort();
    (keys, merge.counts.left_out)
}

#[test]
fn a_short_table_loses_only_the_keys_with_too_few_copies() {
    let mut record = record();
    record.tables[0].options.sloppy = false;
    let vnode_of = |key: &str| record.vnodes.vnode_of(stored(key).token());
    let names = (100..).map(|number| number.to_string());
    let keys = Vec::from_iter(names.filter(|it| vnode_of(it) == vnode_of("k")).take(4));
    let source = |id, gaps: [usize; 2]| {
        let mut node = Node::new(id);
        keys.iter().for_each(|key| node.write(write(key, 1, Some("v"), &[], 0)));
        with_gaps_at(node, &gaps.map(|at| stored(&keys[at])), &record)
    };
    let (found, left_out) = restored(vec![source(1, [0, 1]), source(2, [0, 2])]);
    assert_eq!(found, keys[1..]);
    assert_eq!(left_out, 1);
}

#[test]
fn volumes_whose_catalog_lies_in_gaps_are_left_out_and_other_tables_stay() {
    let mut record = record();
    record.tables.push(Table::new(TableId(9), "plain", record.tables[0].options.clone()));
    record.tables[0].has_volumes = true;
    let sources = [1, 2].map(|id| with_gaps_at(Node::new(id), &[stored("catalog")], &record));
    let reasons = volumes::leave_out_short(&mut record.tables, &contents(sources.into()).copies);
    assert_eq!(reasons, ["no volume of t is restored, because copies are missing"]);
    assert_eq!(Vec::from_iter(record.tables.iter().map(|it| &it.name)), ["plain"]);
}

/// With `--exact`, an empty catalog would delete the present volumes.
#[tokio::test]
async fn a_catalog_that_is_damaged_in_every_folder_is_not_taken_for_an_empty_one() {
    let images = async |node: Node| {
        volumes::images(&contents(vec![node.freeze()]), &record().tables[0], "t").await
    };
    assert!(images(Node::new(1)).await.unwrap().is_empty());
    let mut node = Node::new(1);
    for key in ["catalog", "other"] {
        node.write(write(key, 1, None, &[], 0));
    }
    node.opened.writer.rotate();
    node.opened.maintainer.flush().unwrap();
    node.tables.misplace(stored("catalog").bytes(), stored("other").bytes());
    images(node).await.unwrap_err();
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
        is_before_loss: false,
        is_own: true,
        values: Vec::new(),
    };
    let gathered = Gathered { key, rows: vec![(0, row)] };
    let found = pairs(&[Node::new(1).freeze()], &record(), &record().tables[0], &gathered);
    assert_eq!(found.unwrap(), None);
}
