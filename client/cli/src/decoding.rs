//! Properties that the readers of imported items and of transactions must have, for any input. The fuzz targets check them: see
//! `node/src/decoding.rs`.

use std::path::{Component, Path};

use quoit_admin::{ContextText, Notation, WrittenTransaction, safe_text, sample};
use quoit_client::items::Item;
use quoit_client::transaction::KEYS_MAX;

use crate::PointInTime;
use crate::definitions::Definitions;
use crate::import::items::folder::listed_files;
use crate::import::items::objects::{self, Dialect};
use crate::import::items::splitter::{Content, Piece, Splitter};
use crate::import::records::RecordCutter;
use crate::import::syntax::Syntax;

/// Checks the reading of a file with items, of CSV, of manifests and of definitions. The pieces must be the same however the text arrives. The
/// first input byte is the size of its parts; the rest is the text.
pub fn imported_items(bytes: &[u8]) {
    let Some((&size, text)) = bytes.split_first() else { return };
    for dialect in [Dialect::Typed, Dialect::Ordinary] {
        let whole = pieces(text, text.len(), dialect);
        assert_eq!(pieces(text, size.into(), dialect), whole, "pieces do not depend on reads");
        for Piece { line, content, .. } in whole {
            match content {
                Content::Object(object) => check_object(&object, line, dialect),
                Content::Page(page) => drop(objects::is_continued(&page, line)),
                Content::Malformed(_) => {}
            }
        }
    }
    check_csv(text);
    if let Ok(definitions) = Definitions::of_line(text) {
        let again = Definitions::of_line(definitions.line().as_bytes());
        assert_eq!(again, Ok(definitions), "what is written reads back");
    }
    // The first line stands for the summary of an export, and the rest for its list of files.
    let (summary, files) = text.split_at(memchr::memchr(b'\n', text).unwrap_or(0));
    for (name, _) in listed_files(summary, Ok(files)).unwrap_or_default() {
        let parts: Vec<_> = Path::new(&name).components().collect();
        assert!(matches!(parts[..], [Component::Normal(_)]), "a data file is in its folder");
    }
}

/// Checks the reading of a point in time.
pub fn points_in_time(bytes: &[u8]) {
    if let Ok(PointInTime::At(time)) = String::from_utf8_lossy(bytes).parse()
        && time.utc_text().ends_with('Z')
    {
        assert_eq!(
            time.utc_text().parse(),
            Ok(PointInTime::At(time)),
            "what is written reads back"
        );
    }
}

fn pieces(text: &[u8], size: usize, dialect: Dialect) -> Vec<Piece> {
    let mut splitter = Splitter::new(1, dialect == Dialect::Typed);
    let mut pieces: Vec<_> =
        text.chunks(size.max(1)).flat_map(|part| splitter.take(part)).collect();
    pieces.extend(splitter.finish());
    pieces
}

fn check_object(object: &[u8], line: u64, dialect: Dialect) {
    let items = objects::items(object, line, "id", dialect, "t").items;
    items.into_iter().filter_map(|(_, item)| item.ok()).for_each(check_item);
}

/// Any bytes come back from a field of CSV, in each syntax. No bytes break the reading of a record.
fn check_csv(text: &[u8]) {
    for (quoting, has_escapes) in [(true, false), (true, true), (false, true)] {
        let syntax = Syntax { delimiter: b',', quoting, has_escapes };
        assert_eq!(syntax.count_fields(text), syntax.fields(text).count());
        let written = text.iter().flat_map(|&byte| match byte {
            b'\\' | b'"' | b',' | b'\n' if has_escapes => vec![b'\\', byte],
            b'"' => vec![byte; 2],
            _ => vec![byte],
        });
        let quote = quoting.then_some(b'"');
        let field = Vec::from_iter(quote.into_iter().chain(written).chain(quote));
        let line = [b"a,", &field[..], b",", &field].concat();
        let file = [&line[..], b"\nb"].concat();
        let cut = RecordCutter::new(&file[..], Some(syntax), file.len()).next();
        assert_eq!(cut.ok().flatten().map(|cut| cut.record), Some(Ok(line.clone())));
        assert_eq!(Vec::from_iter(syntax.fields(&line)), [b"a", text, text]);
    }
}

fn check_item(item: Item) {
    let Ok(stored) = item.encode() else { return };
    assert_eq!(Item::decode(&stored).as_ref(), Ok(&item), "an item is stored as it is");
    let exported = format!("{{\"Item\":{}}}", item.to_json());
    let again = objects::item(exported.as_bytes(), 1, "id", Dialect::Typed);
    assert_eq!(again, Ok(item), "an export of an item is imported as the same item");
}

/// Checks the reading of a transaction, as the command and the HTTP API do it: white space around it changes nothing, and a refusal is
/// short and safe to show.
pub fn transactions(json: &[u8]) {
    for contexts in [ContextText::Hexadecimal, ContextText::Base64Url] {
        match WrittenTransaction::read(json, contexts) {
            Ok(written) => {
                assert!(
                    (1..=KEYS_MAX).contains(&written.tables().len()),
                    "each action has one table"
                );
                let padded = WrittenTransaction::read(&[json, b"\r\n"].concat(), contexts);
                assert_eq!(padded.as_ref(), Ok(&written), "a line end changes nothing");
                written.fits(&Notation::default());
                written.fits(&sample::notation("id:N", None));
            }
            Err(error) => {
                let text = error.to_string();
                assert!(text.len() < 8 << 10 && safe_text(&text) == text, "{text:?}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn no_transaction_panics(json in r#"\{"actions":\[(\{"table":"t","op":"(get|put|add|check|edit)"(,"(key|key_base64|value|item|edit|ttl|amount|if_absent|if_context|\\u001b)":("7"|"AA=="|-1|1e999|true|null|\{\}|\{"condition":"a = b"\})){0,3}\},?){0,2}\]\}"#) {
            super::transactions(json.as_bytes());
        }
    }
}
