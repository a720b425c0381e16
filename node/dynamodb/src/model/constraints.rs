//! The constraints of the service model, and their check: stage 3 of validation. All violations are reported together.

use std::fmt::{self, Write};

use quoit_items::limits::excerpt;

use super::{Child, Part, Step, View};
use crate::error::Error;
use crate::table_name::TableName;

/// Maximum number of violations in one error, as in AWS.
const VIOLATIONS_MAX: usize = 10;
/// Length of the description of a value after which its remaining children are left out.
const SHOWN_BYTES_MAX: usize = 1024;

/// What must hold for a member. An absent member violates only [`Constraint::Required`].
#[derive(Debug)]
pub(crate) enum Constraint {
    Required,
    /// Minimum value of a number.
    AtLeast(i64),
    /// Maximum value of a number.
    AtMost(i64),
    /// Minimum length of a text, a list or a map.
    LengthAtLeast(usize),
    /// Maximum length of a text, a list or a map.
    LengthAtMost(usize),
    /// The values of an enumeration, in the order of AWS's error.
    OneOf(&'static [&'static str]),
    /// The characters that names of tables and indexes may have.
    NamePattern,
    /// Constraints for each element of a list.
    Elements(&'static [Constraint]),
    /// Constraints for each value of a map.
    Values(&'static [Constraint]),
    /// Each key of a map is the name or the ARN of a table.
    KeysAreTables,
    /// AWS reports this constraint in another form: without the value, and with the names of JSON.
    Terse(&'static Constraint),
}

/// Checks all members of a request, at any depth.
pub(crate) fn check(request: &dyn Part) -> Result<(), Error> {
    let mut violations = Violations(Vec::new());
    request.visit_children(&mut |child| violations.check(&child, None));
    violations.into_result()
}

/// Checks one member of a request, whose violations AWS reports without those of other members.
pub(crate) fn check_member(
    name: &'static str,
    value: Option<&dyn Part>,
    constraints: &'static [Constraint],
) -> Result<(), Error> {
    let mut violations = Violations(Vec::new());
    violations.check(&Child { step: Step::Member(name), constraints, value }, None);
    violations.into_result()
}

/// Whether a text fulfils [`Constraint::NamePattern`].
pub(crate) fn has_name_pattern(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-');
    !text.is_empty() && text.bytes().all(is_allowed)
}

struct Violations(Vec<String>);

/// The way from a request to one of its parts.
struct Location<'a> {
    parent: Option<&'a Location<'a>>,
    step: Step<'a>,
}

impl Violations {
    fn check(&mut self, child: &Child<'_>, parent: Option<&Location<'_>>) {
        let location = Location { parent, step: child.step };
        for constraint in child.constraints {
            if self.0.len() < VIOLATIONS_MAX && !constraint.holds(child.value) {
                self.0.push(violation(constraint, child.value, &location));
            }
        }
        if let Some(value) = child.value {
            value.visit_children(&mut |child| self.check(&child, Some(&location)));
        }
    }

    fn into_result(self) -> Result<(), Error> {
        let noun = match self.0.len() {
            0 => return Ok(()),
            1 => "error",
            _ => "errors",
        };
        let (count, list) = (self.0.len(), self.0.join("; "));
        Err(Error::invalid(format!("{count} validation {noun} detected: {list}")))
    }
}

impl Constraint {
    fn holds(&self, value: Option<&dyn Part>) -> bool {
        let Some(value) = value else { return !matches!(self, Self::Required) };
        let all_children = |test: &dyn Fn(Child<'_>) -> bool| {
            let mut holds = true;
            value.visit_children(&mut |child| holds &= test(child));
            holds
        };
        match (self, value.view()) {
            (Self::AtLeast(min), View::Number(number)) => number >= *min,
            (Self::AtMost(max), View::Number(number)) => number <= *max,
            (Self::LengthAtLeast(min), view) => length(&view) >= *min,
            (Self::LengthAtMost(max), view) => length(&view) <= *max,
            (Self::OneOf(values), View::Text(text)) => values.contains(&text),
            (Self::NamePattern, View::Text(text)) => has_name_pattern(text),
            (Self::Elements(each) | Self::Values(each), _) => {
                all_children(&|child| each.iter().all(|inner| inner.holds(child.value)))
            }
            (Self::KeysAreTables, _) => all_children(
                &|child| matches!(child.step, Step::Entry(key) if TableName::is_valid(key)),
            ),
            (Self::Terse(inner), _) => inner.holds(Some(value)),
            _ => true,
        }
    }
}

fn length(view: &View<'_>) -> usize {
    match view {
        View::Text(text) => text.encode_utf16().count(),
        View::List(length) | View::Map(length) => *length,
        _ => 0,
    }
}

impl fmt::Display for Constraint {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MUST: &str = "Member must";
        let list = |each: &[Self]| each.iter().map(Self::to_string).collect::<Vec<_>>().join(", ");
        match self {
            Self::Required => write!(out, "{MUST} not be null"),
            Self::AtLeast(min) => write!(out, "{MUST} have value greater than or equal to {min}"),
            Self::AtMost(max) => write!(out, "{MUST} have value less than or equal to {max}"),
            Self::LengthAtLeast(min) => {
                write!(out, "{MUST} have length greater than or equal to {min}")
            }
            Self::LengthAtMost(max) => {
                write!(out, "{MUST} have length less than or equal to {max}")
            }
            Self::OneOf(values) => {
                write!(out, "{MUST} satisfy enum value set: [{}]", values.join(", "))
            }
            Self::NamePattern => {
                write!(out, "{MUST} satisfy regular expression pattern: [a-zA-Z0-9_.-]+")
            }
            Self::Elements(each) => write!(out, "{MUST} satisfy constraint: [{}]", list(each)),
            Self::Values(each) => {
                write!(out, "Map value must satisfy constraint: [{}]", list(each))
            }
            Self::KeysAreTables => {
                write!(out, "Map keys must satisfy constraint: [{}]", list(&TableName::CONSTRAINTS))
            }
            Self::Terse(inner) => inner.fmt(out),
        }
    }
}

fn violation(constraint: &Constraint, value: Option<&dyn Part>, location: &Location<'_>) -> String {
    let is_terse = matches!(constraint, Constraint::Terse(_));
    let mut text = String::from("Value ");
    match value {
        _ if is_terse => {}
        None => text.push_str("null "),
        Some(value) => {
            text.push('\'');
            show(value, &mut text);
            text.push_str("' ");
        }
    }
    format!("{text}at '{}' failed to satisfy constraint: {constraint}", location.text(is_terse))
}

impl Location<'_> {
    fn text(&self, has_json_names: bool) -> String {
        let step = match self.step {
            Step::Member(name) if has_json_names => name.to_owned(),
            Step::Member(name) => java_name(name),
            Step::Element(number) => format!("{number}.member"),
            Step::Entry(key) => format!("{}.member", excerpt(key)),
        };
        match self.parent {
            Some(parent) => format!("{}.{step}", parent.text(has_json_names)),
            None => step,
        }
    }
}

/// The name of a member with a small first letter.
fn java_name(name: &str) -> String {
    name[..1].to_ascii_lowercase() + &name[1..]
}

/// Describes a value in the way of Java's `toString`.
fn show(value: &dyn Part, out: &mut String) {
    let (written, closing) = match value.view() {
        View::Text(text) => (out.write_str(&excerpt(text)), ""),
        View::Number(number) => (write!(out, "{number}"), ""),
        View::Flag(flag) => (write!(out, "{flag}"), ""),
        View::Attributes => (out.write_str("{...}"), ""),
        View::List(_) => (out.write_char('['), "]"),
        View::Map(_) => (out.write_char('{'), "}"),
        View::Structure(class) => (write!(out, "{class}("), ")"),
    };
    written.expect("a string takes any text");
    let (mut separator, mut is_cut) = ("", false);
    value.visit_children(&mut |child| {
        is_cut |= out.len() > SHOWN_BYTES_MAX;
        if is_cut {
            return;
        }
        out.push_str(std::mem::replace(&mut separator, ", "));
        match child.step {
            Step::Member(name) => out.push_str(&(java_name(name) + "=")),
            Step::Entry(key) => out.push_str(&(excerpt(key) + "=")),
            Step::Element(_) => {}
        }
        match child.value {
            Some(value) => show(value, out),
            None => out.push_str("null"),
        }
    });
    if is_cut {
        out.push_str("...");
    }
    out.push_str(closing);
}
