//! What a restore or an import does with a table that has data. Neither way is the default, because each loses something.

use clap::Args;
use quoit_admin::names_text;
use quoit_client::Client;
use quoit_ring::Table;

use crate::consent::Consent;
use crate::failure::CommandError;
use crate::tables::losses::of_replacement;

/// The user's choice between replacing and merging.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct Choice {
    /// Replace existing tables: fill new ones, and then exchange all at once. A failure changes nothing. Also called --exact.
    #[arg(long, alias = "exact", conflicts_with = "merge")]
    replace: bool,
    /// Write into existing tables, key by key. Their other keys stay. After a failure, the same command continues.
    #[arg(long)]
    merge: bool,
    #[command(flatten)]
    consent: Consent,
}

impl Choice {
    pub(super) fn merging() -> Self {
        Self { merge: true, ..Self::default() }
    }

    /// Whether new tables take the place of those that exist.
    pub fn replaces(self) -> bool {
        self.replace
    }

    /// Whether the keys are written directly into the tables that users see.
    pub fn merges(self) -> bool {
        self.merge
    }

    /// Whether the user has agreed to losses in advance.
    pub fn consent(self) -> Consent {
        self.consent
    }

    /// Fails unless the user has chosen what happens to these tables, which have data, and agrees to the loss.
    pub(super) fn confirm(self, client: &Client, with_data: &[&Table]) -> Result<(), CommandError> {
        let names = Vec::from_iter(with_data.iter().map(|table| table.full_name()));
        let (tables, have, word) = match names[..] {
            [] => return Ok(()),
            [name] => (format!("the table {name}"), "has", name),
            _ => (format!("the tables {}", names_text(&names)), "have", "restore"),
        };
        let loss = if self.replace {
            let losses = Vec::from_iter(with_data.iter().map(|table| of_replacement(table)));
            format!("the copy replaces what is there: {}", losses.join("; "))
        } else if self.merge {
            format!("newer values in {tables} will be overwritten")
        } else {
            return Err(CommandError::BadInput(format!(
                "nothing was changed, because {tables} {have} data: --replace exchanges whole tables at once, and --merge \
                 overwrites single keys and keeps the others; or restore under another name"
            )));
        };
        self.consent.require(client, &loss, word)
    }
}
