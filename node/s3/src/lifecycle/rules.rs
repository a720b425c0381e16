//! Reads and writes lifecycle rules, and says when they take effect.

use std::collections::BTreeSet;

use quoit_client::WallTime;
use quoit_client::rules::{LifecycleRule, ObjectEnd};

use crate::address::check_key_length;
use crate::date::{iso, midnight};
use crate::error::{Code, Error};
use crate::xml::{Document, Element, malformed};

pub(crate) const ROOT: &str = "LifecycleConfiguration";
const RULES_MAX: usize = 1_000;
const ID_BYTES_MAX: usize = 255;
const DELETE_MARKERS: &str = "ExpiredObjectDeleteMarker";
const OLD_VERSIONS: &str = "NoncurrentVersionExpiration";
const OLD_VERSION_FIELDS: [&str; 2] = ["NoncurrentDays", "NewerNoncurrentVersions"];

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Rules(pub(super) Vec<Rule>);

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Rule {
    pub(super) id: String,
    pub(super) is_enabled: bool,
    pub(super) prefix: String,
    /// Whether the prefix stands in a `Filter`. Clients expect the form that they have sent.
    has_filter: bool,
    expiry: Option<Expiry>,
    /// Age at which an incomplete upload is aborted.
    pub(super) abort_days: Option<u32>,
    /// The fields of the expiry of old versions. Without versioning, there are none, so the fields are only given back.
    old_versions: Vec<(&'static str, u32)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Expiry {
    Days(u32),
    Date(WallTime),
    /// Whether delete markers expire. Without versioning, there are none.
    DeleteMarkers(bool),
}

impl Rules {
    /// Reads a setting. One that cannot be read deletes nothing.
    pub(crate) fn parse(text: &str) -> Self {
        let text = Document::revealed(text);
        Element::parse(text.as_bytes(), ROOT).and_then(|it| Self::read(&it)).unwrap_or_default()
    }

    pub(crate) fn read(root: &Element) -> Result<Self, Error> {
        root.allow_only(&["Rule"])?;
        if !(1..=RULES_MAX).contains(&root.children.len()) {
            return Err(malformed(format_args!("it must have from 1 to {RULES_MAX} rules")));
        }
        let rules = (1..)
            .zip(&root.children)
            .map(|(number, rule)| Rule::read(rule, number))
            .collect::<Result<Vec<_>, _>>()?;
        match BTreeSet::from_iter(rules.iter().map(|it| &it.id)).len() == rules.len() {
            true => Ok(Self(rules)),
            false => Err(Code::InvalidArgument
                .with("Rule ID must be unique. Found same ID for more than one rule.")),
        }
    }

    /// The setting to store. Earlier releases refuse the expiry of old versions, and a rule without another action, so both are hidden.
    pub(crate) fn text(&self) -> String {
        let mut document = Document::new(ROOT);
        for rule in &self.0 {
            if rule.has_effect() {
                document.element("Rule", |it| rule.write(it));
            } else {
                document.hidden(|hidden| _ = hidden.element("Rule", |it| rule.write(it)));
            }
        }
        document.finish()
    }

    pub(super) fn enabled(&self) -> impl Iterator<Item = &Rule> {
        self.0.iter().filter(|rule| rule.is_enabled)
    }
}

impl Rule {
    fn read(rule: &Element, number: usize) -> Result<Self, Error> {
        rule.allow_only(&[
            "ID",
            "Status",
            "Prefix",
            "Filter",
            "Expiration",
            OLD_VERSIONS,
            "AbortIncompleteMultipartUpload",
        ])?;
        let id = rule
            .value::<String>("ID")?
            .filter(|it| !it.is_empty())
            .unwrap_or_else(|| format!("rule-{number}"));
        if id.len() > ID_BYTES_MAX {
            return Err(Code::InvalidArgument
                .with(format!("ID length should not exceed allowed limit of {ID_BYTES_MAX}.")));
        }
        let is_enabled = match &*rule.required::<String>("Status")? {
            status @ ("Enabled" | "Disabled") => status == "Enabled",
            _ => return Err(malformed("Status must be Enabled or Disabled")),
        };
        let filter = rule.child("Filter")?;
        let prefix = match (filter, rule.text("Prefix")?) {
            // `<Filter>logs/</Filter>` must not stand for all objects.
            (Some(filter), None) if filter.text.trim().is_empty() => {
                filter.allow_only(&["Prefix"]).and(prefix_of(filter))?
            }
            (None, Some(_)) => prefix_of(rule)?,
            _ => {
                return Err(malformed(
                    "each rule needs either a Filter with a Prefix or nothing in it, or a Prefix",
                ));
            }
        };
        let abort = rule.child("AbortIncompleteMultipartUpload")?;
        let abort_days = abort.map(|it| days(it.required("DaysAfterInitiation")?)).transpose()?;
        let old_versions = old_versions_of(rule)?;
        match (rule.child("Expiration")?.map(Expiry::read).transpose()?, abort_days) {
            (None, None) if old_versions.is_empty() => {
                Err(Code::InvalidRequest
                    .with("At least one action needs to be specified in a rule."))
            }
            (expiry, _) => Ok(Self {
                id,
                is_enabled,
                prefix,
                has_filter: filter.is_some(),
                expiry,
                abort_days,
                old_versions,
            }),
        }
    }

    fn write(&self, document: &mut Document) {
        document
            .text("ID", &self.id)
            .text("Status", if self.is_enabled { "Enabled" } else { "Disabled" });
        match self.has_filter {
            true => document.element("Filter", |it| _ = it.text("Prefix", &self.prefix)),
            false => document.text("Prefix", &self.prefix),
        };
        if let Some(expiry) = self.expiry {
            document.element("Expiration", |it| match expiry {
                Expiry::Days(days) => _ = it.text("Days", days),
                Expiry::Date(date) => _ = it.text("Date", iso(date)),
                Expiry::DeleteMarkers(is_on) => _ = it.text(DELETE_MARKERS, is_on),
            });
        }
        if !self.has_effect() {
            self.write_old_versions(document);
        } else if !self.old_versions.is_empty() {
            document.hidden(|it| self.write_old_versions(it));
        }
        if let Some(days) = self.abort_days {
            document.element("AbortIncompleteMultipartUpload", |it| {
                _ = it.text("DaysAfterInitiation", days)
            });
        }
    }

    fn write_old_versions(&self, document: &mut Document) {
        document.element(OLD_VERSIONS, |it| {
            for (name, count) in &self.old_versions {
                it.text(name, count);
            }
        });
    }

    /// Whether the rule has an action beside the expiry of old versions.
    fn has_effect(&self) -> bool {
        self.expiry.is_some() || self.abort_days.is_some()
    }

    /// What the rule deletes, if it is enabled.
    pub(super) fn effect(&self) -> LifecycleRule {
        let end = self.expiry.and_then(|expiry| match expiry {
            Expiry::Days(days) => Some(ObjectEnd::Days(days)),
            Expiry::Date(date) => Some(ObjectEnd::Date(date)),
            Expiry::DeleteMarkers(_) => None,
        });
        LifecycleRule { prefix: self.prefix.clone(), end, abort_days: self.abort_days }
    }
}

impl Expiry {
    fn read(element: &Element) -> Result<Self, Error> {
        element.allow_only(&["Days", "Date", DELETE_MARKERS])?;
        match (element.value("Days")?, element.value::<String>("Date")?) {
            (Some(count), None) => days(count).map(Self::Days),
            (None, Some(date)) => midnight(&date).map(Self::Date).ok_or_else(|| {
                Code::InvalidArgument
                    .with("'Date' must be at midnight GMT, such as 2030-01-01T00:00:00Z.")
            }),
            (None, None) if element.children.len() == 1 => {
                element.required(DELETE_MARKERS).map(Self::DeleteMarkers)
            }
            _ => Err(malformed("Expiration needs either Days or a Date")),
        }
    }
}

fn prefix_of(parent: &Element) -> Result<String, Error> {
    let Some(prefix) = parent.child("Prefix")? else { return Ok(String::new()) };
    prefix.allow_only(&[]).and(check_key_length(&prefix.text)).map(|()| prefix.text.clone())
}

fn old_versions_of(rule: &Element) -> Result<Vec<(&'static str, u32)>, Error> {
    let mut fields = Vec::new();
    if let Some(element) = rule.child(OLD_VERSIONS)? {
        element.allow_only(&OLD_VERSION_FIELDS)?;
        for name in OLD_VERSION_FIELDS {
            fields.extend(element.value::<u32>(name)?.map(|count| (name, count)));
        }
    }
    Ok(fields)
}

fn days(count: i32) -> Result<u32, Error> {
    u32::try_from(count)
        .ok()
        .filter(|it| *it > 0)
        .ok_or_else(|| Code::InvalidArgument.with("A number of days must be a positive integer."))
}

#[cfg(test)]
mod tests {
    use quoit_client::objects::Etag;
    use quoit_client::objects::ObjectInfo;

    use super::*;

    fn read(rule: &str) -> Result<Rules, Code> {
        let text = format!("<{ROOT}><Rule><Status>Enabled</Status>{rule}</Rule></{ROOT}>");
        Rules::read(&Element::parse(text.as_bytes(), ROOT).unwrap()).map_err(|it| it.code)
    }

    #[test]
    fn earlier_releases_read_the_rules_without_the_expiry_of_old_versions() {
        let plain = "<Filter/><Expiration><Days>3</Days></Expiration>";
        let old = format!("<{OLD_VERSIONS}><NoncurrentDays>1</NoncurrentDays></{OLD_VERSIONS}>");
        let second = "<Rule><ID>a quoit?&gt;</ID><Status>Enabled</Status><Filter/>";
        let rules = read(&format!("{plain}{old}</Rule>{second}{old}")).unwrap();
        let stored = rules.text();
        assert_eq!(Rules::parse(&stored), rules);
        let seen = Element::parse(stored.as_bytes(), ROOT).unwrap();
        assert_eq!(Rules::read(&seen).unwrap(), read(plain).unwrap());
    }

    #[test]
    fn an_object_expires_at_the_first_midnight_after_its_days() {
        let rules =
            read("<Filter><Prefix>logs/</Prefix></Filter><Expiration><Days>3</Days></Expiration>")
                .unwrap();
        let info = ObjectInfo::new(
            0,
            Etag::of(b""),
            WallTime(midnight("2014-01-15").unwrap().0 + 12 * 3_600_000),
        );
        assert_eq!(
            rules.0[0].effect().expiry("logs/a", &info).map(iso).as_deref(),
            Some("2014-01-19T00:00:00.000Z")
        );
        assert_eq!(rules.0[0].effect().expiry("log", &info), None);
        assert_eq!(Rules::parse(&rules.text()), rules);
    }

    #[test]
    fn a_filter_that_is_not_understood_never_stands_for_all_objects() {
        let filters = [
            "",
            "<Filter>logs/</Filter>",
            "<Filter><Tag><Key>a</Key><Value>b</Value></Tag></Filter>",
            "<Filter><And><Prefix>a</Prefix></And></Filter>",
            "<Filter><prefix>a</prefix></Filter>",
            "<Filter><Prefix><Value>a</Value></Prefix></Filter>",
            "<Filter/><Prefix>a</Prefix>",
        ];
        for filter in filters {
            assert!(
                read(&format!("{filter}<Expiration><Days>1</Days></Expiration>")).is_err(),
                "{filter}"
            );
        }
        assert!(
            read("<Filter/><Expiration><Date>2030-01-01T00:00:00.000Z</Date></Expiration>").is_ok()
        );
        assert_eq!(
            read("<Filter/><Expiration><Date>2030-01-01T12:00:00Z</Date></Expiration>"),
            Err(Code::InvalidArgument)
        );
    }
}
