//! Finds out which backups a series has, and which of them are complete.
//!
//! A part counts only if its manifest can be read, and if the bucket has each of its files, with the right length and without
//! a mark of damage. The files themselves are not read: that is a [verification](crate::verify).

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use quoit_protocol::backup::{Inventory, ListedBackup};
use quoit_ring::backup::BackupTime;
use quoit_ring::{ClusterRecord, NodeId, TableId};
use quoit_storage_files::snapshot::SnapshotFile;

use crate::error::BackupError;
use crate::part::{Part, object_of};
use crate::rules::{self, Choice};
use crate::sealing::sealed_bytes;
use crate::series::{Folder, Series};

/// The manifests and the marks of damage in each node's folder. It is cheap to get, and changes whenever a node changes
/// what is complete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Listing(pub(crate) BTreeMap<NodeId, NodeListing>);

/// The backups that are not complete. Each has the nodes of its parts, with a bad file of each flawed part. Only a further part, or the
/// repair of such a file, can complete the backup.
pub(crate) type Short = BTreeMap<BackupTime, BTreeMap<NodeId, Option<SnapshotFile>>>;

/// The manifests and the marks in one node's folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NodeListing {
    pub(crate) times: Vec<BackupTime>,
    pub(crate) marked: BTreeSet<String>,
}

impl Listing {
    pub(crate) fn of(series: &Series) -> Result<Self, BackupError> {
        let of_node = |node| {
            let marked = series.list(node, Folder::Damaged)?.into_keys().collect();
            Ok((node, NodeListing { times: series.times(node)?, marked }))
        };
        series.nodes()?.into_iter().map(of_node).collect::<Result<_, _>>().map(Self)
    }

    /// The times of all backups with a manifest.
    pub(crate) fn times(&self) -> BTreeSet<BackupTime> {
        self.0.values().flat_map(|node| &node.times).copied().collect()
    }
}

/// The files in one node's folder.
pub(crate) struct Stock {
    /// The lengths of the objects.
    pub(crate) objects: BTreeMap<String, u64>,
    pub(crate) marked: BTreeSet<String>,
}

impl Stock {
    pub(crate) fn of(series: &Series, node: NodeId) -> Result<Self, BackupError> {
        let marked = series.list(node, Folder::Damaged)?.into_keys().collect();
        Ok(Self { objects: series.list(node, Folder::Files)?, marked })
    }

    /// What is wrong with the object of a file; `None` if a backup may rely on it.
    pub(crate) fn flaw(&self, object: &str, file: &SnapshotFile) -> Option<&'static str> {
        match self.objects.get(object) {
            None => Some("is missing"),
            Some(bytes) if *bytes != sealed_bytes(file.bytes) => Some("has the wrong length"),
            Some(_) if self.marked.contains(object) => Some("is damaged"),
            Some(_) => None,
        }
    }
}

/// One backup, with its parts.
#[derive(Debug, Clone)]
pub struct Backup {
    pub(crate) time: BackupTime,
    /// The parts that are intact as far as is known.
    pub(crate) parts: Vec<Part>,
    /// The other parts, each with the reason.
    pub(crate) unusable: Vec<(NodeId, String)>,
    pub(crate) choice: Choice,
    /// Those of the other parts whose manifests can be read. A restore takes what is intact in them.
    pub(crate) flawed: Vec<Part>,
    /// The tables whose files are downloaded, ascending; `None` for all.
    pub(crate) tables: Option<Vec<TableId>>,
}

impl Backup {
    /// The parts that count.
    pub(crate) fn chosen(&self) -> impl Iterator<Item = &Part> {
        self.parts.iter().filter(|part| self.choice.nodes.contains(&part.node))
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.choice.shortage.is_none()
    }

    /// Limits a download to the files of the tables that `select` finds in the records of the parts.
    pub fn keep_tables(&mut self, select: impl Fn(&ClusterRecord) -> Vec<TableId>) {
        let all = self.parts.iter().chain(&self.flawed).flat_map(|part| select(&part.record));
        self.tables = Some(BTreeSet::from_iter(all).into_iter().collect());
    }

    /// Stops counting a part that has turned out to be damaged.
    pub(crate) fn note_flaw(&mut self, node: NodeId, reason: String) {
        let Some(at) = self.parts.iter().position(|part| part.node == node) else { return };
        self.flawed.push(self.parts.remove(at));
        self.unusable.push((node, reason));
        self.choice = rules::choose(&self.parts);
    }

    /// The backup as lists show it.
    pub fn listed(&self) -> ListedBackup {
        ListedBackup {
            time: self.time,
            shortage: self.choice.shortage.clone(),
            nodes: self.choice.nodes.clone(),
            unusable: self.unusable.clone(),
            files: self.chosen().map(|part| part.files.len() as u64).sum(),
            bytes: self.chosen().map(Part::bytes).fold(0, u64::saturating_add),
        }
    }
}

/// Judges the backups of a listing, one at a time, so that the manifests of only one are in memory.
pub(crate) struct Survey<'a> {
    series: &'a Series,
    listing: &'a Listing,
    /// Listed after the manifests, because a node uploads its files before their manifest.
    stocks: BTreeMap<NodeId, Stock>,
}

impl<'a> Survey<'a> {
    pub(crate) fn new(series: &'a Series, listing: &'a Listing) -> Self {
        Self { series, listing, stocks: BTreeMap::new() }
    }

    pub(crate) fn backup(&mut self, time: BackupTime) -> Result<Backup, BackupError> {
        let (series, mut parts, mut unusable) = (self.series, Vec::new(), Vec::new());
        let mut flawed = Vec::new();
        for (&node, _) in self.listing.0.iter().filter(|(_, it)| it.times.contains(&time)) {
            let part = match series.get_part(node, time) {
                Ok(part) => part,
                Err(error) if error.is_of_object() => {
                    unusable.push((node, error.to_string()));
                    continue;
                }
                Err(error) => return Err(error),
            };
            let stock = self.stock(node)?;
            let reason = part.objects().find_map(|(object, file)| {
                let flaw = stock.flaw(&object, file)?;
                Some(format!("the object {} {flaw}", series.path(node, Folder::Files, &object)))
            });
            match reason {
                Some(reason) => {
                    unusable.push((node, reason));
                    flawed.push(part);
                }
                None => parts.push(part),
            }
        }
        Ok(Backup { time, choice: rules::choose(&parts), parts, unusable, flawed, tables: None })
    }

    fn stock(&mut self, node: NodeId) -> Result<&Stock, BackupError> {
        Ok(match self.stocks.entry(node) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let objects = self.series.list(node, Folder::Files)?;
                new.insert(Stock { objects, marked: self.listing.0[&node].marked.clone() })
            }
        })
    }

    /// Whether nothing has changed that could complete a backup.
    fn is_still_short(&mut self, time: BackupTime, short: &Short) -> Result<bool, BackupError> {
        let folders = self.listing.0.iter().filter(|(_, it)| it.times.contains(&time));
        let nodes = folders.map(|(node, _)| node);
        let Some(parts) = short.get(&time).filter(|parts| parts.keys().eq(nodes)) else {
            return Ok(false);
        };
        for (node, file) in parts {
            if let Some(file) = file
                && self.stock(*node)?.flaw(&object_of(file, time), file).is_none()
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The newest complete backup. Backups are skipped if `counts` returns `false` for their time. `short` spares later surveys
    /// from reading the same manifests again.
    pub(crate) fn newest_complete(
        &mut self,
        counts: impl Fn(BackupTime) -> bool,
        short: &mut Short,
    ) -> Result<Option<Backup>, BackupError> {
        for time in self.listing.times().into_iter().rev().filter(|time| counts(*time)) {
            if self.is_still_short(time, short)? {
                continue;
            }
            let backup = self.backup(time)?;
            if backup.is_complete() {
                short.retain(|other, _| *other > time);
                return Ok(Some(backup));
            }
            // A part with an unreadable manifest is not noted, so it is tried again.
            let noted = backup.parts.iter().chain(&backup.flawed).map(|part| {
                let stock = &self.stocks[&part.node];
                let bad = part.objects().find(|(object, file)| stock.flaw(object, file).is_some());
                (part.node, bad.map(|(_, file)| file.clone()))
            });
            short.insert(time, noted.collect());
        }
        Ok(None)
    }

    pub(crate) fn inventory(&mut self) -> Result<Inventory, BackupError> {
        let times = self.listing.times().into_iter();
        let backups = times.map(|time| Ok(self.backup(time)?.listed()));
        let backups = backups.collect::<Result<_, BackupError>>()?;
        Ok(Inventory { series: self.series.name().to_owned(), backups, ..Inventory::default() })
    }
}

/// The backups of a series with only their times. Reads no manifest.
pub(crate) fn outline(series: &Series) -> Result<Inventory, BackupError> {
    let unexamined = |time| ListedBackup {
        time,
        shortage: Some("it was not examined".to_owned()),
        nodes: Vec::new(),
        unusable: Vec::new(),
        files: 0,
        bytes: 0,
    };
    let backups = Listing::of(series)?.times().into_iter().map(unexamined).collect();
    Ok(Inventory { series: series.name().to_owned(), backups, ..Inventory::default() })
}

/// Lists the backups of a series.
///
/// # Errors
/// The bucket cannot be read. Missing and damaged objects are no errors: the result names them.
pub fn inventory(series: &Series) -> Result<Inventory, BackupError> {
    inventory_from(series, BackupTime(0))
}

/// Lists the backups from `first` on, and reads only their manifests.
pub(crate) fn inventory_from(series: &Series, first: BackupTime) -> Result<Inventory, BackupError> {
    let mut listing = Listing::of(series)?;
    listing.0.values_mut().for_each(|node| node.times.retain(|time| *time >= first));
    Survey::new(series, &listing).inventory()
}
