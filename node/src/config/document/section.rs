//! One section of a configuration: finds each setting in the file or in the environment, and notes what is wrong.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use quoit_ring::Address;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::names::{most_alike, unit_of};
use super::{ENVIRONMENT_PREFIX, Place, Problem, Unknown, line_of};

/// A section, or an entry of a list, while its settings are read.
#[derive(Default)]
pub(crate) struct Section<'a> {
    pub(super) text: &'a str,
    pub(super) name: &'static str,
    pub(super) place: Place,
    pub(super) table: Option<&'a DeTable<'a>>,
    /// The environment variables; `None` for an entry of a list, which variables cannot override.
    pub(super) environment: Option<&'a BTreeMap<String, String>>,
    pub(super) known: Vec<&'static str>,
    pub(super) overrides: Vec<String>,
    pub(super) unknown: Vec<Unknown>,
    pub(super) problems: Vec<Problem>,
}

/// A value, by where it was found.
enum Written<'a> {
    InFile(&'a Spanned<DeValue<'a>>),
    /// The variable's name, and its value.
    InEnvironment(String, &'a str),
}

impl<'a> Section<'a> {
    /// Reports a mistake in the setting `key`.
    pub(crate) fn wrong(&mut self, key: &'static str, message: impl Display) {
        let place = self.place_of(key);
        self.problems.push(Problem { place, message: format!("{}.{key}: {message}", self.name) });
    }

    /// A text; `None` if the setting is absent, or (after a report) not a text.
    pub(crate) fn text(&mut self, key: &'static str) -> Option<String> {
        match self.find(key)? {
            Written::InEnvironment(_, text) => Some(text.to_owned()),
            Written::InFile(value) => match value.get_ref() {
                DeValue::String(text) => Some(text.clone().into_owned()),
                other => {
                    let message = format!("write a text in quotes, not {}", kind(other));
                    self.wrong(key, message);
                    None
                }
            },
        }
    }

    /// The text in the file, also if a variable overrides it.
    pub(crate) fn text_in_file(&mut self, key: &'static str) -> Option<&'a str> {
        self.found_in_file(key)?.get_ref().as_str()
    }

    /// Reports a setting that is absent.
    pub(crate) fn require(&mut self, key: &'static str, example: &str) {
        if !self.has(key) {
            let example = match self.text.is_empty() {
                true => format!("{}={}", variable(self.name, key), example.trim_matches('"')),
                false => format!("{key} = {example}"),
            };
            self.wrong(key, format!("is missing; write for example {example}"));
        }
    }

    /// A text that must not be absent.
    pub(crate) fn required(&mut self, key: &'static str, example: &str) -> Option<String> {
        self.require(key, example);
        self.text(key)
    }

    /// Parses a text; `None` if there is no text, or (after a report) if it cannot be parsed.
    pub(crate) fn parse<T>(&mut self, key: &'static str, text: Option<String>) -> Option<T>
    where
        T: FromStr,
        T::Err: Display,
    {
        let text = text?;
        match text.parse() {
            Ok(value) => Some(value),
            Err(error) => {
                self.wrong(key, format!("{text:?} is not understood: {error}"));
                None
            }
        }
    }

    /// A path, relative to `directory`; `None` if the setting is absent, or (after a report) wrong.
    pub(crate) fn path(&mut self, key: &'static str, directory: &Path) -> Option<PathBuf> {
        let text = self.text(key)?;
        if text.is_empty() {
            self.wrong(key, "is empty; write a path");
            return None;
        }
        Some(directory.join(text))
    }

    /// An IP address or a host name, with a port; `None` if the setting is absent, or (after a report) wrong.
    pub(crate) fn address(&mut self, key: &'static str) -> Option<Address> {
        self.text(key)?.parse().map_err(|error| self.wrong(key, error)).ok()
    }

    /// A whole number in a range. The default may be outside the range.
    pub(crate) fn number<T>(&mut self, key: &'static str, range: RangeInclusive<T>, default: T) -> T
    where
        T: TryFrom<i64> + PartialOrd + Display,
    {
        let number: Result<i64, String> = match self.find(key) {
            None => return default,
            Some(Written::InEnvironment(_, text)) => text.trim().parse().map_err(|_| shown(text)),
            Some(Written::InFile(value)) => match value.get_ref() {
                DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
                    .map_err(|_| "one that is too large".to_owned()),
                other => Err(kind(other)),
            },
        };
        let unit = unit_of(key).map_or(String::new(), |unit| format!(" of {unit}"));
        let advice =
            format!("write a whole number{unit} from {} to {}", range.start(), range.end());
        match number {
            Ok(number) => match T::try_from(number) {
                Ok(number) if range.contains(&number) => return number,
                _ => self.wrong(key, format!("{number} is out of range: {advice}")),
            },
            Err(found) => self.wrong(key, format!("{advice}, not {found}")),
        }
        default
    }

    /// A Boolean setting.
    pub(crate) fn switch(&mut self, key: &'static str, default: bool) -> bool {
        let found = match self.find(key) {
            None => return default,
            Some(Written::InEnvironment(_, text)) => match text.trim() {
                "true" => return true,
                "false" => return false,
                text => shown(text),
            },
            Some(Written::InFile(value)) => match value.get_ref() {
                DeValue::Boolean(value) => return *value,
                other => kind(other),
            },
        };
        self.wrong(key, format!("write true or false, not {found}"));
        default
    }

    /// A setting whose value is one of several words.
    pub(crate) fn word<T: Copy>(
        &mut self,
        key: &'static str,
        words: &[(&'static str, T)],
        default: T,
    ) -> T {
        let Some(text) = self.text(key) else {
            return default;
        };
        if let Some((_, value)) = words.iter().find(|(word, _)| *word == text) {
            return *value;
        }
        let all: Vec<_> = words.iter().map(|(word, _)| format!("{word:?}")).collect();
        self.wrong(key, format!("{text:?} is none of {}", all.join(", ")));
        default
    }

    /// A list of texts, which a variable separates by commas; `None` if the setting is absent, or (after a report) not
    /// such a list.
    pub(crate) fn texts(&mut self, key: &'static str, example: &str) -> Option<Vec<String>> {
        let value = match self.find(key)? {
            Written::InFile(value) => value,
            Written::InEnvironment(_, text) => {
                let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
                if items.clone().any(|item| item.contains(['"', '\'', ' ', ';', '\n'])) {
                    self.wrong(
                        key,
                        "separate the items by commas, without quotes or a bracket around the list",
                    );
                    return None;
                }
                return Some(items.map(str::to_owned).collect());
            }
        };
        let texts = value.get_ref().as_array().map(|items| {
            let text = |item: &Spanned<DeValue<'_>>| item.get_ref().as_str().map(str::to_owned);
            items.iter().map(text).collect::<Option<Vec<_>>>()
        });
        let texts = texts.flatten();
        if texts.is_none() {
            self.wrong(key, format!("write a list of texts, such as {example}"));
        }
        texts
    }

    /// A list of tables, `[[section.key]]`; `name` is the name in the brackets.
    pub(crate) fn list<T>(
        &mut self,
        key: &'static str,
        name: &'static str,
        mut read: impl FnMut(&mut Section<'_>) -> T,
    ) -> Vec<T> {
        let Some(value) = self.found_in_file(key) else {
            return Vec::new();
        };
        let Some(array) = value.get_ref().as_array() else {
            self.wrong(key, format!("write [[{name}]] on a line of its own for each"));
            return Vec::new();
        };
        let mut items = Vec::new();
        for item in array {
            let place = line_of(self.text, &item.span());
            let Some(table) = item.get_ref().as_table() else {
                let message = format!("{name} is a list of tables: write [[{name}]] for each");
                self.problems.push(Problem { place, message });
                continue;
            };
            let mut section =
                Section { text: self.text, name, place, table: Some(table), ..Section::default() };
            items.push(read(&mut section));
            section.finish();
            for unknown in std::mem::take(&mut section.unknown) {
                let hint = match most_alike(&unknown.key, section.known.iter().copied()) {
                    Some(known) => format!("did you mean {known}?"),
                    None => format!("it has {}", section.known.join(", ")),
                };
                let message = format!("unknown setting {name}.{}; {hint}", unknown.key);
                self.problems.push(Problem { place: unknown.place, message });
            }
            self.problems.append(&mut section.problems);
        }
        items
    }

    /// Marks a setting as known whose value is not needed, so that hints can name it.
    pub(crate) fn mark_known(&mut self, key: &'static str) {
        self.found_in_file(key);
    }

    /// Whether the file or the environment has the setting, even with a wrong value.
    pub(crate) fn has(&self, key: &str) -> bool {
        self.look_up(key).is_some()
    }

    /// Whether the file has the setting.
    pub(crate) fn file_has(&self, key: &str) -> bool {
        self.table.is_some_and(|table| table.contains_key(key))
    }

    /// The value of a setting, which is marked as known. The environment comes before the file.
    fn find(&mut self, key: &'static str) -> Option<Written<'a>> {
        self.found_in_file(key);
        let written = self.look_up(key);
        if let Some(Written::InEnvironment(variable, _)) = &written
            && !self.overrides.contains(variable)
        {
            self.overrides.push(variable.clone());
        }
        written
    }

    fn look_up(&self, key: &str) -> Option<Written<'a>> {
        if let Some(environment) = self.environment {
            let variable = variable(self.name, key);
            if let Some(text) = environment.get(&variable) {
                return Some(Written::InEnvironment(variable, text));
            }
        }
        self.table.and_then(|table| table.get(key)).map(Written::InFile)
    }

    fn found_in_file(&mut self, key: &'static str) -> Option<&'a Spanned<DeValue<'a>>> {
        if !self.known.contains(&key) {
            self.known.push(key);
        }
        self.table.and_then(|table| table.get(key))
    }

    fn place_of(&self, key: &str) -> Place {
        match self.look_up(key) {
            Some(Written::InEnvironment(variable, _)) => Place::Environment(variable),
            Some(Written::InFile(value)) => line_of(self.text, &value.span()),
            None => self.place.clone(),
        }
    }

    /// Collects the keys and variables of this section that no reader has asked for.
    pub(super) fn finish(&mut self) {
        for (key, _) in self.table.into_iter().flatten() {
            if !self.known.contains(&key.get_ref().as_ref()) {
                self.unknown.push(Unknown {
                    section: self.name,
                    key: key.get_ref().clone().into_owned(),
                    place: line_of(self.text, &key.span()),
                });
            }
        }
        let prefix = variable(self.name, "");
        for (name, value) in self.environment.into_iter().flatten() {
            if let Some(rest) = name.strip_prefix(&prefix)
                && !self.overrides.contains(name)
                && !is_of_service(name, value)
            {
                self.unknown.push(Unknown {
                    section: self.name,
                    key: rest.to_lowercase(),
                    place: Place::Environment(name.clone()),
                });
            }
        }
    }
}

/// Whether a variable is one of those that Kubernetes sets for each service. Those of a service with a name such as
/// `quoit-http` look like settings.
fn is_of_service(name: &str, value: &str) -> bool {
    let protocols = ["TCP", "UDP", "SCTP"];
    let is_url =
        value.split_once("://").is_some_and(|(it, _)| protocols.contains(&&*it.to_uppercase()));
    let words: Vec<&str> = name.split('_').collect();
    (name.ends_with("_PORT") && is_url)
        || words.windows(2).any(|pair| matches!(pair, ["SERVICE", "HOST" | "PORT"]))
        || words.windows(3).any(|it| it[0] == "PORT" && protocols.contains(&it[2]))
}

/// Name of the environment variable that overrides a setting.
fn variable(section: &str, key: &str) -> String {
    format!("{ENVIRONMENT_PREFIX}{section}_{key}").to_uppercase()
}

/// Describes a value, for errors such as "write a text in quotes, not the number 2".
fn kind(value: &DeValue<'_>) -> String {
    match value {
        DeValue::String(text) => shown(text),
        DeValue::Integer(number) => format!("the number {number}"),
        DeValue::Float(number) => format!("the number {number}"),
        DeValue::Boolean(value) => format!("{value}"),
        DeValue::Datetime(_) => "a date".to_owned(),
        DeValue::Array(_) => "a list".to_owned(),
        DeValue::Table(_) => "a table".to_owned(),
    }
}

/// Describes a text by its beginning.
fn shown(text: &str) -> String {
    format!("the text {:?}", text.chars().take(64).collect::<String>())
}
