//! Reads settings from a TOML text. Each mistake is reported with its line, unknown settings with a hint, and all
//! mistakes at once.

mod names;
mod section;

use std::collections::BTreeMap;
use std::fmt;
use std::fmt::Display;
use std::ops::Range;

use quoit_ring::odd_character_hint;
use toml::de::{DeTable, DeValue};

use names::{most_alike, same_but_for_unit, unit_of};
pub(super) use section::Section;

/// Prefix of the environment variables that override settings.
pub(super) const ENVIRONMENT_PREFIX: &str = "QUOIT_";

/// One mistake in a configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// Where the mistake is.
    pub place: Place,
    /// What is wrong, and how to correct it.
    pub message: String,
}

/// The place of a mistake.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Place {
    /// A line of the file, counted from 1.
    Line(usize),
    /// An environment variable.
    Environment(String),
    /// No particular line, for example because a setting is missing.
    #[default]
    Whole,
}

impl Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.place {
            Place::Line(line) => write!(f, "line {line}: {}", self.message),
            Place::Environment(name) => write!(f, "environment {name}: {}", self.message),
            Place::Whole => f.write_str(&self.message),
        }
    }
}

/// A configuration file with its overrides, and all mistakes that were found so far.
pub(super) struct Document<'a> {
    text: &'a str,
    root: DeTable<'a>,
    environment: &'a BTreeMap<String, String>,
    sections: Vec<&'static str>,
    /// The settings that readers have asked for, as (section, key).
    known: Vec<(&'static str, &'static str)>,
    unknown: Vec<Unknown>,
    /// Names of the environment variables that have overridden a setting.
    pub(super) overrides: Vec<String>,
    pub(super) problems: Vec<Problem>,
}

/// A key that no reader has asked for.
struct Unknown {
    section: &'static str,
    key: String,
    place: Place,
}

impl<'a> Document<'a> {
    /// Parses the text. A text that is not TOML is one problem, with its line.
    pub(super) fn parse(
        text: &'a str,
        environment: &'a BTreeMap<String, String>,
    ) -> Result<Self, Problem> {
        let root = DeTable::parse(text).map_err(|error| {
            let hint = error.span().and_then(|span| odd_character_hint(text, span.start));
            let message = error.message();
            Problem {
                place: error.span().map_or(Place::Whole, |span| line_of(text, &span)),
                message: hint
                    .map_or_else(|| message.to_owned(), |hint| format!("{hint} ({message})")),
            }
        })?;
        Ok(Self {
            text,
            root: root.into_inner(),
            environment,
            sections: Vec::new(),
            known: Vec::new(),
            unknown: Vec::new(),
            overrides: Vec::new(),
            problems: Vec::new(),
        })
    }

    /// Reads one section. A key that `read` does not ask for counts as unknown.
    pub(super) fn section<T>(
        &mut self,
        name: &'static str,
        read: impl FnOnce(&mut Section<'_>) -> T,
    ) -> T {
        self.sections.push(name);
        let mut problems = Vec::new();
        let found = self.root.get(name);
        let table = found.and_then(|value| value.get_ref().as_table());
        if let (Some(value), None) = (found, table) {
            problems.push(Problem {
                place: line_of(self.text, &value.span()),
                message: format!("{name} is a section: write [{name}] on a line of its own"),
            });
        }
        let mut section = Section {
            text: self.text,
            name,
            place: found.map_or(Place::Whole, |value| line_of(self.text, &value.span())),
            table,
            environment: Some(self.environment),
            problems,
            ..Section::default()
        };
        let result = read(&mut section);
        section.finish();
        self.known.extend(section.known.iter().map(|key| (name, *key)));
        self.overrides.append(&mut section.overrides);
        self.unknown.append(&mut section.unknown);
        self.problems.append(&mut section.problems);
        result
    }

    /// Call this after the last section: reports all unknown sections and keys, with hints, and sorts the problems by
    /// line.
    pub(super) fn finish(&mut self) {
        for (key, value) in &self.root {
            if !self.sections.contains(&key.get_ref().as_ref()) {
                let place = line_of(self.text, &key.span());
                let key = key.get_ref().as_ref();
                let problem = match value.get_ref() {
                    DeValue::Table(_) => self.unknown_section(key, place),
                    _ => self.unknown_key("", key, place),
                };
                self.problems.push(problem);
            }
        }
        for unknown in std::mem::take(&mut self.unknown) {
            let problem = self.unknown_key(unknown.section, &unknown.key, unknown.place);
            self.problems.push(problem);
        }
        self.problems.sort_by_key(|problem| match problem.place {
            Place::Line(line) => (0, line),
            Place::Environment(_) => (1, 0),
            Place::Whole => (2, 0),
        });
    }

    fn unknown_section(&self, name: &str, place: Place) -> Problem {
        let hint = match most_alike(name, self.sections.iter().copied()) {
            Some(section) => format!("did you mean [{section}]?"),
            None => {
                let sections: Vec<_> =
                    self.sections.iter().map(|name| format!("[{name}]")).collect();
                format!("the sections are {}", sections.join(", "))
            }
        };
        Problem { place, message: format!("unknown section [{name}]; {hint}") }
    }

    /// Describes an unknown key. `section` is empty for a key outside all sections. The first hint that fits is
    /// given: a wrong unit before another section, and that before a similar name.
    fn unknown_key(&self, section: &'static str, key: &str, place: Place) -> Problem {
        let own = || self.known.iter().filter(|known| known.0 == section).map(|known| known.1);
        let hint = if own().any(|known| known == key) {
            "only the file can set it".to_owned()
        } else if let Some(known) = own().find(|known| same_but_for_unit(known, key)) {
            let unit = unit_of(known).map_or(String::new(), |unit| format!(", in {unit}"));
            format!("did you mean {known}{unit}?")
        } else if let Some((home, _)) = self.known.iter().find(|known| known.1 == key) {
            format!("it belongs in [{home}]")
        } else if let Some(known) = most_alike(key, own()) {
            format!("did you mean {known}?")
        } else if section.is_empty() {
            "each setting stands in a section".to_owned()
        } else {
            format!("[{section}] has {}", own().collect::<Vec<_>>().join(", "))
        };
        let whole = if section.is_empty() { key.to_owned() } else { format!("{section}.{key}") };
        Problem { place, message: format!("unknown setting {whole}; {hint}") }
    }
}

/// The line on which a span of the text begins.
fn line_of(text: &str, span: &Range<usize>) -> Place {
    let before = text.as_bytes().get(..span.start).unwrap_or(text.as_bytes());
    Place::Line(1 + before.iter().filter(|byte| **byte == b'\n').count())
}
