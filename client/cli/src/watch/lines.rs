//! The lines of `quoit watch`, as text or as JSON. Each event is one line that is safe to show on a terminal.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quoit_admin::{Notation, event_kind_text, safe_json};
use quoit_client::feed::{Cursor, Event};
use quoit_client::{ConflictPolicy, Value};
use quoit_ring::Table;
use serde_json::{Value as Json, json};

use crate::output::json_line;

/// Formats the events of one table.
pub(super) struct Lines {
    notation: Notation,
    knows_old_values: bool,
    is_json: bool,
}

impl Lines {
    pub(super) fn new(table: &Table, is_json: bool) -> Self {
        let knows_old_values = table.options.policy == ConflictPolicy::Register;
        Self { notation: Notation::of(table), knows_old_values, is_json }
    }

    /// The line of an event, such as `put alice: "2 apples" -> "3 apples"`. `cursor` returns the position after the event.
    pub(super) fn event(&self, event: &Event, cursor: impl FnOnce() -> Cursor) -> String {
        if self.is_json {
            let mut object = self.notation.event_json(event);
            object.insert("cursor".to_owned(), cursor().to_string().into());
            return json_line(&object.into());
        }
        let key = self.notation.written_key(&event.key);
        let sort =
            if key.sort.is_empty() { String::new() } else { format!(" {}", word(&key.sort)) };
        let old = match self.knows_old_values {
            true => format!("{} -> ", self.values(event.old.as_slice())),
            false => String::new(),
        };
        let cut = if event.is_cut { " (values that are too large are left out)" } else { "" };
        let (kind, partition) = (event_kind_text(event.kind), word(&key.partition));
        format!("{kind} {partition}{sort}: {old}{}{cut}\n", self.values(&event.new))
    }

    /// The line that tells programs the position without an event; empty for people.
    pub(super) fn progress(&self, cursor: &Cursor) -> String {
        match self.is_json {
            true => format!("{}\n", json!({ "kind": "progress", "cursor": cursor.to_string() })),
            false => String::new(),
        }
    }

    fn values(&self, values: &[Value]) -> String {
        let text = |value: &Value| match self.notation.item(&value.bytes) {
            Some(item) => safe_json(item.to_json()),
            None => quoted(&value.bytes),
        };
        match values {
            [] => "none".to_owned(),
            _ => values.iter().map(text).collect::<Vec<_>>().join(", "),
        }
    }
}

/// A key: as it is if it is one plain word, and otherwise like a value.
fn word(bytes: &[u8]) -> String {
    let is_plain = |character: char| character.is_alphanumeric() || "-_./@#+=".contains(character);
    match std::str::from_utf8(bytes) {
        Ok(text) if text.chars().all(is_plain) => text.to_owned(),
        _ => quoted(bytes),
    }
}

/// Text as a JSON string, and other bytes in base64.
fn quoted(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => safe_json(Json::from(text).to_string()),
        Err(_) => format!("base64:{}", STANDARD.encode(bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_values_stay_on_their_line_and_cannot_control_a_terminal() {
        assert_eq!(word("zoë@example.org".as_bytes()), "zoë@example.org");
        assert_eq!(word(b"a: b\n"), r#""a: b\n""#);
        assert_eq!(quoted("\u{1b}[2J\u{202e}".as_bytes()), r#""\u001b[2J\u202e""#);
        assert_eq!(word(b"\xff\x00"), "base64:/wA=");
    }
}
