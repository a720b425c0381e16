//! Properties of the mirror's parsers that must hold for any input. Fuzz targets check them: see `node/src/decoding.rs`.

use quoit_dynamodb_client::Refusal;
use quoit_items::json::from_slice;
use serde_json::value::RawValue;

use crate::answers::{
    BatchRead, BatchWritten, Checked, Positioned, Records, Scanned, StreamDescribed,
};
use crate::definition::{Described, ExpiryDescribed};
use crate::shards::{Position, Shards};
use crate::state::{State, seal};
use crate::{profile, renewal};

/// Reads a body as the answer of each operation. An accepted item is written so that it reads back as the same item.
pub fn answers(body: &[u8]) {
    let mut items = Vec::new();
    if let Ok(page) = from_slice::<Scanned>(body) {
        items.extend(page.items.into_iter().chain(page.last_evaluated_key));
    }
    if let Ok(read) = from_slice::<BatchRead>(body) {
        items.extend(read.responses.into_values().flatten());
    }
    if let Ok(page) = from_slice::<Records>(body) {
        items.extend(page.records.into_iter().map(|record| record.dynamodb.keys));
    }
    for item in items {
        assert_eq!(from_slice::<Checked>(item.0.to_json().as_bytes()), Ok(item));
    }
    if let Ok(described) = from_slice::<Described>(body) {
        assert_eq!(described.table.creation("name", 1)["TableName"], "name");
        described.table.settings();
    }
    if let Ok(described) = from_slice::<StreamDescribed>(body) {
        let listed = described.stream_description.shards;
        let mut shards = Shards::before_copy(&listed);
        assert_eq!(shards.update(&listed, 0), Ok(()), "the same list shows no gap");
        assert!(shards.readable().iter().all(|id| shards.position(id) != Position::Finished));
    }
    if let Some(refusal) = Refusal::parse(body) {
        assert!(!refusal.to_string().contains(char::is_control));
    }
    let _ = from_slice::<ExpiryDescribed>(body).map(ExpiryDescribed::attribute);
    let _ = from_slice::<BatchWritten>(body);
    let _ = from_slice::<Positioned>(body);
}

/// Reads a file of profiles. Its settings read back as they are, and never reach a profile that follows them. Also reads the bytes as
/// the output of a `credential_process`.
pub fn profiles(bytes: &[u8]) {
    if let Some((_, Some(end))) = renewal::parse(bytes) {
        assert!(std::time::Instant::now().checked_add(end).is_some());
    }
    let text = String::from_utf8_lossy(bytes);
    let settings = profile::section(&format!("[default]\n{text}"), "default");
    let lines: String = settings.iter().map(|(key, value)| format!("{key}={value}\n")).collect();
    let written = format!("[default]\n{lines}[other]\n");
    assert_eq!(profile::section(&written, "default"), settings);
    assert!(profile::section(&written, "other").is_empty());
}

/// Reads a state file, also with the checksum that makes it valid. An accepted state is written so that it reads back.
pub fn states(bytes: &[u8]) {
    let sealed = serde_json::from_slice::<&RawValue>(bytes).map(seal).unwrap_or_default();
    for file in [bytes, &sealed] {
        if let Ok(state) = State::decode(file) {
            assert_eq!(State::decode(&state.encode()), Ok(state));
        }
    }
}
