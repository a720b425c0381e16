//! Says what an operator gives up. The texts come from the functions of `quoit_ring` that make the change itself.

use std::collections::BTreeSet;

use quoit_ring::layout::{Change, Loss, Lost, Rejected, apply};
use quoit_ring::{ClusterRecord, NodeId, Table, TableKind};

use crate::{count_of, list_text, shortages, tables_text};

/// What it means to accept the losses that a node has reported.
///
/// # Errors
/// The record does not allow the change.
pub fn acceptance_text(
    record: &ClusterRecord,
    node: NodeId,
    losses: &[Loss],
) -> Result<String, Rejected> {
    if losses.is_empty() {
        return Ok(format!("{node} waits for no data that is lost, so nothing is given up"));
    }
    let after = apply(record, &Change::AcceptLoss(losses.to_vec()))?;
    let mut parts = Vec::new();
    let mut describe = |is_meant: fn(&Lost) -> bool, text: &dyn Fn(String, String) -> String| {
        let meant = Vec::from_iter(losses.iter().filter(|it| is_meant(&it.lost)));
        let vnodes = BTreeSet::from_iter(meant.iter().flat_map(|it| &it.vnodes));
        let tables =
            record.visible_tables().filter(|table| meant.iter().any(|it| it.concerns(table)));
        if !meant.is_empty() {
            parts.push(text(names(tables), count_of(vnodes.len() as u64, "virtual node")));
        }
    };
    describe(|it| matches!(it, Lost::Copy { .. }), &|tables, vnodes| {
        format!("{node} counts again for {tables} in {vnodes}, with the data that it can still get")
    });
    describe(|it| *it == Lost::Seats, &|tables, vnodes| {
        format!("{vnodes} of {tables} move without the data of the removed members")
    });
    describe(|it| *it == Lost::Blocks, &|tables, vnodes| {
        format!(
            "{node} cuts unreadable blocks out of {tables} in {vnodes}, and must then be refilled there"
        )
    });
    describe(|it| matches!(it, Lost::Keys { .. }), &|tables, vnodes| {
        format!(
            "the damaged keys of {tables} in {vnodes} get the value of an intact copy, or are deleted if there is none"
        )
    });
    let whole = Vec::from_iter(losses.iter().filter(|it| !matches!(it.lost, Lost::Keys { .. })));
    let short = shortages(record, |replica, vnode, table| {
        !whole.iter().any(|it| it.covers(vnode, table.placement()) && it.takes_from(replica, table))
    });
    if !short.is_empty() {
        let tables = tables_text(short.into_iter().map(|it| it.table).collect());
        parts.push(format!("acknowledged writes to {tables} may be lost for good"));
    }
    let others =
        Vec::from_iter(BTreeSet::from_iter(losses.iter().flat_map(|it| it.without.clone())));
    if !others.is_empty() {
        parts.push(format!(
            "nothing waits for {} (down, removed or damaged) any more",
            list_text(&others)
        ));
    }
    // Dead members lose their seats later, and that leaves the gaps.
    let is_moved = |table: &Table| {
        losses.iter().any(|it| it.lost == Lost::Seats && it.interrupts(table, record))
    };
    let is_interrupted = |table: &&Table| {
        after
            .table_by_id(table.id)
            .is_some_and(|it| (&it.tracking, &it.gaps) != (&table.tracking, &table.gaps))
            || (table.kind() == TableKind::Volumes && is_moved(table))
    };
    parts
        .extend(interruption_text(&Vec::from_iter(record.visible_tables().filter(is_interrupted))));
    Ok(parts.join("; "))
}

/// What happens to the feeds, the indexes, the histories and the volumes of tables that a loss interrupts; `None` if they have none.
pub fn interruption_text(tables: &[&Table]) -> Option<String> {
    let with = |has: fn(&Table) -> bool| {
        let mut having = tables.iter().copied().filter(|it| has(it)).peekable();
        having.peek().is_some().then(|| names(having))
    };
    let parts = [
        with(|it| it.feed().is_some())
            .map(|it| format!("the feeds (streams) of {it} end, and new ones begin, whose readers must copy the table")),
        with(|it| !it.indexes().is_empty()).map(|it| format!("the indexes of {it} are built anew")),
        with(|it| it.history().is_some())
            .map(|it| format!("the history of {it} for point-in-time recovery stays readable without what is lost, but running restores fail")),
        with(|it| it.kind() == TableKind::Volumes).map(|it| {
            format!("the servers of the volumes in {it} must be started again, and then answer reads of what may be lost with an error")
        }),
    ];
    let parts = Vec::from_iter(parts.into_iter().flatten());
    (!parts.is_empty()).then(|| parts.join("; "))
}

fn names<'a>(tables: impl Iterator<Item = &'a Table>) -> String {
    tables_text(tables.map(|table| table.name.clone()).collect())
}

#[cfg(test)]
mod tests {
    use quoit_ring::tracking::TrackingChange;
    use quoit_ring::{VnodeIndex, WallTime};

    use super::*;
    use crate::sample;

    #[test]
    fn an_acceptance_names_the_tables_and_the_feeds_that_it_concerns() {
        let mut record = sample::record().reshaped();
        let (table, feed) =
            (record.tables[0].clone(), TrackingChange::EnableFeed(Default::default()));
        record.change_tracking(table.id, &[feed], true, WallTime(1)).expect("it is valid");
        let text = |without: &[NodeId]| {
            let (node, lost) =
                (NodeId(1), Lost::Copy { incarnation: 1, era: 1, is_unsynced: false });
            let (without, vnodes) = (without.to_vec(), vec![VnodeIndex(1)]);
            let loss = Loss { node, lost, placement: table.placement(), without, vnodes };
            acceptance_text(&record, node, &[loss]).expect("it is valid")
        };
        let counts = "n1 counts again for unicode and carts in 1 virtual node, with the data that it can still get";
        assert_eq!(text(&[]), counts);
        let grave = text(&[NodeId(2)]);
        for part in ["may be lost for good", "for n2 (down", "(streams) of unicode end"] {
            assert!(grave.contains(part), "{grave}");
        }
    }
}
