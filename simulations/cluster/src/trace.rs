//! The trace of a run: a hash of everything that the parts of the cluster exchange and, on request, a
//! readable log. Equal hashes mean equal runs (invariant 19), so the log must not influence the
//! hash.

use std::fmt::{self, Write};

/// Length at which the text of a message is cut. With whole values, the log of one run could fill the memory.
const TEXT_BYTES_MAX: usize = 4 << 10;

/// The trace of a run.
pub struct Trace {
    hash: u64,
    lines: Option<String>,
}

impl Trace {
    pub(crate) fn new() -> Self {
        Self { hash: 0xcbf2_9ce4_8422_2325, lines: None }
    }

    /// Keeps a log from now on.
    pub fn keep_lines(&mut self) {
        self.lines.get_or_insert_default();
    }

    /// Adds numbers to the hash.
    pub(crate) fn add(&mut self, numbers: &[u64]) {
        for number in numbers {
            self.hash = (self.hash ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
        }
    }

    /// Adds a frame to the hash, by its request id and its checksum.
    pub(crate) fn add_frame(&mut self, frame: &[u8]) {
        let number = |bytes: &[u8]| bytes.iter().fold(0, |all, byte| all << 8 | u64::from(*byte));
        self.add(&[number(&frame[8..16]), number(&frame[16..20])]);
    }

    /// Adds a line to the log. The text is made only if there is a log.
    pub(crate) fn line(&mut self, at_us: u64, line: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.lines {
            let _ = writeln!(lines, "{:>12.6} {}", at_us as f64 / 1e6, line());
        }
    }

    /// The hash so far.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// Ends the log and returns it; `None` if none was kept.
    pub fn take_lines(&mut self) -> Option<String> {
        self.lines.take()
    }
}

/// The beginning of a text, for a line of the log. The rest is not even made.
pub(crate) fn beginning(text: fmt::Arguments<'_>) -> String {
    struct Limited(String);
    impl Write for Limited {
        fn write_str(&mut self, part: &str) -> fmt::Result {
            self.0.push_str(part);
            if self.0.len() < TEXT_BYTES_MAX { Ok(()) } else { Err(fmt::Error) }
        }
    }
    let mut limited = Limited(String::new());
    let is_cut = limited.write_fmt(text).is_err();
    limited.0 + if is_cut { "..." } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_texts_are_cut() {
        assert_eq!(beginning(format_args!("{:?}", [1, 2])), "[1, 2]");
        let long = beginning(format_args!("{:?}", vec![7; 1 << 20]));
        assert!(long.ends_with("...") && long.len() < TEXT_BYTES_MAX + 10, "{}", long.len());
    }
}
