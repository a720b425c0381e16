//! Writes the XML of answers. All text passes [`Document::text`], so a user's text never becomes markup.

use std::fmt::{self, Display, Write};

/// The beginning of each document.
pub(crate) const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";
const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";
/// The ends of a processing instruction, which readers skip. No user's text has them, because `<` and `>` are escaped.
const HIDDEN_START: &str = "<?quoit ";
const HIDDEN_END: &str = " quoit?>";

/// A document that is being written, without its declaration.
#[derive(Debug)]
pub(crate) struct Document {
    root: &'static str,
    text: String,
}

/// Writes characters as text.
struct Escaping<'a>(&'a mut String);

impl Document {
    pub(crate) fn new(root: &'static str) -> Self {
        // The SDKs find the code of an error only without a namespace.
        let text = if root == "Error" {
            "<Error>".to_owned()
        } else {
            format!("<{root} xmlns=\"{NAMESPACE}\">")
        };
        Self { root, text }
    }

    /// Adds an element with text.
    pub(crate) fn text(&mut self, name: &'static str, value: impl Display) -> &mut Self {
        self.element(name, |it| {
            write!(Escaping(&mut it.text), "{value}").expect("a string takes any text")
        })
    }

    /// Adds an element for each value. An `Option` has at most one.
    pub(crate) fn each(
        &mut self,
        name: &'static str,
        values: impl IntoIterator<Item: Display>,
    ) -> &mut Self {
        values.into_iter().fold(self, |it, value| it.text(name, value))
    }

    /// Adds an element with others in it. `tag` is its name, and perhaps attributes.
    pub(crate) fn element<T>(
        &mut self,
        tag: &'static str,
        fill: impl FnOnce(&mut Self) -> T,
    ) -> &mut Self {
        self.text.extend(["<", tag, ">"]);
        fill(self);
        self.text.extend(["</", tag.split(' ').next().unwrap_or(tag), ">"]);
        self
    }

    /// Adds elements that only a reader of the [`Document::revealed`] text sees. For the parts of a stored setting that would make an
    /// earlier release ignore the whole setting. Calls must not be nested.
    pub(crate) fn hidden(&mut self, fill: impl FnOnce(&mut Self)) {
        self.text.push_str(HIDDEN_START);
        fill(self);
        self.text.push_str(HIDDEN_END);
    }

    /// A stored document with its hidden elements as ordinary ones.
    pub(crate) fn revealed(stored: &str) -> String {
        stored.replace(HIDDEN_START, "").replace(HIDDEN_END, "")
    }

    /// Adds the one account that owns everything.
    pub(crate) fn owner(&mut self, tag: &'static str) -> &mut Self {
        self.element(tag, |it| _ = it.text("ID", "quoit").text("DisplayName", "quoit"))
    }

    pub(crate) fn finish(self) -> String {
        self.text + "</" + self.root + ">"
    }
}

impl Write for Escaping<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        text.chars().try_for_each(|character| match character {
            '&' => self.0.write_str("&amp;"),
            '<' => self.0.write_str("&lt;"),
            '>' => self.0.write_str("&gt;"),
            '"' => self.0.write_str("&quot;"),
            // As in S3, although XML 1.0 forbids most of them in any form. Clients ask for `encoding-type=url` to avoid them.
            '\0'..='\u{1f}' | '\u{fffe}' | '\u{ffff}' => {
                write!(self.0, "&#x{:X};", u32::from(character))
            }
            _ => self.0.write_char(character),
        })
    }
}
