//! The values that a benchmark writes.

use serde::{Deserialize, Serialize};

use crate::random::Random;

/// The JSON pointer of the field that `--index` indexes.
pub(crate) const INDEXED_FIELD: &str = "/user";
/// Length of a document whose `data` is empty.
pub(crate) const DOCUMENT_BYTES_MIN: u32 = 28;
/// Number of different values of the indexed field. Nearly every write moves its item to another partition of the index.
const USERS: u64 = 1_000_000;

/// The form and the size of values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Values {
    /// This number of random bytes.
    Bytes(usize),
    /// JSON of this length, at least [`DOCUMENT_BYTES_MIN`]: `{"user":"u123456","data":"..."}`.
    Documents(usize),
}

impl Values {
    pub(crate) fn draw(self, random: &mut Random) -> Vec<u8> {
        let length = match self {
            Self::Bytes(length) => return random.bytes(length),
            Self::Documents(length) => length,
        };
        let mut document =
            format!(r#"{{"user":"u{:06}","data":""#, random.below(USERS)).into_bytes();
        let data = random.bytes(length.saturating_sub(DOCUMENT_BYTES_MIN as usize));
        // 64 characters that need no escape in JSON.
        document.extend(data.into_iter().map(|byte| match b'#' + byte % 64 {
            b'\\' => b'~',
            character => character,
        }));
        document.extend(br#""}"#);
        document
    }

    /// Whether a stored value has this size and, as far as its beginning tells, this form.
    pub(crate) fn includes(self, value: &[u8]) -> bool {
        match self {
            Self::Bytes(length) => value.len() == length,
            Self::Documents(length) => value.len() == length && value.starts_with(br#"{"user":"#),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_are_json_of_the_right_length_with_the_indexed_field() {
        let mut random = Random::new(1, 0);
        for length in [DOCUMENT_BYTES_MIN as usize, 29, 4_096] {
            let document = Values::Documents(length).draw(&mut random);
            let json: serde_json::Value = serde_json::from_slice(&document).expect("JSON");
            assert!(json.pointer(INDEXED_FIELD).is_some_and(serde_json::Value::is_string));
            assert!(Values::Documents(length).includes(&document), "{json}");
            assert!(!Values::Documents(length).includes(&Values::Bytes(length).draw(&mut random)));
        }
    }
}
