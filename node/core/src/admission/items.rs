//! The checks of edits and of other writes in tables with a schema. All values of such a table are items with their own key.

use quoit_items::Item;
use quoit_protocol::edit::{EditAction, EditKey};
use quoit_protocol::schema::ItemRules;
use quoit_protocol::{Failure, Key};
use quoit_ring::{HybridTime, Table, TableSchema, WallTime};

use super::values::check_value;
use super::{RoutedWrite, invalid};
use crate::coordinator::register::{Action, BlindWindow, EditTask, NewValue, RegisterTask};
use crate::turn::Turn;
use crate::turn::expiry::{ValueExpiry, corrected_time};

/// Checks an edit that this node will coordinate. Its condition and its update are checked by its round.
pub(super) fn edit_task(
    request: EditKey,
    routed: &RoutedWrite,
    turn: &Turn<'_>,
) -> Result<RegisterTask, Failure> {
    let EditKey { key, edit, is_repeated, may_be_made_again, attempt, .. } = request;
    let schema = routed.schema.as_deref().ok_or_else(has_no_schema)?;
    let table = turn.cluster.record()?.table_by_id(routed.stored_key.table());
    let rules = ItemRules::of(schema).with_indexes(table.map_or(&[], Table::indexes));
    let mut item_bytes = 0;
    if let EditAction::Put { item, checksum } = &edit.action {
        check_value(&routed.stored_key, item, *checksum, turn.cluster)?;
        let item = item_with_key(item, &key, &rules)?;
        rules.check_index_keys(&item, None).map_err(|error| invalid(error.to_string()))?;
        item_bytes = item.size_bytes();
    } else if rules.keys.decode_key(&key.partition, &key.sort).is_none() {
        return Err(invalid(format!(
            "the key does not fit the table's keys: {}",
            keys_text(schema)
        )));
    }
    // The fence of a call does the same.
    let needs_window = is_repeated && edit.is_plain() && attempt.is_none();
    Ok(RegisterTask::Edit(Box::new(EditTask {
        edit,
        item_bytes: u32::try_from(item_bytes).expect("the size of an item is limited"),
        blind_window: needs_window.then(|| BlindWindow::from_now(turn)),
        may_be_made_again: is_repeated && may_be_made_again,
    })))
}

/// Checks a write or a change of a key against the schema of its table.
pub(super) fn check_task(
    task: &RegisterTask,
    key: &Key,
    schema: &TableSchema,
    turn: &Turn<'_>,
) -> Result<(), Failure> {
    let new = match task {
        RegisterTask::Write(new) | RegisterTask::Change { action: Action::Write(new), .. } => new,
        RegisterTask::Change { action: Action::Add { .. }, .. } => {
            return Err(invalid(
                "the table has a schema, so its values are items and no numbers: edit an attribute of the item",
            ));
        }
        _ => return Ok(()),
    };
    let Some(value) = new.bytes() else { return Ok(()) };
    let rules = ItemRules::of(schema);
    // An item that is older than an index need not fit it, and a restore or an import must be able to write that item again.
    let item = item_with_key(value, key, &rules)?;
    check_expiry(new, rules.expiry_ms(&item, corrected_time(turn).wall().0))
}

/// Refuses a write that states another expiry than its item has. To ignore the stated one would surprise the writer.
fn check_expiry(new: &NewValue, expiry_ms: Option<u64>) -> Result<(), Failure> {
    let of_item = expiry_ms.map(|ms| ValueExpiry::At(HybridTime::at(WallTime(ms))));
    match new.expiry == ValueExpiry::Never || Some(new.expiry) == of_item {
        true => Ok(()),
        false => Err(invalid(
            "the table has a schema, so its items expire by their time-to-live attribute: leave out the time to live",
        )),
    }
}

fn item_with_key(value: &[u8], key: &Key, rules: &ItemRules<'_>) -> Result<Item, Failure> {
    let item = Item::decode(value).map_err(|error| {
        invalid(format!(
            "the table has a schema, and the value is no item ({error}): write items, with a client of this version"
        ))
    })?;
    if Key::from(rules.keys.key_of_item(&item).map_err(|error| invalid(error.to_string()))?) != *key
    {
        return Err(invalid(
            "the key attributes of the item are not the key under which it is written",
        ));
    }
    Ok(item)
}

/// The failure of an edit in a table without a schema.
fn has_no_schema() -> Failure {
    invalid("the table has no schema, so its values are no items and cannot be edited")
}

fn keys_text(schema: &TableSchema) -> String {
    schema.keys.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
