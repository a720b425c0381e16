//! Formats counts, sizes, durations and lists of names for messages, and makes texts safe for terminals.

use std::borrow::Cow;

use quoit_ring::NodeId;
pub use quoit_ring::bytes_text;

/// Formats a count with commas between thousands: `34,924`.
pub fn count_text(count: u64) -> String {
    let digits = count.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a count with its noun: `1 key`, `34,924 keys`.
pub fn count_of(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", count_text(count), if count == 1 { "" } else { "s" })
}

/// Formats a duration in its two largest units: `3d4h`, `5m12s`, `0s`.
pub fn uptime_text(milliseconds: u64) -> String {
    let seconds = milliseconds / 1_000;
    let (days, hours, minutes) = (seconds / 86_400, seconds / 3_600 % 24, seconds / 60 % 60);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}s"),
        (0, 0, _) => format!("{minutes}m{}s", seconds % 60),
        (0, _, _) => format!("{hours}h{minutes}m"),
        _ => format!("{days}d{hours}h"),
    }
}

/// Joins the names of nodes for a sentence: `n1`, `n1 and n3`, `n1, n2 and n3`.
pub fn list_text(nodes: &[NodeId]) -> String {
    names_text(&nodes.iter().map(NodeId::to_string).collect::<Vec<_>>())
}

/// Joins names for a sentence, as [`list_text`] does for nodes.
pub fn names_text<T: AsRef<str>>(names: &[T]) -> String {
    let names: Vec<&str> = names.iter().map(AsRef::as_ref).collect();
    match &names[..] {
        [] => "nobody".to_owned(),
        [one] => (*one).to_owned(),
        [most @ .., last] => format!("{} and {last}", most.join(", ")),
    }
}

/// Replaces the characters that would control a terminal, or reorder the text on it, by escapes such as `\u001b`.
pub fn safe_text(text: &str) -> Cow<'_, str> {
    if !text.contains(controls_terminals) {
        return text.into();
    }
    let mut safe = String::with_capacity(text.len());
    for character in text.chars() {
        match controls_terminals(character) {
            true => safe.push_str(&format!("\\u{:04x}", u32::from(character))),
            false => safe.push(character),
        }
    }
    safe.into()
}

/// Like [`safe_text`], for one line of JSON. Such characters occur only in its strings, where the escapes mean the same.
pub fn safe_json(line: String) -> String {
    match safe_text(&line) {
        Cow::Borrowed(_) => line,
        Cow::Owned(safe) => safe,
    }
}

fn controls_terminals(character: char) -> bool {
    character.is_control() || matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_item_is_counted_in_the_singular() {
        let texts = [0, 1, 2, 34_924].map(|count| count_of(count, "key"));
        assert_eq!(texts, ["0 keys", "1 key", "2 keys", "34,924 keys"]);
    }

    #[test]
    fn counts_sizes_and_durations_are_short() {
        for (count, text) in [(0, "0"), (999, "999"), (1_000, "1,000"), (1_234_567, "1,234,567")] {
            assert_eq!(count_text(count), text);
        }
        for (bytes, text) in [
            (0, "0 B"),
            (1_023, "1023 B"),
            (1_536, "1.5 KiB"),
            ((1 << 20) - 1, "1.0 MiB"),
            (5 << 30, "5.0 GiB"),
            (u64::MAX, "16384.0 PiB"),
        ] {
            assert_eq!(bytes_text(bytes), text);
        }
        for (milliseconds, text) in
            [(900, "0s"), (65_000, "1m5s"), (7_260_000, "2h1m"), (90_000_000, "1d1h")]
        {
            assert_eq!(uptime_text(milliseconds), text);
        }
        assert_eq!(list_text(&[NodeId(1), NodeId(2), NodeId(3)]), "n1, n2 and n3");
    }
}
