//! `quoit index verify`.

use quoit_admin::{Notation, count_of, count_text, names_text};
use quoit_client::Key;
use quoit_client::index::{
    Fault, FaultKind, Index, NoEntry, Verification, VerifyError, VerifyEvent,
};
use serde_json::{Value as Json, json};

use crate::failure::{CommandError, one_line};
use crate::output::Output;
use crate::progress::Lines;
use crate::{command, keys};

/// Maximum number of faults whose keys the result names.
const NAMED_MAX: usize = 100;

pub(super) async fn run(index: &Index, output: Output) -> Result<(), CommandError> {
    let (mut line, mut named) = (Lines::delayed(), Vec::new());
    let report = |event| match event {
        VerifyEvent::Read(count) => line.set(&format!("verify: {} read", count_of(count, "row"))),
        VerifyEvent::Fault(fault) if named.len() < NAMED_MAX => named.push(fault),
        _ => {}
    };
    let result = index.verifier().run(report).await.map_err(|error| match error {
        VerifyError::Read(error) => error.into(),
        _ => CommandError::NotDone(one_line(&error))
            .advised(&format!("`{} status` says why", command::client())),
    })?;
    drop(line);
    let notation = Notation::of(index.table().definition());
    match output.is_json() {
        true => output.json(&result_json(&result, &named, &notation))?,
        false => output.text(&result_text(&result, &named, &notation))?,
    }
    if result.faults.is_empty() {
        return Ok(());
    }
    Err(CommandError::ConditionFalse(format!(
        "the index {} differs from its table: drop it and create it again",
        index.definition().name
    )))
}

fn result_text(result: &Verification, named: &[Fault], notation: &Notation) -> String {
    let shown = |key: &Key| {
        let Key { partition, sort } = keys::escaped(&notation.written_key(key));
        let [partition, sort] = [&partition, &sort].map(|part| String::from_utf8_lossy(part));
        if sort.is_empty() {
            partition.into_owned()
        } else {
            format!("{partition} (sort key {sort})")
        }
    };
    let mut lines = vec![format!(
        "{}, {} of them with the fields of the index",
        count_of(result.items, "item"),
        count_text(result.indexed)
    )];
    lines.extend(result.without_entry.iter().map(|(cause, (count, key))| {
        format!("{} without an entry, such as {}: {cause}", count_of(*count, "value"), shown(key))
    }));
    if result.changing > 0 {
        lines.push(format!(
            "{} changed too often to be compared",
            count_of(result.changing, "item")
        ));
    }
    lines
        .extend(named.iter().map(|fault| format!("{} entry of {}", fault.kind, shown(&fault.key))));
    let counts: Vec<String> = result
        .faults
        .iter()
        .map(|(kind, count)| format!("{} {kind}", count_text(*count)))
        .collect();
    lines.push(match counts.is_empty() {
        true => "no entry is missing, surplus or wrong".to_owned(),
        false => format!("faulty entries: {}", names_text(&counts)),
    });
    lines.join("\n") + "\n"
}

fn result_json(result: &Verification, named: &[Fault], notation: &Notation) -> Json {
    let count = |kind| result.faults.get(&kind).copied().unwrap_or(0);
    let fault = |fault: &Fault| {
        let mut object = notation.key_json(&fault.key);
        object.insert("kind".into(), fault.kind.to_string().into());
        object
    };
    let without_entry = result.without_entry.iter().map(|(cause, (count, key))| {
        json!({ "cause": cause_name(*cause), "count": count, "example": notation.key_json(key) })
    });
    json!({
        "items": result.items,
        "indexed": result.indexed,
        "changing": result.changing,
        "missing": count(FaultKind::Missing),
        "surplus": count(FaultKind::Surplus),
        "wrong": count(FaultKind::Wrong),
        "faults": named.iter().map(fault).collect::<Vec<_>>(),
        "without_entry": without_entry.collect::<Vec<_>>(),
    })
}

fn cause_name(cause: NoEntry) -> &'static str {
    match cause {
        NoEntry::NoDocument => "no_document",
        NoEntry::NoItem => "no_item",
        NoEntry::MissingField => "missing_field",
        NoEntry::WrongType => "wrong_type",
        NoEntry::EmptyAttribute => "empty_attribute",
        NoEntry::UnfitNumber => "unfit_number",
        NoEntry::LongFields | NoEntry::LongAttribute => "long_fields",
        NoEntry::LargeValue => "large_value",
        _ => "other",
    }
}
