//! The checks of writes in ordered tables, buckets and tables of volumes.
//!
//! The client library keeps the directory of such a table. Another program may take it for an ordinary `register` table, so a
//! key that they created would be missing from all listings.

use quoit_protocol::change::{KeyAction, may_create};
use quoit_protocol::transaction::Work;
use quoit_protocol::{Failure, Key};
use quoit_ring::Table;

use super::{KeyMessage, invalid};

/// Refuses a request for a single key that bypasses the directory, or that could damage a manifest.
pub(super) fn check_message(message: &KeyMessage, table: &Table) -> Result<(), Failure> {
    let (writes, creates) = match message {
        KeyMessage::Change(change) if change.is_listed => return Ok(()),
        KeyMessage::Change(change) => {
            (change.action != KeyAction::Keep, may_create(&change.condition, &change.action))
        }
        KeyMessage::Write(write) => (true, write.value.is_some()),
        // Edits need a schema, and tasks change no value.
        KeyMessage::Edit(_) | KeyMessage::Task(_) => return Ok(()),
    };
    match table.names_data() {
        true if writes => Err(takes_no_keys(table)),
        false if creates => Err(invalid(format!(
            "the table {} is ordered, and this client cannot add keys to its directory: upgrade the client",
            table.name
        ))),
        true | false => Ok(()),
    }
}

/// Refuses the step of a transaction that could create a key.
pub(super) fn check_work(work: &Work, key: &Key, table: &Table) -> Result<(), Failure> {
    match work {
        _ if table.names_data() => Err(takes_no_keys(table)),
        Work::Change { condition, action, .. } if may_create(condition, action) => {
            Err(invalid(format!(
                "the table {} is ordered, so a transaction cannot create its key {:?}: create the key first, and give the step the \
                 condition that the key is present or has a certain value",
                table.name,
                String::from_utf8_lossy(&key.partition[..key.partition.len().min(80)])
            )))
        }
        Work::Change { .. } | Work::Edit(_) => Ok(()),
    }
}

fn takes_no_keys(table: &Table) -> Failure {
    invalid(table.refusal_of_keys().expect("its values name data"))
}
