//! The results of a restore, as text and as JSON.

use std::collections::BTreeMap;

use quoit_cli::{
    COUNTERS_GO_BACK, CommandError, Definitions, Destinations, Output, bytes_text, count_of,
    count_text, note, rate,
};
use quoit_ring::access::Access;
use quoit_ring::{ConflictPolicy, Table, TableId, WallTime};
use serde_json::json;

use super::folders::Folders;
use super::merge::MergeCounts;
use super::write::{Refusals, Tally};

/// The results, which are collected during the restore and shown at its end.
#[derive(Default)]
pub(super) struct Report {
    snapshot: String,
    nodes: Vec<String>,
    files: u64,
    file_bytes: u64,
    damaged_files: u64,
    /// The tables whose acknowledged writes the folders may lack.
    pub(super) at_risk: Vec<String>,
    /// Whether the keys of these tables are left out that have too few intact copies.
    pub(super) is_partial: bool,
    /// What the operator must know about lifecycle rules and expiry.
    pub(super) warnings: Vec<String>,
    /// The volumes, clones and snapshots that were published, by their old table.
    pub(super) images: BTreeMap<TableId, Vec<String>>,
    /// Why tables of volumes were not restored.
    pub(super) unpublished: Vec<String>,
    pub(super) tables: Vec<Table>,
    into: Option<String>,
    pub(super) tallies: BTreeMap<TableId, Tally>,
    pub(super) counts: MergeCounts,
    pub(super) refusals: Refusals,
    pub(super) seconds: f64,
    /// Whether the snapshot's cluster record has roles or tokens, which a restore leaves out without `--access`.
    has_access_rules: bool,
    pub(super) has_restored_access: bool,
    /// Whether the tables get their names only when all are whole.
    pub(super) is_staged: bool,
    /// Whether they have got them.
    pub(super) is_published: bool,
    /// Whether the user accepts that the values are missing which no folder has.
    pub(super) allows_missing: bool,
    /// Whether a table was created.
    pub(super) created: bool,
    /// Whether this is a dry run, which writes nothing.
    pub(super) is_dry: bool,
}

impl Report {
    pub(super) fn new(folders: &Folders, tables: Vec<Table>, into: Option<&str>) -> Self {
        let (files, file_bytes) = folders.size();
        let warnings = tables.iter().filter_map(expiry_warning).collect();
        Self {
            snapshot: folders.name(),
            nodes: folders.nodes().iter().map(ToString::to_string).collect(),
            files,
            file_bytes,
            damaged_files: folders.damaged_files(),
            warnings,
            tables,
            into: into.map(str::to_owned),
            has_access_rules: Access { revoked: Vec::new(), ..folders.record.access().clone() }
                != *Access::NONE,
            ..Self::default()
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

    fn is_discarded(&self) -> bool {
        self.is_staged && !self.is_published
    }

    /// Fails if keys are known to be missing, so that staged tables would be no state that has existed.
    pub(super) fn check_whole(&self) -> Result<(), CommandError> {
        let others = "--merge restores all other keys";
        if self.is_partial {
            return Err(CommandError::BadInput(format!(
                "keys of {} have too few intact copies: add intact folders, or restore what is left of these keys with \
                 --allow-missing; {others}",
                self.at_risk.join(", ")
            )));
        }
        if let Some(first) = &self.refusals.first {
            return Err(CommandError::BadInput(format!(
                "{} could not be restored, such as the {first}; compare the [limits] of the nodes with the former ones; {others}",
                count_of(self.refusals.count, "key")
            )));
        }
        if !self.unpublished.is_empty() {
            let tables = count_of(self.unpublished.len() as u64, "table");
            return Err(CommandError::NotDone(format!(
                "the volumes of {tables} cannot be restored; {others}"
            )));
        }
        if self.counts.lost > 0 && !self.allows_missing {
            return Err(CommandError::NotDone(format!(
                "{} had a value that is damaged in every folder; --allow-missing restores all other keys",
                count_of(self.counts.lost, "key")
            )));
        }
        Ok(())
    }

    /// Prints the results. Returns the error of the restore, or an error if values were lost.
    pub(super) fn show(
        &self,
        result: Result<(), CommandError>,
        output: Output,
    ) -> Result<(), CommandError> {
        if output.is_json() {
            output.json(&self.json(
                result.is_ok()
                    && !self.is_partial
                    && self.refusals.count == 0
                    && self.counts.lost == 0
                    && self.unpublished.is_empty(),
            ))?;
        } else {
            output.text(&self.text())?;
        }
        if self.is_discarded() {
            self.unpublished.iter().for_each(|text| note(text));
            return result.map_err(Destinations::failure);
        }
        if self.has_access_rules && !self.has_restored_access {
            note(
                "the roles and tokens of the snapshot's cluster are not restored: --access adds them",
            );
        }
        if self.has_registers() {
            note(COUNTERS_GO_BACK);
        }
        self.warnings.iter().for_each(|text| note(&format!("warning: {text}")));
        self.unpublished.iter().for_each(|text| note(text));
        result.map_err(|error| {
            if self.is_staged {
                return error.advised("the tables are restored");
            }
            error.advised(
                "run the same command again to continue: it skips what is restored already",
            )
        })?;
        if self.is_partial {
            self.refusals
                .first
                .iter()
                .for_each(|first| note(&format!("the cluster has refused the {first}")));
            return Err(CommandError::BadInput(format!(
                "only the keys with enough intact copies {} restored: keys of {} may be missing; add intact folders, or \
                 restore what is left of these keys with --allow-missing",
                if self.is_dry { "would be" } else { "are" },
                self.at_risk.join(", ")
            )));
        }
        if let Some(first) = &self.refusals.first {
            let keys = count_of(self.refusals.count, "key");
            return Err(CommandError::BadInput(if self.refusals.is_tracked {
                format!(
                    "{keys} could not be restored into a table with a feed or indexes, such as the {first}; all others are restored; \
                     drop the index or turn the feed off, and run the same command again, which creates them after the data"
                )
            } else {
                format!(
                    "{keys} could not be restored, such as the {first}; all others are restored; compare the [limits] of the nodes \
                     with the former ones, and run the same command again"
                )
            }));
        }
        if !self.unpublished.is_empty() {
            let tables = count_of(self.unpublished.len() as u64, "table");
            return Err(CommandError::NotDone(format!("the volumes of {tables} are not restored")));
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
        let MergeCounts { gone, expired, damaged, .. } = self.counts;
        let mut text = format!(
            "snapshot {} of {}: {}, {}, {}\n",
            self.snapshot,
            self.nodes.join(", "),
            count_of(self.files, "file"),
            bytes_text(self.file_bytes),
            match self.damaged_files {
                0 => "verified".to_owned(),
                count => format!("{} damaged", count_of(count, "file")),
            }
        );
        if self.is_discarded() {
            return text;
        }
        text.extend(self.tables.iter().map(|table| self.table_text(table)));
        if self.has_restored_access {
            text.push_str("roles, tokens and revocations restored\n");
        }
        if gone > 0 {
            text.push_str(&format!("{} deleted or expired: left out\n", count_of(gone, "key")));
        }
        if expired > 0 {
            text.push_str(&format!(
                "of these, {} had a value whose time to live has ended\n",
                count_text(expired)
            ));
        }
        if self.counts.left_out > 0 {
            let keys = count_of(self.counts.left_out, "key");
            text.push_str(&format!("{keys} with too few intact copies: left out\n"));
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

    fn table_text(&self, table: &Table) -> String {
        let mut text = String::new();
        let Tally { keys, values, bytes, same, expiring } = self.tally(table);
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
        if expiring > 0 {
            text.push_str(&format!(
                "{target}: {} will expire, by a time to live that does not begin anew\n",
                count_of(expiring, "key")
            ));
        }
        if let Some(images) = self.images.get(&table.id).filter(|it| !it.is_empty()) {
            text.push_str(&format!("{target}: restored {}\n", images.join(", ")));
        }
        text
    }

    fn json(&self, complete: bool) -> serde_json::Value {
        let MergeCounts { gone, expired, lost, damaged, .. } = self.counts;
        let tables = self.tables.iter().map(|table| {
            let Tally { keys, values, bytes, same, expiring } = self.tally(table);
            json!({
                "table": table.name,
                "into": self.target(table),
                "keys": keys,
                "values": values,
                "bytes": bytes,
                "unchanged": same,
                "expiring": expiring,
                "images": self.images.get(&table.id),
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
            "tables_made": self.created && !self.is_discarded(),
            "access_restored": self.has_restored_access,
            "keys_gone": gone,
            "keys_expired": expired,
            "keys_lost": lost,
            "keys_left_out": self.counts.left_out,
            "keys_refused": self.refusals.count,
            "damaged_records": damaged,
            "damaged_files": self.damaged_files,
            "tables_at_risk": self.at_risk,
            "warnings": self.warnings,
            "inexact_expiry": false,
            "counters_go_back": self.has_registers(),
            "seconds": self.seconds,
        })
    }
}

/// Earlier releases did not note when a change of the expiry attribute began, so none of the stored expiries counts.
fn expiry_warning(table: &Table) -> Option<String> {
    (table.schema.as_ref()?.doubts_expiries_after()? == WallTime(0)).then(|| {
        format!(
            "the time to live of {} was being changed: items that had expired before may come back",
            table.name
        )
    })
}
