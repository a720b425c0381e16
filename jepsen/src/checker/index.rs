//! Indexes: no query shows a value that did not take effect, a local index is consistent, and in the end each index has
//! exactly the entries that the table implies.

use std::collections::{BTreeMap, BTreeSet};

use super::feed::CompleteFeed;
use super::observed::{Export, QUERY, Write, Writes, explain, malformed, report};
use super::verdict::Verdict;
use crate::history::{Call, HistoryError, Kind, Value};
use crate::indexes::{Index, keys_of_partition};

/// A query that was answered.
#[derive(Debug)]
struct Query<'a> {
    call: Call<'a>,
    index: Index,
    /// `None` if the whole index was read.
    partition: Option<i64>,
    /// Keys with their values, in the order of the answer.
    rows: Vec<(i64, i64)>,
}

/// Checks all queries.
pub(super) fn check(
    observations: &[Call<'_>],
    writes: &Writes<'_>,
    feed: Option<&CompleteFeed>,
    verdict: &mut Verdict,
) -> Result<(), HistoryError> {
    let answered = observations.iter().filter(|call| call.invoke.f == QUERY && call.is_ok());
    let queries = answered.map(Query::parse).collect::<Result<Vec<_>, _>>()?;
    let mut scans = BTreeMap::new();
    for query in &queries {
        check_values(query, writes, feed, verdict);
        let Some(partition) = query.partition else {
            scans.insert(query.index, query);
            continue;
        };
        check_places(query, partition, verdict);
        if query.index.is_local() {
            for key in keys_of_partition(partition) {
                check_consistent(query, key, writes.of_key(key), verdict);
            }
        }
    }
    if let Some(export) = Export::last(observations)? {
        scans.values().for_each(|scan| compare(scan, &export, verdict));
        let (indexes, items) = (scans.len(), export.values.len());
        verdict.notes.push(format!("{indexes} indexes were compared with {items} items"));
    }
    let rows: usize = queries.iter().map(|query| query.rows.len()).sum();
    verdict.notes.push(format!("{} queries returned {rows} rows", queries.len()));
    Ok(())
}

impl<'a> Query<'a> {
    fn parse(call: &Call<'a>) -> Result<Self, HistoryError> {
        let field = |name| call.value().field(name);
        let is_named = |index: &Index| field("index") == Some(&Value::from(index.name()));
        let parse = || {
            let index = Index::ALL.into_iter().find(is_named)?;
            let rows = field("rows")?.as_int_pairs()?;
            Some(Self { call: *call, index, partition: field("partition")?.as_int(), rows })
        };
        parse().ok_or_else(|| malformed(call, "{:index :partition :rows [[KEY VALUE] ...]}"))
    }
}

/// Checks that each row has a value that took effect.
fn check_values(
    query: &Query<'_>,
    writes: &Writes<'_>,
    feed: Option<&CompleteFeed>,
    verdict: &mut Verdict,
) {
    for (key, value) in query.rows.iter().copied() {
        let candidates = writes.of_key(key).iter().filter(|write| write.new == Some(value));
        let what = format!("the write of value {value}");
        let Some(write) = explain(candidates, (key, &what, query.call), verdict) else { continue };
        // The feed tells what has become of a write with an unknown outcome.
        let is_missing = |feed: &CompleteFeed| {
            write.call.began() > feed.active_from && !feed.values.contains(&value)
        };
        if !write.call.is_ok() && feed.is_some_and(is_missing) {
            let message = format!("a query shows {what}, which by the feed never took effect");
            report(verdict, "row without effect", key, message, [write.call, query.call]);
        }
    }
}

/// Checks that the rows belong to the partition, and ascend.
fn check_places(query: &Query<'_>, partition: i64, verdict: &mut Verdict) {
    let mut before = i64::MIN;
    for (key, value) in query.rows.iter().copied() {
        let reason = match query.index.entry(key, value) {
            None => "it has no entry",
            Some(entry) if entry.partition != partition => "its entry is in another partition",
            Some(entry) if entry.sort < before => "it sorts before the row above it",
            Some(entry) => {
                before = entry.sort;
                continue;
            }
        };
        let message = format!("index {} shows value {value}, but {reason}", query.index.name());
        report(verdict, "misplaced row", key, message, [query.call]);
    }
}

/// Checks that a query of a local index shows no replaced value of a key, and shows the key if it did not change meanwhile.
fn check_consistent(query: &Query<'_>, key: i64, writes: &[Write<'_>], verdict: &mut Verdict) {
    let call = query.call;
    let may_be_seen =
        |write: &&Write<'_>| write.call.kind() != Kind::Fail && write.call.began() < call.ended();
    let writes: Vec<&Write<'_>> = writes.iter().filter(may_be_seen).collect();
    // Of the writes that were acknowledged before the query, the one that began last.
    let Some(newest) = writes.iter().rfind(|write| write.call.ended() < call.began()) else {
        return;
    };
    let is_replaced = |write: &Write<'_>| write.call.ended() < newest.call.began();
    let values: Vec<i64> = query.rows.iter().filter(|row| row.0 == key).map(|row| row.1).collect();
    for write in writes.iter().filter(|write| is_replaced(write)) {
        if let Some(value) = write.new.filter(|value| values.contains(value)) {
            let message = format!("a local index shows value {value} after it was replaced");
            report(verdict, "stale row", key, message, [write.call, newest.call, call]);
        }
    }
    let is_unchanged = writes.iter().filter(|write| !is_replaced(write)).count() == 1;
    if let Some(value) = newest.new.filter(|value| query.index.entry(key, *value).is_some())
        && is_unchanged
        && values.iter().filter(|shown| **shown == value).count() != 1
    {
        let message = format!("a local index must show value {value} once: it did not change");
        report(verdict, "unchanged item not shown once", key, message, [newest.call, call]);
    }
}

/// Compares a whole index with the table.
fn compare(scan: &Query<'_>, export: &Export<'_>, verdict: &mut Verdict) {
    let (name, proof) = (scan.index.name(), [export.call, scan.call]);
    let items = export.values.iter().map(|(key, value)| (*key, *value));
    let mut missing: BTreeSet<(i64, i64)> =
        items.filter(|(key, value)| scan.index.entry(*key, *value).is_some()).collect();
    for (key, value) in scan.rows.iter().copied() {
        if !missing.remove(&(key, value)) {
            let message = format!("index {name} ends with a row for value {value} too many");
            report(verdict, "surplus row", key, message, proof);
        }
    }
    for (key, value) in missing {
        let message = format!("the table ends with value {value}, which index {name} lacks");
        report(verdict, "missing row", key, message, proof);
    }
}

#[cfg(test)]
mod tests {
    use crate::checker::Model;
    use crate::checker::feed::tests::{ACTIVE, events, export, names, write};

    fn query(index: &str, partition: &str, rows: &str) -> String {
        let asked = format!(":index \"{index}\" :partition {partition}");
        format!("8 invoke query {{{asked}}}\n8 ok query {{{asked} :rows {rows}}}\n")
    }

    /// The anomalies of a history in which key 1 gets the values 4 and 8, and key 2 the value 12.
    fn after(lines: &[&str]) -> Vec<&'static str> {
        let writes = [write("ok", 1, "4"), write("ok", 1, "8"), write("ok", 2, "12")].concat();
        names(Model::Index, &[&[ACTIVE, &writes], lines].concat())
    }

    /// The end of the histories of [`after`].
    fn end() -> String {
        events(7, "1 1 nil 4, 2 1 4 8, 3 2 nil 12") + &export("[[1 8] [2 12]]")
    }

    #[test]
    fn a_global_index_may_lag_and_show_an_item_twice() {
        for rows in ["[]", "[[1 4]]", "[[1 4] [1 8] [2 12]]"] {
            assert!(after(&[&query("global", "0", rows)]).is_empty(), "{rows}");
        }
    }

    #[test]
    fn values_that_did_not_take_effect_are_reported() {
        let shown = query("global", "0", "[[1 16]]");
        assert_eq!(after(&[&shown]), ["never written"]);
        assert_eq!(after(&[&write("fail", 1, "16"), &shown]), ["failed but there"]);
        assert_eq!(after(&[&shown, &write("ok", 1, "16")]), ["read before it was written"]);
        let unknown = write("info", 1, "16");
        assert!(after(&[&unknown, &shown]).is_empty(), "the feed may still get the write");
        assert_eq!(after(&[&unknown, &shown, &end()]), ["row without effect"]);
    }

    #[test]
    fn rows_in_the_wrong_partition_or_order_are_reported() {
        assert_eq!(after(&[&query("global", "1", "[[1 8]]")]), ["misplaced row"]);
        assert_eq!(after(&[&query("global", "0", "[[2 12] [1 8]]")]), ["misplaced row"]);
        let without_fields = [&*write("ok", 3, "28"), &query("global", "0", "[[3 28]]")];
        assert_eq!(after(&without_fields), ["misplaced row"]);
    }

    #[test]
    fn a_local_index_shows_the_present_value_of_each_item_that_does_not_change() {
        let local = |rows| query("late-local", "0", rows);
        assert!(after(&[&local("[[1 8] [2 12]]")]).is_empty());
        assert_eq!(after(&[&local("[[1 4] [1 8] [2 12]]")]), ["stale row"]);
        for rows in ["[[2 12]]", "[[1 8] [1 8] [2 12]]"] {
            assert_eq!(after(&[&local(rows)]), ["unchanged item not shown once"], "{rows}");
        }
        assert!(after(&[&write("info", 1, "16"), &local("[[2 12]]")]).is_empty());
    }

    #[test]
    fn the_last_scan_of_an_index_must_equal_the_export() {
        let scan = |rows| query("global", "nil", rows);
        assert!(after(&[&scan("[]"), &end(), &scan("[[2 12] [1 8]]")]).is_empty());
        assert_eq!(after(&[&end(), &scan("[[1 8]]")]), ["missing row"]);
        assert_eq!(after(&[&end(), &scan("[[1 4] [1 8] [2 12]]")]), ["surplus row"]);
        assert_eq!(after(&[&end(), &scan("[[1 8] [1 8] [2 12]]")]), ["surplus row"]);
    }
}
