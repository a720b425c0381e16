//! Names the characters that word processors and web pages put into copied settings. They look right, so a parser's own
//! message does not help.

/// Says which such character the line at byte `offset` of a text has, and what to write instead; `None` if it has none.
pub fn odd_character_hint(text: &str, offset: usize) -> Option<String> {
    let start = text.get(..offset)?.rfind('\n').map_or(0, |end| end + 1);
    let line = text[start..].lines().next()?;
    let before_comment = line.split('#').next()?;
    before_comment.chars().find_map(|character| {
        let (name, remedy) = match character {
            '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' | '\u{ad}' => {
                ("an invisible character", "delete it")
            }
            _ if character.is_whitespace() && !character.is_ascii() => {
                ("a no-break or other special space", "write an ordinary space")
            }
            '\u{2018}'..='\u{201f}' | '«' | '»' => {
                ("a typographic quote", "write a straight one")
            }
            '\u{2010}'..='\u{2015}' | '\u{2212}' => ("a typographic dash", "write a hyphen"),
            '\u{ff01}'..='\u{ff5e}' => ("a full-width character", "write the ordinary one"),
            _ => return None,
        };
        Some(format!("the line has {name} (U+{:04X}): {remedy}", u32::from(character)))
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_the_line_of_the_mistake_counts_and_not_its_comment() {
        let text = "a = “x”\nb\u{a0}= 1\nc = x # “note”\n";
        let hint = |at: char| odd_character_hint(text, text.find(at).expect("it is there"));
        assert!(hint('a').is_some_and(|hint| hint.contains("quote (U+201C)")));
        assert!(hint('1').is_some_and(|hint| hint.contains("space (U+00A0)")));
        assert_eq!(hint('c'), None);
    }

    proptest! {
        #[test]
        fn any_text_and_offset_are_accepted(text: String, offset in 0..200_usize) {
            prop_assert!(odd_character_hint(&text, offset).is_none() || !text.is_ascii());
        }
    }
}
