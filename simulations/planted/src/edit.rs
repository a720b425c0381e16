//! Edits of source files.
//!
//! Each edit finds its place by an anchor: a text that occurs exactly once in the file. All anchors are looked up in the
//! unchanged file, and no two edits may touch each other. So the result does not depend on the order of the edits.

use std::ops::Range;

use serde::Deserialize;

/// Stands for the switch in the text of an edit: an expression that is `true` while the edit's bug is active.
pub(crate) const PLACEHOLDER: &str = "PLANTED";

/// A change of one source file.
#[derive(Debug, Deserialize)]
#[serde(try_from = "Fields")]
pub(crate) struct Edit {
    /// Path from the top of the workspace.
    pub(crate) file: String,
    place: Place,
    anchor: String,
    text: String,
}

/// Where the text of an edit goes, seen from its anchor.
#[derive(Debug, Clone, Copy)]
enum Place {
    Before,
    After,
    Instead,
}

/// An edit as it is written in a file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Fields {
    file: String,
    before: Option<String>,
    after: Option<String>,
    replace: Option<String>,
    insert: Option<String>,
    with: Option<String>,
}

/// An edit whose anchor was found.
#[derive(Debug)]
pub(crate) struct Splice {
    /// The file that describes the edit.
    origin: String,
    /// The bytes that are replaced; empty for an insertion.
    range: Range<usize>,
    text: String,
}

impl TryFrom<Fields> for Edit {
    type Error = &'static str;

    fn try_from(fields: Fields) -> Result<Self, Self::Error> {
        let Fields { file, before, after, replace, insert, with } = fields;
        let (place, anchor, text) = match (before, after, replace, insert, with) {
            (Some(anchor), None, None, Some(text), None) => (Place::Before, anchor, text),
            (None, Some(anchor), None, Some(text), None) => (Place::After, anchor, text),
            (None, None, Some(anchor), None, Some(text)) => (Place::Instead, anchor, text),
            _ => return Err("write `after` or `before` and `insert`, or `replace` and `with`"),
        };
        if anchor.is_empty() {
            return Err("an anchor must not be empty");
        }
        Ok(Self { file, place, anchor, text })
    }
}

impl Edit {
    pub(crate) fn has_switch(&self) -> bool {
        self.text.contains(PLACEHOLDER)
    }

    /// Finds the anchor in `source`. `bug` is the name of the edit's bug; `None` for a shared edit.
    pub(crate) fn locate(
        &self,
        source: &str,
        origin: &str,
        bug: Option<&str>,
    ) -> Result<Splice, String> {
        let Self { file, anchor, .. } = self;
        let Some(start) = source.find(anchor) else {
            return Err(format!(
                "{anchor:?} does not occur in {file}. If the code has changed or moved, adapt the \
                 edit, and run `cargo run -p quoit-planted -- find {}`",
                bug.unwrap_or_default()
            ));
        };
        if source.rfind(anchor) != Some(start) {
            return Err(format!(
                "{anchor:?} occurs more than once in {file}. Make the anchor longer, or choose another"
            ));
        }
        let end = start + anchor.len();
        let range = match self.place {
            Place::Before => start..start,
            Place::After => end..end,
            Place::Instead => start..end,
        };
        let ring = if file.starts_with("ring/src/") { "crate" } else { "quoit_ring" };
        let switch =
            |bug| format!("{ring}::planted::is_planted({ring}::planted::PlantedBug::{bug})");
        let text = match bug {
            Some(bug) => self.text.replace(PLACEHOLDER, &switch(bug)),
            None if self.has_switch() => {
                return Err(format!("move the edit with {PLACEHOLDER} to the file of its bug"));
            }
            None => self.text.clone(),
        };
        Ok(Splice { origin: origin.to_owned(), range, text })
    }
}

/// The text of `file` after all its edits. The error names two edits that touch each other.
pub(crate) fn apply(file: &str, source: &str, mut splices: Vec<Splice>) -> Result<String, String> {
    splices.sort_by_key(|splice| splice.range.start);
    let mut pairs = splices.iter().zip(splices.iter().skip(1));
    if let Some((first, second)) = pairs.find(|(first, next)| first.range.end >= next.range.start) {
        let line = source[..second.range.start].matches('\n').count() + 1;
        return Err(format!(
            "{} and {} edit the same place, {file}:{line}. Choose another anchor for one of them",
            first.origin, second.origin
        ));
    }
    let mut edited = source.to_owned();
    for splice in splices.into_iter().rev() {
        edited.replace_range(splice.range, &splice.text);
    }
    Ok(edited)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edited(edits: &[(Place, &str, &str)]) -> Result<String, String> {
        let source = "one two three ababa";
        let splices = edits.iter().map(|&(place, anchor, text)| {
            let edit =
                Edit { file: "a.rs".into(), place, anchor: anchor.into(), text: text.into() };
            edit.locate(source, &format!("{text}.toml"), Some("Bug"))
        });
        apply("a.rs", source, splices.collect::<Result<_, _>>()?)
    }

    #[test]
    fn anchors_are_looked_up_in_the_unchanged_file() {
        let edits = [
            (Place::Instead, "three", "3"),
            (Place::After, "one", "two"),
            (Place::Before, "two", "+"),
        ];
        assert_eq!(edited(&edits).unwrap(), "onetwo +two 3 ababa");
    }

    #[test]
    fn an_anchor_must_occur_exactly_once() {
        assert!(edited(&[(Place::After, "four", "")]).unwrap_err().contains("does not occur"));
        for anchor in ["o", "aba"] {
            assert!(edited(&[(Place::After, anchor, "")]).unwrap_err().contains("more than once"));
        }
    }

    #[test]
    fn edits_that_touch_each_other_are_refused() {
        for (first, second) in [
            ((Place::After, "one", "a"), (Place::Before, " two", "b")),
            ((Place::Instead, "one two", "a"), (Place::Before, "two", "b")),
            ((Place::Instead, "one two", "a"), (Place::Instead, "two three", "b")),
        ] {
            let error = edited(&[first, second]).unwrap_err();
            assert!(error.starts_with("a.toml and b.toml edit the same place, a.rs:1"), "{error}");
        }
    }
}
