//! The results of a restore, as text and as JSON.

use std::collections::BTreeMap;

use quoit_cli::{
    COUNTERS_GO_BACK, CommandError, Definitions, INEXACT_EXPIRY, Output, bytes_text, count_of,
    count_text, note, rate,
};
use quoit_ring::access::Access;
use quoit_ring::{ConflictPolicy, Table, TableId};
use serde_json::json;

use super::folders::Folders;
use super::merge::MergeCounts;
use super::write::{Refusals, Tally};

/// The results, which are collected during the restore and shown at its end.
pub(super) struct Report {
    snapshot: String,
    nodes: Vec<String>,
    files: u64,
    file_bytes: u64,
    pub(super) tables: Vec<Table>,
    into: Option<String>,
    pub(super) tallies: BTreeMap<TableId, Tally>,
    pub(super) counts: MergeCounts,
    pub(super) refusals: Refusals,
    pub(super) deleted: u64,
    pub(super) seconds: f64,
    /// Whether the snapshot's cluster record has access rules, which a restore leaves out without `--access`.
    has_access_rules: bool,
    pub(super) has_restored_access: bool,
    /// Whether a table was created.
    pub(super) created: bool,
    /// Whether this is a dry run, which writes nothing.
    pub(super) is_dry: bool,
    /// Whether the expiry of a value is not exact (see [`INEXACT_EXPIRY`]).
    pub(super) has_inexact_expiry: bool,
}

impl Report {
    pub(super) fn new(folders: &Folders, tables: Vec<Table>, into: Option<&str>) -> Self {
        let (files, file_bytes) = folders.size();
        Self {
            snapshot: folders.name(),
            nodes: folders.nodes().iter().map(ToString::to_string).collect(),
            files,
            file_bytes,
            tables,
            into: into.map(str::to_owned),
            tallies: BTreeMap::new(),
            counts: MergeCounts::default(),
            refusals: Refusals::default(),
            deleted: 0,
            seconds: 0.0,
            has_access_rules: folders.record.access() != Access::NONE,
            has_restored_access: false,
            created: false,
            is_dry: false,
            has_inexact_expiry: false,
        }
    }

    fn tally(&self, table: &Table) -> Tally {
        self.tallies.get(&table.id).copied().unwrap_or_default()
    }

    fn target<'a>(&'a self, table: &'a Table) -> &'a str {
        self.into.as_deref().unwrap_or(&table.name)
    }

    /// Whether a `register` table is restored, whose counters may go back.
    fn has_registers(&self) -> bool {
        self.tables
            .iter()
            .any(|table| table.options.policy == ConflictPolicy::Register && !table.names_data())
    }

    /// Prints the results. Returns the error of the restore, or an error if values were lost.
    pub(super) fn show(
        &self,
        result: Result<(), CommandError>,
        output: Output,
    ) -> Result<(), CommandError> {
        if output.is_json() {
            output.json(&self.json(result.is_ok() && self.refusals.count == 0))?;
        } else {
            output.text(&self.text())?;
            if self.has_inexact_expiry {
                note(INEXACT_EXPIRY);
            }
        }
        if self.has_access_rules && !self.has_restored_access {
            note(
                "the roles, tokens and revocations of the snapshot's cluster are not restored: --access adds them",
            );
        }
        if self.has_registers() {
            note(COUNTERS_GO_BACK);
        }
        result.map_err(|error| {
            error.advised(
                "run the same command again to continue: it skips what is restored already",
            )
        })?;
        if let Some(first) = &self.refusals.first {
            return Err(CommandError::BadInput(format!(
                "{} could not be restored into a table with a feed or indexes, such as the {first}; all others are restored; \
                 drop the index or turn the feed off, and run the same command again, which creates them after the data",
                count_of(self.refusals.count, "key")
            )));
        }
        if self.counts.lost > 0 {
            return Err(CommandError::NotDone(format!(
                "{} had a value that is damaged in every folder: it is not restored",
                count_of(self.counts.lost, "key")
            )));
        }
        Ok(())
    }

    fn text(&self) -> String {
        let MergeCounts { gone, damaged, .. } = self.counts;
        let mut text = format!(
            "snapshot {} of {}: {}, {}, verified\n",
            self.snapshot,
            self.nodes.join(", "),
            count_of(self.files, "file"),
            bytes_text(self.file_bytes)
        );
        for table in &self.tables {
            let Tally { keys, values, bytes, same } = self.tally(table);
            let values = match values == keys {
                true => String::new(),
                false => format!(" with {}", count_of(values, "value")),
            };
            let target = self.target(table);
            text.push_str(&match self.is_dry {
                true => format!(
                    "{}: {}{values}, {}, would be restored\n",
                    table.name,
                    count_of(keys, "key"),
                    bytes_text(bytes)
                ),
                false => format!(
                    "{target}: {}{values}, {}; {} written, {} unchanged\n",
                    count_of(keys, "key"),
                    bytes_text(bytes),
                    count_text(keys - same),
                    count_text(same)
                ),
            });
            let definitions = Definitions::of(table);
            if self.is_dry && !definitions.is_empty() {
                text.push_str(&format!("{target} would have {}\n", definitions.parts_text()));
            }
        }
        if self.has_restored_access {
            text.push_str("roles, tokens and revocations restored\n");
        }
        if gone > 0 {
            text.push_str(&format!("{} deleted or expired: left out\n", count_of(gone, "key")));
        }
        if self.deleted > 0 {
            text.push_str(&format!(
                "{} deleted: not in the snapshot\n",
                count_of(self.deleted, "key")
            ));
        }
        if damaged > 0 {
            note(&format!(
                "{} records were damaged on their nodes before the snapshot: the copies of the \
                 other nodes were used",
                count_text(damaged)
            ));
        }
        if !self.is_dry {
            let keys = self.tallies.values().map(|tally| tally.keys).sum();
            note(&format!(
                "{:.1} s, {} keys/s",
                self.seconds,
                count_text(rate(keys, self.seconds))
            ));
        }
        text
    }

    fn json(&self, complete: bool) -> serde_json::Value {
        let MergeCounts { gone, lost, damaged } = self.counts;
        let tables = self.tables.iter().map(|table| {
            let Tally { keys, values, bytes, same } = self.tally(table);
            json!({
                "table": table.name,
                "into": self.target(table),
                "keys": keys,
                "values": values,
                "bytes": bytes,
                "unchanged": same,
                "definitions": Definitions::of(table).json(),
            })
        });
        json!({
            "complete": complete,
            "dry_run": self.is_dry,
            "snapshot": self.snapshot,
            "nodes": self.nodes,
            "files": self.files,
            "file_bytes": self.file_bytes,
            "tables": tables.collect::<Vec<_>>(),
            "tables_made": self.created,
            "access_restored": self.has_restored_access,
            "keys_gone": gone,
            "keys_deleted": self.deleted,
            "keys_lost": lost,
            "keys_refused": self.refusals.count,
            "damaged_records": damaged,
            "inexact_expiry": self.has_inexact_expiry,
            "counters_go_back": self.has_registers(),
            "seconds": self.seconds,
        })
    }
}
