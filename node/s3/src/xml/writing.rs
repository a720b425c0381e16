//! Writes the XML of answers. All text passes [`Document::text`], so a user's text never becomes markup.

use std::fmt::Display;

use quick_xml::Writer;
use quick_xml::events::{BytesEnd, BytesRef, BytesStart, BytesText, Event};

/// The beginning of each document.
pub(crate) const DECLARATION: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";
const NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";
/// The ends of a processing instruction, which readers skip. No user's text has them, because `<` and `>` are escaped.
const HIDDEN_START: &str = "<?quoit ";
const HIDDEN_END: &str = " quoit?>";

/// A document that is being written, without its declaration.
pub(crate) struct Document {
    root: &'static str,
    writer: Writer<Vec<u8>>,
}

impl Document {
    pub(crate) fn new(root: &'static str) -> Self {
        // The SDKs find the code of an error only without a namespace.
        let namespace = (root != "Error").then_some(("xmlns", NAMESPACE));
        let mut document = Self { root, writer: Writer::new(Vec::new()) };
        document.write(Event::Start(BytesStart::new(root).with_attributes(namespace)));
        document
    }

    /// Adds an element with text.
    pub(crate) fn text(&mut self, name: &'static str, value: impl Display) -> &mut Self {
        // `quick-xml` does not escape control characters. S3 writes references for them, although XML 1.0 forbids most of them in
        // any form. Clients ask for `encoding-type=url` to avoid them.
        let is_control = |it| matches!(it, '\0'..='\u{1f}' | '\u{fffe}' | '\u{ffff}');
        self.element(name, |it| {
            for piece in value.to_string().split_inclusive(is_control) {
                it.write(Event::Text(BytesText::new(piece.trim_end_matches(is_control))));
                if let Some(control) = piece.chars().last().filter(|last| is_control(*last)) {
                    let reference = format!("#x{:X}", u32::from(control));
                    it.write(Event::GeneralRef(BytesRef::new(reference)));
                }
            }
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
        let name = tag.split(' ').next().unwrap_or(tag);
        self.write(Event::Start(BytesStart::from_content(tag, name.len())));
        fill(self);
        self.write(Event::End(BytesEnd::new(name)));
        self
    }

    /// Adds elements that only a reader of the [`Document::revealed`] text sees. For the parts of a stored setting that would make an
    /// earlier release ignore the whole setting. Calls must not be nested.
    pub(crate) fn hidden(&mut self, fill: impl FnOnce(&mut Self)) {
        self.writer.get_mut().extend(HIDDEN_START.as_bytes());
        fill(self);
        self.writer.get_mut().extend(HIDDEN_END.as_bytes());
    }

    /// A stored document with its hidden elements as ordinary ones.
    pub(crate) fn revealed(stored: &str) -> String {
        stored.replace(HIDDEN_START, "").replace(HIDDEN_END, "")
    }

    /// Adds the one account that owns everything.
    pub(crate) fn owner(&mut self, tag: &'static str) -> &mut Self {
        self.element(tag, |it| _ = it.text("ID", "quoit").text("DisplayName", "quoit"))
    }

    pub(crate) fn finish(mut self) -> String {
        self.write(Event::End(BytesEnd::new(self.root)));
        String::from_utf8(self.writer.into_inner()).expect("only text was written")
    }

    fn write(&mut self, event: Event<'_>) {
        self.writer.write_event(event).expect("a vector takes any bytes");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_and_control_characters_are_escaped() {
        let mut document = Document::new("Error");
        document
            .text("Key", "<é>&\"'\0\r\na\u{ffff}")
            .element("A b=\"c\"", |it| _ = it.text("D", ""));
        assert_eq!(
            document.finish(),
            "<Error><Key>&lt;é&gt;&amp;&quot;&apos;&#x0;&#xD;&#xA;a&#xFFFF;</Key><A b=\"c\"><D></D></A></Error>"
        );
        assert_eq!(Document::new("A").finish(), format!("<A xmlns=\"{NAMESPACE}\"></A>"));
    }
}
