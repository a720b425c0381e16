//! Generates `node/docs/reference/limits.md` from `limits.template` beside it, in which braces stand for numbers.
//!
//! | braces | number |
//! |---|---|
//! | `{UNIT section.key}` | the default of a setting |
//! | `{UNIT EXPRESSION in FILE...}` | an expression with the constants of these source files |
//!
//! The unit is `count`, `bytes` or `time`, which takes milliseconds or a `Duration`. The constants are read from the source
//! because most of them are private.

use std::fs;
use std::path::Path;

use super::{default, generated_page};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/limits.md");
const TEMPLATE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/reference/limits.template");

#[test]
fn the_manual_has_the_limits_of_the_code() {
    let template = fs::read_to_string(TEMPLATE).unwrap();
    let mut parts = template.split('{');
    let mut page = parts.next().unwrap().to_owned();
    for part in parts {
        let (braces, text) = part.split_once('}').expect("each brace is closed");
        page += &filled(braces);
        page += text;
    }
    generated_page::assert_is_current(PAGE, &page);
}

#[test]
fn constants_are_computed_as_the_compiler_does() {
    let source = "pub const A: u64 = 17 << 20;\nconst B: u64 = Self::A - (512 << 10);\n\
                  const WAIT: Duration = Duration::from_secs(2 * 60);\nconst MAX: Self = Self(1_024);";
    assert_eq!(in_bytes(value_of("B", source)), "16.5 MiB");
    assert_eq!(in_time(value_of("WAIT", source)), "2 minutes");
    assert_eq!(grouped(value_of("MAX * 4 / 2 - 8 - 2 * 3 + 1", source)), "2,035");
}

fn filled(braces: &str) -> String {
    let (unit, what) = braces.split_once(' ').expect(braces);
    let number = if let Some((expression, files)) = what.split_once(" in ") {
        let top = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let read = |file| fs::read_to_string(top.join(file)).expect(braces);
        value_of(expression, &files.split(' ').map(read).collect::<String>())
    } else {
        let (section, key) = what.split_once('.').expect(braces);
        default(section, key).trim_matches('`').parse().expect(braces)
    };
    match unit {
        "count" => grouped(number),
        "bytes" => in_bytes(number),
        "time" => in_time(number),
        _ => panic!("{braces} has no unit"),
    }
}

/// The value of a constant expression of Rust, whose names are defined in `source`.
fn value_of(expression: &str, source: &str) -> u64 {
    // Operators that bind weakly come first.
    for operators in [&[" << "][..], &[" + ", " - "], &[" * ", " / "]] {
        let places = operators.iter().flat_map(|operator| expression.match_indices(*operator));
        let is_outermost =
            |before: &str| before.matches('(').count() == before.matches(')').count();
        let last = places.filter(|(at, _)| is_outermost(&expression[..*at])).max();
        let Some((at, operator)) = last else { continue };
        let left = value_of(&expression[..at], source);
        let right = value_of(&expression[at + operator.len()..], source);
        return match operator.trim() {
            "<<" => left << right,
            "+" => left + right,
            "-" => left - right,
            "*" => left * right,
            _ => left / right,
        };
    }
    match expression.strip_suffix(')').and_then(|call| call.split_once('(')) {
        Some(("" | "Self" | "Duration::from_millis", inner)) => value_of(inner, source),
        Some(("Duration::from_secs", inner)) => 1_000 * value_of(inner, source),
        _ => expression.replace('_', "").parse().unwrap_or_else(|_| {
            value_of(definition(expression.trim_start_matches("Self::"), source), source)
        }),
    }
}

fn definition<'a>(name: &str, source: &'a str) -> &'a str {
    let found = Vec::from_iter(source.split(&format!("const {name}: ")).skip(1));
    assert_eq!(found.len(), 1, "the files in {TEMPLATE} must define {name} once");
    found[0].split(['=', ';']).nth(1).unwrap().trim()
}

fn in_bytes(bytes: u64) -> String {
    for (shift, unit) in [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")] {
        if bytes >> shift > 0 && bytes.is_multiple_of(1 << (shift - 1)) {
            let half = if bytes.is_multiple_of(1 << shift) { "" } else { ".5" };
            return format!("{}{half} {unit}", bytes >> shift);
        }
    }
    format!("{} bytes", grouped(bytes))
}

fn in_time(ms: u64) -> String {
    let units = [(86_400_000, "days"), (3_600_000, "hours"), (60_000, "minutes"), (1_000, "s")];
    let fitting = units.into_iter().find(|(size, _)| ms > *size && ms.is_multiple_of(*size));
    let (size, unit) = fitting.unwrap_or((1, "ms"));
    format!("{} {unit}", grouped(ms / size))
}

/// A number with commas between the thousands.
fn grouped(number: u64) -> String {
    match number / 1_000 {
        0 => number.to_string(),
        thousands => format!("{},{:03}", grouped(thousands), number % 1_000),
    }
}
