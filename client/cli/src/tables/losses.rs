//! What a user gives up with `quoit tables drop` and `quoit tables alter`.

use quoit_admin::{duration_text, safe_text};
use quoit_client::tracking::TrackingChange;
use quoit_ring::{Table, TableKind};

/// What is lost with a table. `table` is `None` if this client's record lacks the table, which the nodes may have nonetheless.
pub(super) fn of_drop(name: &str, table: Option<&Table>) -> String {
    match table.filter(|table| table.outlasts_drop()).and_then(Table::history) {
        Some(history) => format!(
            "all data of the table {name} will be lost, unless it is restored within {}",
            duration_text(history.period_ms)
        ),
        None => of_contents(name, table),
    }
}

/// What is lost if another table takes the place of this one.
pub(crate) fn of_replacement(table: &Table) -> String {
    let feed =
        if table.feed().is_some() { "; its feed will end, also for unread events" } else { "" };
    format!("{}{feed}", of_drop(table.full_name(), Some(table)))
}

/// What is lost with `--purge`.
pub(super) fn of_purge(name: &str, table: Option<&Table>) -> String {
    format!("{}, also what point-in-time recovery keeps under this name", of_contents(name, table))
}

fn of_contents(name: &str, table: Option<&Table>) -> String {
    let contents = match table.map(Table::kind) {
        Some(TableKind::Bucket) => "all objects of the bucket",
        Some(TableKind::Volumes) => "all volumes, snapshots and clones in the table",
        _ => "all data of the table",
    };
    format!("{contents} {name} will be lost for good")
}

/// What is lost by a change of the feed or of the point-in-time recovery; `None` if nothing is.
pub(super) fn of_tracking(table: &Table, change: &TrackingChange) -> Option<String> {
    let name = &table.name;
    let history = || format!("the history of the table {name} will be lost for good");
    match change {
        TrackingChange::DisableHistory => table.history().map(|_| history()),
        TrackingChange::EnableHistory { period_ms, .. } => {
            let present = table.history().filter(|it| *period_ms < it.period_ms)?.period_ms;
            Some(format!(
                "the history of the table {name} that is older than {} will be lost for good; it is kept for {} now",
                duration_text(*period_ms),
                duration_text(present)
            ))
        }
        TrackingChange::EnableFeed(options) => {
            let present = table.feed()?.retention_ms;
            let wanted = options.retention_ms.filter(|it| *it < present)?;
            Some(format!(
                "new events of the table {name} will be deleted after {} in place of {}, also if nobody has read them",
                duration_text(wanted),
                duration_text(present)
            ))
        }
        TrackingChange::DiscardEvents => {
            // A feed that has ended still has events.
            table.tracking.as_ref()?;
            let mut parts = vec![format!("all events of the table {name} will be lost for good")];
            parts.extend(table.history().map(|_| history()));
            if !table.indexes().is_empty() {
                parts.push("the indexes answer no queries until they are built anew".to_owned());
            }
            Some(parts.join("; "))
        }
        // After `--feed off`, readers still get all events.
        _ => None,
    }
}

/// What is lost if the items of a table expire by this attribute; `None` if they do so already, or have no attributes.
pub(super) fn of_expiry(table: &Table, attribute: &str) -> Option<String> {
    let schema = table.schema.as_deref()?;
    (schema.expiry_attribute.as_deref() != Some(attribute)).then(|| {
        format!(
            "the items of the table {} whose attribute {} is a time in the past will be lost for good",
            schema.full_name,
            safe_text(attribute)
        )
    })
}
