//! Properties that the readers of imported items must have, for any input. The fuzz targets check them: see
//! `node/src/decoding.rs`.

use std::path::{Component, Path};

use quoit_client::items::Item;

use crate::definitions::Definitions;
use crate::import::items::folder::listed_files;
use crate::import::items::objects::{self, Dialect};
use crate::import::items::splitter::{Content, Piece, Splitter};

/// Checks the reading of a file with items, of manifests and of definitions. The pieces must be the same however the text arrives. The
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

fn pieces(text: &[u8], size: usize, dialect: Dialect) -> Vec<Piece> {
    let mut splitter = Splitter::new(1, dialect == Dialect::Typed);
    let mut pieces: Vec<_> =
        text.chunks(size.max(1)).flat_map(|part| splitter.take(part)).collect();
    pieces.extend(splitter.finish());
    pieces
}

fn check_object(object: &[u8], line: u64, dialect: Dialect) {
    let Ok(item) = objects::item(object, line, "id", dialect) else { return };
    let Ok(stored) = item.encode() else { return };
    assert_eq!(Item::decode(&stored).as_ref(), Ok(&item), "an item is stored as it is");
    let exported = format!("{{\"Item\":{}}}", item.to_json());
    let again = objects::item(exported.as_bytes(), 1, "id", Dialect::Typed);
    assert_eq!(again, Ok(item), "an export of an item is imported as the same item");
}
