//! Shows the reports of a mirror. Results and JSON go to standard output, and the rest to standard error.

use std::cell::RefCell;
use std::io::{self, Write};

use quoit_admin::{count_of, count_text, safe_json, safe_text, uptime_text};
use quoit_cli::{CommandError, Lines, note, say};
use quoit_items::Item;
use serde_json::json;

use crate::{Difference, Observer, Phase, Progress};

pub(crate) struct Terminal {
    is_json: bool,
    /// The line of progress. Dropping it clears it from the terminal, so that something else can be printed.
    line: RefCell<Option<Lines>>,
}

impl Terminal {
    pub(crate) fn new(is_json: bool) -> Self {
        Self { is_json, line: RefCell::new(None) }
    }
}

impl Observer for Terminal {
    fn note(&self, text: &str) {
        self.line.take();
        note(&safe_text(text));
    }

    fn progress(&self, progress: &Progress) {
        if self.is_json {
            // A mirror goes on if nobody reads its progress.
            say(&safe_json(json!(progress).to_string()));
        } else if matches!(progress.phase, Phase::CaughtUp | Phase::Verified) {
            if let Some(time_s) = progress.consumers_begin_s {
                self.note(&format!(
                    "consumers of the target's stream begin at the time {time_s}: records with an earlier ApproximateCreationDateTime are the mirror's"
                ));
            }
            self.note(&progress_text(progress));
        } else {
            let mut line = self.line.borrow_mut();
            line.get_or_insert_with(Lines::delayed).set(&safe_text(&progress_text(progress)));
        }
    }

    fn difference(&self, difference: Difference, key: &Item) -> Result<(), CommandError> {
        self.line.take();
        let word = match difference {
            Difference::Missing => "missing",
            Difference::Extra => "extra",
            Difference::Different => "different",
        };
        let line = if self.is_json {
            json!({ "difference": word, "key": key }).to_string()
        } else {
            format!("{word} {}", key.to_json())
        };
        writeln!(io::stdout(), "{}", safe_json(line)).map_err(|error| match error.kind() {
            // The exit code must not say that the tables are equal.
            io::ErrorKind::BrokenPipe => {
                CommandError::ConditionFalse("the tables differ".to_owned())
            }
            _ => CommandError::NotDone(format!("the output cannot be written: {error}")),
        })
    }
}

fn progress_text(progress: &Progress) -> String {
    let Progress { phase, scanned, removed, changes, differences, .. } = *progress;
    let items = match progress.items_estimate.filter(|estimate| *estimate > scanned) {
        Some(estimate) => {
            format!("{} of about {}", count_text(scanned), count_of(estimate, "item"))
        }
        None => count_of(scanned, "item"),
    };
    let lag = progress.lag_s.map_or("unknown".to_owned(), |s| uptime_text(s.saturating_mul(1_000)));
    let changes = count_of(changes, "change");
    let differences = count_of(differences, "difference");
    let text = match phase {
        Phase::Preparing => "preparing".to_owned(),
        Phase::Copying => format!("copying: {items}"),
        Phase::Sweeping => format!("deleting what the source lacks: {}", count_of(removed, "item")),
        Phase::Following => format!("following: {changes} applied, lag {lag}"),
        Phase::CaughtUp => {
            return format!("caught up: {} copied, {changes} applied", count_of(scanned, "item"));
        }
        Phase::Verifying => format!("comparing: {items}, {differences}"),
        Phase::Verified => return format!("compared {}: {differences}", count_of(scanned, "item")),
    };
    match &progress.waiting_for {
        Some(trouble) => format!("{text}; waiting for {trouble}"),
        None => text,
    }
}
