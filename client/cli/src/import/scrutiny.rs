//! Looks for signs that a record would not be stored as its file means it. [`Warnings::judge`] decides what follows.

use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use super::arguments::ImportArguments;
use super::malformed::Malformed;
use super::source::is_damaged;
use super::syntax::Syntax;
use super::warnings::{Doubt, Warning, Warnings};

/// Number of keys that must have had digits until a word among them counts as a total or a note.
const NUMBERS_MIN: u64 = 2;
/// The exponents of times, phone numbers, article numbers and other ids that spreadsheets round.
const ID_EXPONENTS: RangeInclusive<usize> = 9..=21;

/// The checks of one file. The default refuses every doubtful record, and takes backslashes as ordinary characters.
#[derive(Debug, Default)]
pub(super) struct Scrutiny {
    pub(super) allowed: Vec<Doubt>,
    /// The names of the columns, if they have any.
    pub(super) names: Vec<Vec<u8>>,
    /// The number of columns; `None` until the first record shows it.
    pub(super) columns: Option<usize>,
    is_decoded: bool,
    /// Whether the user has not said what backslashes mean.
    doubts_backslashes: bool,
    /// Whether semicolons are the delimiters, as in the countries where points separate thousands.
    has_semicolons: bool,
    /// Number of the keys so far, of the numbers among them, and of those with any digit.
    keys: u64,
    numbers: u64,
    with_digits: u64,
}

impl Scrutiny {
    /// `is_decoded` says whether the text was converted from another encoding.
    pub(super) fn new(arguments: &ImportArguments, is_decoded: bool) -> Self {
        let (allowed, doubts_backslashes) = (arguments.allow.clone(), arguments.escapes.is_none());
        Self { allowed, is_decoded, doubts_backslashes, ..Self::default() }
    }

    /// Checks that the conversion of a record to UTF-8 has lost nothing.
    pub(super) fn check_encoding(
        &self,
        line: u64,
        record: &[u8],
        warnings: &mut Warnings,
    ) -> Result<(), Malformed> {
        match self.is_decoded && is_damaged(record) {
            true => warnings.judge(Warning::Replaced, &self.allowed, line, record),
            false => Ok(()),
        }
    }

    /// Checks a record of CSV without its line end. `is_stored` says whether the content of a column becomes a key or an attribute.
    pub(super) fn check_record(
        &mut self,
        line: u64,
        record: &[u8],
        syntax: Syntax,
        is_stored: impl Fn(usize) -> bool,
        warnings: &mut Warnings,
    ) -> Result<(), Malformed> {
        let mut judge = |warning| warnings.judge(warning, &self.allowed, line, record);
        if memchr::memchr(0, record).is_some() {
            judge(Warning::NoText)?;
        }
        if record.starts_with(b"--")
            && record.iter().all(|it| b"-+ ".contains(it) || *it == syntax.delimiter)
        {
            judge(Warning::Ruler)?;
        }
        self.has_semicolons = syntax.delimiter == b';';
        let columns = syntax.count_fields(record);
        let usual = *self.columns.get_or_insert(columns);
        if usual > 1 && syntax.columns_of_lines(record) == Some(usual) {
            return Err(Malformed::MixedLineEnds);
        }
        if self.doubts_backslashes && !syntax.has_escapes && memchr::memchr(b'\\', record).is_some()
        {
            let escaped = syntax.with_escapes(true);
            let mut fields = syntax.written_fields(record).enumerate();
            let differs = columns != usual
                || fields.any(|(at, it)| is_stored(at) && syntax.seems_escaped(it));
            if differs && escaped.count_fields(record) == usual && escaped.is_well_formed(record) {
                return Err(Malformed::MaybeEscaped);
            }
        }
        if columns != usual {
            judge(Warning::Columns)?;
        }
        if self.has_names(record, syntax) {
            warnings.judge(Warning::Names, &self.allowed, line, record)?;
        }
        Ok(())
    }

    /// Whether a record begins with the name of a column and has most of the names, in any order, as the header of a joined file has.
    fn has_names(&self, record: &[u8], syntax: Syntax) -> bool {
        let is =
            |field: &[u8], name: &[u8]| field.trim_ascii().eq_ignore_ascii_case(name.trim_ascii());
        let first = syntax.fields(record).next().unwrap_or_default();
        let names = self.names.iter().filter(|name| !name.is_empty());
        let found = names.clone().filter(|name| syntax.fields(record).any(|it| is(&it, name)));
        self.names.iter().any(|name| is(&first, name)) && found.count() * 2 > names.count()
    }

    /// Checks the partition key and the sort key of a row of CSV. Those that are no texts are read as numbers or as base64.
    pub(super) fn check_keys(
        &mut self,
        line: u64,
        keys: [&[u8]; 2],
        are_texts: [bool; 2],
        warnings: &mut Warnings,
    ) -> Result<(), Malformed> {
        for (key, is_text) in keys.into_iter().zip(are_texts) {
            let text = String::from_utf8_lossy(key);
            let matters = |warning: &Warning| match warning {
                Warning::Spreadsheet => true,
                Warning::Thousands => is_text || self.has_semicolons,
                _ => is_text,
            };
            for warning in key_warnings(&text).filter(matters) {
                warnings.judge(warning, &self.allowed, line, key)?;
            }
        }
        let [key, _] = keys;
        let (is_number, has_digit) =
            (key.iter().all(u8::is_ascii_digit), key.iter().any(u8::is_ascii_digit));
        let is_note = match key {
            [] | [_] | [_, _] => false,
            _ if self.numbers == self.keys => !has_digit || key.contains(&b' '),
            [first, second, ..] => {
                let is_word = first.is_ascii_uppercase() && second.is_ascii_lowercase();
                self.with_digits == self.keys && !has_digit && is_word
            }
        };
        if is_note && self.keys >= NUMBERS_MIN || self.keys > 0 && is_footer(key) {
            warnings.judge(Warning::NoNumber, &self.allowed, line, key)?;
        }
        self.keys += 1;
        self.numbers += u64::from(is_number);
        self.with_digits += u64::from(has_digit);
        Ok(())
    }
}

/// Why a number that is no key may mean another one. `may_group` says whether a point may separate thousands in its column.
pub(super) fn number_warning(field: &[u8], may_group: bool) -> Option<Warning> {
    let text = std::str::from_utf8(field).ok()?.trim().trim_start_matches(['-', '+']);
    if may_group && has_thousands(text) {
        return Some(Warning::Thousands);
    }
    let (mantissa, exponent) = text.split_once('+')?;
    let exponent = exponent.parse::<usize>().ok().filter(|it| ID_EXPONENTS.contains(it))?;
    let decimals = mantissa.strip_suffix(['E', 'e'])?.split_once('.').map_or(0, |it| it.1.len());
    // Spreadsheets write a capital E. With a small one, only the six digits of `printf %g` are a sign of rounding.
    let is_rounded = decimals < exponent && (mantissa.ends_with('E') || decimals == 5);
    is_rounded.then_some(Warning::Spreadsheet)
}

/// Whether a number has a point that cannot separate thousands, such as 0.125 or 1.5.
pub(super) fn has_decimal_point(field: &[u8]) -> bool {
    let text = String::from_utf8_lossy(field);
    let text = text.trim().trim_start_matches(['-', '+']);
    text.contains('.') && text.parse::<f64>().is_ok() && !has_thousands(text)
}

fn key_warnings(key: &str) -> impl Iterator<Item = Warning> {
    let trimmed = key.trim();
    // Persian and emoji need the joiners U+200C and U+200D.
    let is_invisible = |character: char| {
        character.is_control()
            || matches!(
                character,
                '\u{a0}' | '\u{ad}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202f}'
                    | '\u{2060}'..='\u{2064}' | '\u{feff}'
            )
    };
    [
        (Warning::Spaces, trimmed.len() != key.len()),
        (Warning::KeyEncoding, key.contains(char::REPLACEMENT_CHARACTER)),
        (Warning::Quotes, is_in_quotes(trimmed)),
        (Warning::Invisible, trimmed.chars().any(is_invisible)),
        (Warning::Accents, key.contains(|character| matches!(character, '\u{300}'..='\u{36f}'))),
        (Warning::Spreadsheet, is_changed_by_spreadsheet(trimmed)),
        (Warning::Fraction, trimmed.strip_suffix(".0").is_some_and(is_digits)),
        (Warning::Thousands, has_thousands(trimmed) && trimmed.parse::<Ipv4Addr>().is_err()),
    ]
    .into_iter()
    .filter_map(|(warning, is_so)| is_so.then_some(warning))
}

/// Whether a text has quotes around it. Excel keeps leading zeros by means of ="0012".
fn is_in_quotes(text: &str) -> bool {
    let mut characters = text.strip_prefix('=').unwrap_or(text).chars();
    let (Some(first), Some(last)) = (characters.next(), characters.next_back()) else {
        return false;
    };
    matches!(
        (first, last),
        ('"', '"')
            | ('\'', '\'')
            | ('`', '`')
            | ('“' | '„', '”' | '“')
            | ('‘' | '‚', '’' | '‘')
            | ('«', '»')
    )
}

/// Whether a key is what reports and `psql` write below their rows.
fn is_footer(key: &[u8]) -> bool {
    let text = String::from_utf8_lossy(key).to_lowercase();
    let count = text.strip_prefix('(').and_then(|it| it.split_once(' '));
    matches!(text.trim_end_matches(':'), "total" | "totals" | "subtotal" | "grand total")
        || count.is_some_and(|(count, rest)| is_digits(count) && matches!(rest, "row)" | "rows)"))
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether a text is an error value, a name that has become a date, as MARCH1 becomes 1-Mar, or a long number whose last digits a
/// spreadsheet left out, such as 1.23457E+12.
fn is_changed_by_spreadsheet(text: &str) -> bool {
    if let Some((_, month)) =
        text.split_once('-').filter(|(day, _)| day.len() <= 2 && is_digits(day))
    {
        return "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec".split(' ').any(|it| it == month);
    }
    if text.starts_with('#') {
        let errors = ["#N/A", "#REF!", "#NAME?", "#VALUE!", "#DIV/0!", "#NULL!", "#NUM!"];
        return errors.contains(&text) || text.len() > 1 && text.bytes().all(|byte| byte == b'#');
    }
    text.split_once("E+").or_else(|| text.split_once("e+")).is_some_and(|(mantissa, exponent)| {
        let (whole, fraction) = mantissa.split_once(['.', ',']).unwrap_or((mantissa, "0"));
        is_digits(whole) && is_digits(fraction) && is_digits(exponent)
    })
}

/// Whether a text is a number such as 1,234 or 1.234.567. With one point it may be a fraction, too.
fn has_thousands(text: &str) -> bool {
    let separator = text.chars().find(|character| !character.is_ascii_digit());
    let Some(separator @ (',' | '.' | '\'' | '’')) = separator else { return false };
    let (first, rest) = text.split_once(separator).unwrap_or((text, ""));
    let is_first = (1..=3).contains(&first.len()) && !first.starts_with('0');
    is_first && rest.split(separator).all(|group| group.len() == 3 && is_digits(group))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_damage_in_a_key_is_found() {
        for (expected, keys) in [
            (Warning::Spaces, &[" 1002", "1003 "][..]),
            (Warning::Invisible, &["a\u{200b}b", "a\u{1}"]),
            (Warning::Accents, &["Zoe\u{308}"]),
            (Warning::KeyEncoding, &["Zo\u{fffd}"]),
            (Warning::Spreadsheet, &["1.23E+12", "1,23E+12", "#N/A", "####", "1-Mar", "02-Sep"]),
            (Warning::Fraction, &["7.0"]),
            (Warning::Thousands, &["1,001", "1.234.567", "12'000", "999’000"]),
            (
                Warning::Quotes,
                &["=\"0012\"", "\"a\"", "'1001'", "`a`", "“1001”", "„a“", "‘a’", "«a»"],
            ),
        ] {
            for key in keys {
                assert_eq!(Vec::from_iter(key_warnings(key)), [expected], "{key}");
            }
        }
    }

    #[test]
    fn ordinary_keys_get_no_warning() {
        for key in [
            "0.125",
            "1.25",
            "1,00",
            "1234.567",
            "1,001.5",
            "127.0.0.1",
            "2024.001",
            ".123",
            "1E10",
            "1E00",
            "Zoë",
            "a b",
            "1.5",
            "v1.0",
            "1-Mar-2026",
            "7-Mart",
            "#1",
            "C++",
            "Зоя",
            "x@y.z",
            "+49",
            "'s-Hertogenbosch",
            "6\"",
            "\"",
            "=",
            "192.168.100.200",
            "می\u{200c}روم",
        ] {
            assert_eq!(key_warnings(key).next(), None, "{key}");
        }
    }
}
