//! Reads the objects of backups, and marks the damaged ones in the bucket.
//!
//! A mark tells everybody that the parts with this object do not count. It also makes the node upload the file again, if the
//! node still has it: otherwise all later backups would share the damaged object.

use std::collections::BTreeSet;

use quoit_protocol::backup::Inventory;
use quoit_ring::NodeId;
use quoit_ring::backup::BackupTime;

use crate::error::BackupError;
use crate::name::name_of;
use crate::series::{Folder, Meter, Series};
use crate::survey::{Listing, Survey};

/// Maximum number of findings that are described. All are marked.
const FINDINGS_MAX: usize = 100;

/// Verifies the backup with the time `only`, or all. Each object is read once. `meter` is told the length of each piece, and
/// may end the verification. Returns the backups as they stand afterwards.
///
/// # Errors
/// The bucket cannot be read, or has no such backup. Damage is no error: the result describes it.
pub fn verify(
    series: &Series,
    only: Option<BackupTime>,
    meter: &mut dyn FnMut(u64) -> Result<(), BackupError>,
) -> Result<Inventory, BackupError> {
    let is_wanted = |time: &BackupTime| only.is_none_or(|only| only == *time);
    let mut listing = Listing::of(series)?;
    if let Some(time) = only.filter(|time| !listing.times().contains(time)) {
        let text = format!("there is no backup {}: see `quoit backup list`", name_of(time));
        return Err(BackupError::NoBackup(text));
    }
    let mut verifier = Verifier { series, meter, bytes: 0, findings: Vec::new() };
    for (node, listed) in &mut listing.0 {
        listed.times.retain(is_wanted);
        let mut read = BTreeSet::new();
        for time in &listed.times {
            verifier.part(*node, *time, &mut read, &mut listed.marked)?;
        }
        // Backups may have expired meanwhile. Those that were added were not verified.
        let present = series.times(*node)?;
        listed.times.retain(|time| present.contains(time));
    }
    let Verifier { bytes: verified_bytes, findings: mut damage, .. } = verifier;
    if damage.len() > FINDINGS_MAX {
        let more = format!("and {} more", damage.len() - FINDINGS_MAX);
        damage.splice(FINDINGS_MAX.., [more]);
    }
    Ok(Inventory { verified_bytes, damage, ..Survey::new(series, &listing).inventory()? })
}

struct Verifier<'a> {
    series: &'a Series,
    meter: Meter<'a>,
    bytes: u64,
    findings: Vec<String>,
}

impl Verifier<'_> {
    /// Verifies the objects of a part that are not in `read` yet, and brings `marked` up to date.
    fn part(
        &mut self,
        node: NodeId,
        time: BackupTime,
        read: &mut BTreeSet<String>,
        marked: &mut BTreeSet<String>,
    ) -> Result<(), BackupError> {
        let series = self.series;
        let part = match series.get_part(node, time) {
            Ok(part) => part,
            Err(error) => return self.on_failure((node, time), name_of(time), error, marked),
        };
        for (object, file) in part.objects().filter(|(object, _)| read.insert(object.clone())) {
            let result = series.get_file((node, &object), file, &mut |piece| {
                self.bytes += piece.len() as u64;
                (self.meter)(piece.len() as u64)
            });
            match result {
                // Somebody has put a good copy back. If the mark cannot be deleted, it goes on counting.
                Ok(()) if marked.contains(&object) => {
                    if series.delete(node, Folder::Damaged, &object).is_ok() {
                        marked.remove(&object);
                    }
                }
                Ok(()) => {}
                Err(error) => self.on_failure((node, time), object, error, marked)?,
            }
        }
        Ok(())
    }

    fn on_failure(
        &mut self,
        (node, time): (NodeId, BackupTime),
        object: String,
        error: BackupError,
        marked: &mut BTreeSet<String>,
    ) -> Result<(), BackupError> {
        if !error.is_of_object() {
            return Err(error);
        }
        // The node may have deleted the part since it was listed.
        if !self.series.times(node)?.contains(&time) {
            return Ok(());
        }
        self.findings.push(match self.series.mark_damaged(node, &object) {
            Ok(()) => error.to_string(),
            Err(cause) => format!("{error}; this cannot be noted in the bucket, because {cause}"),
        });
        marked.insert(object);
        Ok(())
    }
}
