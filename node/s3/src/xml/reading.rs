//! Reads the XML of a request into a tree, within limits on depth and size. Entities are never defined or expanded.

use std::fmt::Display;
use std::str::FromStr;

use quick_xml::Reader;
use quick_xml::escape::resolve_predefined_entity;
use quick_xml::events::Event;

use crate::error::{Code, Error, excerpt};

/// Maximum number of levels. S3's documents have five.
const DEPTH_MAX: usize = 8;
/// Maximum number of elements. The completion of an upload has up to 10,000 parts with a few each.
const ELEMENTS_MAX: usize = 50_000;

/// An element, without its attributes and its namespace.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Element {
    pub(crate) name: String,
    /// With all white space, which counts in a key.
    pub(crate) text: String,
    pub(crate) children: Vec<Element>,
}

/// The error for a document that is not what the operation needs.
pub(crate) fn malformed(cause: impl Display) -> Error {
    Code::MalformedXML.with(format!("The XML you provided was not well-formed or did not validate against our published schema: {cause}."))
}

impl Element {
    /// Reads a document whose root must have this name.
    pub(crate) fn parse(bytes: &[u8], root: &str) -> Result<Self, Error> {
        let text = str::from_utf8(bytes)
            .ok()
            .filter(|it| !it.contains('\0'))
            .ok_or_else(|| malformed("it must be encoded in UTF-8"))?;
        let mut reader = Reader::from_str(text.trim_start_matches('\u{feff}'));
        reader.config_mut().expand_empty_elements = true;
        // The first element stands for the document.
        let (mut open, mut count) = (vec![Self::default()], 0);
        loop {
            let event =
                reader.read_event().map_err(|error| malformed(excerpt(&error.to_string())))?;
            let depth = open.len() - 1;
            match event {
                Event::Start(_) if depth == DEPTH_MAX => {
                    return Err(malformed(format_args!("it has more than {DEPTH_MAX} levels")));
                }
                Event::Start(_) if count == ELEMENTS_MAX => {
                    return Err(malformed(format_args!(
                        "it has more than {ELEMENTS_MAX} elements"
                    )));
                }
                Event::Start(tag) => {
                    count += 1;
                    open.push(Self {
                        name: String::from_utf8_lossy(tag.local_name().as_ref()).into_owned(),
                        ..Self::default()
                    });
                }
                Event::End(_) if depth > 0 => {
                    let closed = open.remove(depth);
                    open[depth - 1].children.push(closed);
                }
                Event::Text(text) => open[depth].text.push_str(&String::from_utf8_lossy(&text)),
                Event::CData(text) => open[depth].text.push_str(&String::from_utf8_lossy(&text)),
                Event::GeneralRef(name) => {
                    open[depth].text.push(resolve(&String::from_utf8_lossy(&name))?)
                }
                Event::DocType(_) => return Err(malformed("it must not have a DOCTYPE")),
                Event::Eof => break,
                _ => {}
            }
        }
        let document = open.pop().filter(|it| open.is_empty() && it.text.trim().is_empty());
        match document.and_then(|it| <[Self; 1]>::try_from(it.children).ok()) {
            Some([element]) if element.name == root => Ok(element),
            _ => Err(malformed(format_args!("it must be one complete element {root}"))),
        }
    }

    pub(crate) fn all(&self, name: &'static str) -> impl Iterator<Item = &Self> {
        self.children.iter().filter(move |child| child.name == name)
    }

    /// The child with a name, of which there may be one.
    pub(crate) fn child(&self, name: &'static str) -> Result<Option<&Self>, Error> {
        let mut all = self.all(name);
        match (all.next(), all.next()) {
            (first, None) => Ok(first),
            _ => Err(malformed(format_args!("{name} is given twice"))),
        }
    }

    /// The exact text of a child.
    pub(crate) fn text(&self, name: &'static str) -> Result<Option<&str>, Error> {
        Ok(self.child(name)?.map(|child| child.text.as_str()))
    }

    /// The value of a child, without white space around it.
    pub(crate) fn value<T: FromStr>(&self, name: &'static str) -> Result<Option<T>, Error> {
        let parse = |text: &str| {
            text.trim().parse().map_err(|_| {
                malformed(format_args!("\"{}\" is no value for {name}", excerpt(text)))
            })
        };
        self.text(name)?.map(parse).transpose()
    }

    /// The value of a child that must exist.
    pub(crate) fn required<T: FromStr>(&self, name: &'static str) -> Result<T, Error> {
        self.value(name)?.ok_or_else(|| malformed(format_args!("{name} is missing")))
    }

    /// Refuses children with other names. What is not understood must not be ignored: it may narrow a deletion.
    pub(crate) fn allow_only(&self, names: &[&str]) -> Result<(), Error> {
        match self.children.iter().find(|child| !names.contains(&child.name.as_str())) {
            Some(child) => Err(Code::NotImplemented.with(format!(
                "Quoit does not implement {} in {}.",
                excerpt(&child.name),
                self.name
            ))),
            None => Ok(()),
        }
    }
}

/// The character that stands between `&` and `;`. As in S3, it may be a control character, because keys can have them.
fn resolve(name: &str) -> Result<char, Error> {
    let character = match name.strip_prefix('#') {
        Some(number) => number
            .strip_prefix('x')
            .map_or_else(|| number.parse(), |it| u32::from_str_radix(it, 16))
            .ok()
            .and_then(char::from_u32),
        None => resolve_predefined_entity(name).and_then(|it| it.chars().next()),
    };
    character.ok_or_else(|| malformed(format_args!("the entity &{}; is unknown", excerpt(name))))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::xml::{DECLARATION, Document};

    fn cause(document: impl AsRef<[u8]>) -> String {
        let error = Element::parse(document.as_ref(), "Delete").unwrap_err();
        assert_eq!(error.code, Code::MalformedXML);
        error.message
    }

    #[test]
    fn entities_depth_and_size_are_refused_with_the_cause() {
        assert!(
            cause(r#"<!DOCTYPE x [<!ENTITY a "aa"><!ENTITY b "&a;&a;">]><Delete>&b;</Delete>"#)
                .contains("DOCTYPE")
        );
        assert!(cause("<Delete>&outside;</Delete>").contains("&outside; is unknown"));
        assert!(
            cause(format!("<Delete>{}{}</Delete>", "<a>".repeat(1_000), "</a>".repeat(1_000)))
                .contains("8 levels")
        );
        assert!(
            cause(format!("<Delete>{}</Delete>", "<a/>".repeat(ELEMENTS_MAX)))
                .contains("50000 elements")
        );
        assert!(
            cause(Vec::from_iter("<Delete/>".encode_utf16().flat_map(u16::to_le_bytes)))
                .contains("UTF-8")
        );
        for incomplete in [
            "",
            "<Delete>",
            "<Other/>",
            "<Delete/><Delete/>",
            "<Delete/>more",
            "<Delete></Other>",
            "</Delete>",
        ] {
            cause(incomplete);
        }
    }

    #[test]
    fn a_file_from_an_editor_is_read() {
        let saved = "\u{feff}<?xml version='1.0'?>\r\n<!-- old -->\r\n<s:Delete xmlns:s='x'>\r\n <s:Quiet>\r\n true\r\n </s:Quiet>\
            <Key><![CDATA[ a<b ]]></Key>\r\n</s:Delete>\r\n";
        let element = Element::parse(saved.as_bytes(), "Delete").unwrap();
        assert_eq!(
            (element.value("Quiet"), element.text("Key")),
            (Ok(Some(true)), Ok(Some(" a<b ")))
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(61), ..ProptestConfig::default() })]

        #[test]
        fn any_text_that_is_written_is_read_again(text in r#"(\PC|[\x00-\x1f<>&"']|</Key>|\]\]>|&amp;)*"#) {
            let mut document = Document::new("Delete");
            document.text("Key", &text);
            let element = Element::parse((DECLARATION.to_owned() + &document.finish()).as_bytes(), "Delete").unwrap();
            prop_assert_eq!((element.children.len(), element.text("Key")), (1, Ok(Some(text.as_str()))));
        }
    }
}
