//! Names of datacenters that differ only in their spelling.
//!
//! Each name is a datacenter with replicas of its own, so a typing error would copy all data to one node. Nobody gives two
//! real datacenters names such as `east` and `East.`, so the second one is refused.

/// Distance between a full-width character and its ASCII form in Unicode.
const FULL_WIDTH_OFFSET: u32 = 0xfee0;
/// Cyrillic and Greek small letters, each with the Latin letter that looks the same.
const TWINS: [(char, char); 10] = [
    ('\u{430}', 'a'),
    ('\u{441}', 'c'),
    ('\u{435}', 'e'),
    ('\u{456}', 'i'),
    ('\u{43e}', 'o'),
    ('\u{440}', 'p'),
    ('\u{455}', 's'),
    ('\u{445}', 'x'),
    ('\u{443}', 'y'),
    ('\u{3bf}', 'o'),
];

/// Two names of datacenters that probably mean the same one. Correct one of them.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the datacenters \"{new}\" and \"{known}\" differ only in spelling, but each would get replicas of its own: write \
     the same name for both, or choose a name that differs in more than capitals and punctuation"
)]
pub struct Misspelling {
    /// The name that is to be added.
    pub new: String,
    /// The name that is in use.
    pub known: String,
}

/// Checks the name of a datacenter against the names that are in use.
///
/// # Errors
/// If `new` is not among `known`, and differs from one of them only in capitals, punctuation, the width of its characters,
/// or letters of other alphabets that look the same.
pub fn check_spelling<'a>(
    new: &str,
    known: impl IntoIterator<Item = &'a str>,
) -> Result<(), Misspelling> {
    let known: Vec<&str> = known.into_iter().collect();
    let plain = plain_form(new);
    if known.contains(&new) || plain.is_empty() {
        return Ok(());
    }
    match known.into_iter().find(|known| plain_form(known) == plain) {
        Some(known) => Err(Misspelling { new: new.to_owned(), known: known.to_owned() }),
        None => Ok(()),
    }
}

/// The letters and digits of a name, in the form that all its spellings share.
fn plain_form(name: &str) -> String {
    let narrow = |c: char| match c {
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(u32::from(c) - FULL_WIDTH_OFFSET).unwrap_or(c),
        _ => c,
    };
    let latin = |c: char| TWINS.iter().find(|(twin, _)| *twin == c).map_or(c, |(_, latin)| *latin);
    let small = name.chars().map(narrow).flat_map(char::to_lowercase);
    small.filter(|c| c.is_alphanumeric()).map(latin).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_must_differ_in_more_than_its_spelling() {
        for new in ["East-1", "east-1.", "east_1", "east1", "ｅａｓｔ-１", "\u{435}ast-1"] {
            let error = check_spelling(new, ["west", "east-1"]).expect_err(new);
            assert_eq!((error.new.as_str(), error.known.as_str()), (new, "east-1"));
        }
        for new in ["east-1", "east-2", "east", "東京", "-"] {
            assert_eq!(check_spelling(new, ["west", "east-1", "大阪", "+"]), Ok(()));
        }
        assert_eq!(check_spelling("East", ["east", "East"]), Ok(()), "both are in use already");
    }
}
