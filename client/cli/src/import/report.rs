//! Prints the results of an import.

use quoit_admin::{bytes_text, count_of, count_text};
use serde_json::{Value, json};

use super::arguments::{ImportArguments, OnError};
use super::reader::FileEnd;
use super::writer::Tally;
use crate::arguments::ConnectionOptions;
use crate::command;
use crate::failure::CommandError;
use crate::output::{Output, note};
use crate::progress::rate;
use crate::restoration::Destinations;

/// The results of an import.
pub(super) struct Report {
    pub(super) tally: Tally,
    pub(super) seconds: f64,
    /// The parts of the file that are not stored, such as "the byte order mark".
    pub(super) left_out: Vec<String>,
    /// Whether the table has a schema, so that the records have become items with attributes.
    pub(super) has_items: bool,
    /// Whether the table gets its name only when it is whole.
    pub(super) is_staged: bool,
    pub(super) result: Result<FileEnd, CommandError>,
}

impl Report {
    pub(super) fn show(
        self,
        arguments: &ImportArguments,
        options: &ConnectionOptions,
        output: Output,
    ) -> Result<(), CommandError> {
        if output.is_json() {
            output.json(&self.json())?;
        } else {
            for (line, why) in &self.tally.examples {
                // Skipped lines were reported when they were read.
                if arguments.on_error == OnError::Stop && self.tally.stopped_at != Some(*line) {
                    note(&format!("line {line}: {why}"));
                }
            }
            let hidden = self.tally.malformed - self.tally.examples.len() as u64;
            if hidden > 0 {
                note(&format!("and {} malformed lines more", count_text(hidden)));
            }
            note(&self.summary());
        }
        let end = self.result.map_err(|error| {
            let error = if self.is_staged {
                Destinations::failure(error)
            } else {
                error.advised("you can repeat the import: lines that are stored already do no harm")
            };
            error.prefixed(&arguments.file.display().to_string())
        })?;
        if !output.is_json() {
            let sentences = end.warnings.sentences();
            let unreported = sentences.iter().filter(|sentence| !end.reported.contains(sentence));
            unreported.for_each(|sentence| note(sentence));
            let table = command::option("--table", &arguments.table);
            let export = format!("{} export {table}", options.program());
            if !self.has_items {
                note(&order_text(&end, &self.tally, self.left_out, &export));
            }
        }
        Ok(())
    }

    fn summary(&self) -> String {
        let Tally { lines, written, malformed, expired, bytes, .. } = &self.tally;
        let blank_lines = self.result.as_ref().map_or(0, |end| end.blank_lines);
        let more = [(blank_lines, "blank"), (*expired, "expired")];
        let more = more.iter().filter(|(count, _)| *count > 0);
        let more = more.map(|(count, what)| format!(", {} {what}", count_text(*count)));
        format!(
            "{} read, {} written, {} malformed{}; {} in {:.1} s, {} rows/s",
            count_of(*lines, if self.has_items { "item" } else { "line" }),
            count_text(*written),
            count_text(*malformed),
            more.collect::<String>(),
            bytes_text(*bytes),
            self.seconds,
            count_text(rate(*written, self.seconds)),
        )
    }

    fn json(&self) -> Value {
        let Tally { lines, written, malformed, expired, bytes, examples, .. } = &self.tally;
        let examples = examples.iter().map(|(line, why)| json!({ "line": line, "why": why }));
        let end = self.result.as_ref().ok();
        json!({
            "complete": self.result.is_ok(),
            "lines": lines,
            "written": written,
            "malformed": malformed,
            "malformed_lines": examples.collect::<Vec<_>>(),
            "blank_lines": end.map(|end| end.blank_lines),
            "expired": expired,
            "inexact_expiry": false,
            "warnings": end.map(|end| end.warnings.json()),
            "bytes": bytes,
            "seconds": self.seconds,
            "rows_per_second": rate(*written, self.seconds),
            "restoring_order": end.and_then(|end| end.restoring).map(|order| order.name()),
            "last_line_is_open": end.map(|end| end.last_line_is_open),
        })
    }
}

/// Says with which options the command `export` returns the file, and what of the file it does not return.
fn order_text(end: &FileEnd, tally: &Tally, left_out: Vec<String>, export: &str) -> String {
    if tally.lines == 0 {
        return "the file has no lines to store".to_owned();
    }
    if end.is_export {
        return "the lines were written by an export: their keys, values, siblings and times of expiry \
                were restored"
            .to_owned();
    }
    let Some(order) = end.restoring else {
        return "the keys do not ascend, or keys repeat: an export returns the last line of each key, \
                sorted by key"
            .to_owned();
    };
    let mut lost = left_out;
    if end.blank_lines > 0 {
        lost.push("the blank lines".to_owned());
    }
    if tally.malformed > 0 {
        lost.push("the malformed lines".to_owned());
    }
    let mut flags = String::new();
    if order != crate::order::Order::default() {
        flags.push_str(&format!(" --order {}", order.name()));
    }
    if end.last_line_is_open {
        flags.push_str(" --no-final-newline");
    }
    let what = if lost.is_empty() {
        "the same file back".to_owned()
    } else {
        format!("the file back without {}", lost.join(" and "))
    };
    format!("to get {what}, if the table has no other items: `{export}{flags}`")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::order::Order;

    #[test]
    fn the_report_names_the_export_that_returns_the_file() {
        let tally = Tally { lines: 1, ..Tally::default() };
        let order_text = |end: &FileEnd, tally: &Tally, left_out| {
            order_text(end, tally, left_out, "quoit export --table carts")
        };
        let mut end = FileEnd { restoring: Some(Order::Length), ..FileEnd::default() };
        assert!(order_text(&end, &tally, Vec::new()).ends_with(": `quoit export --table carts`"));
        end.last_line_is_open = true;
        end.restoring = Some(Order::Key);
        let text = order_text(&end, &tally, vec!["the header".to_owned()]);
        assert!(text.contains("without the header"), "{text}");
        assert!(text.ends_with("--table carts --order key --no-final-newline`"), "{text}");
        end.restoring = None;
        assert!(order_text(&end, &tally, Vec::new()).contains("keys repeat"));
    }
}
