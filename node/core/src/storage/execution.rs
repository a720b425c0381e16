//! Carries out the core's storage requests on a store. The node's storage threads and both simulators call
//! this code, so that they cannot differ.
//!
//! The order for requests that are not reads: [`StorageRequest::write`] for each request of a batch, then one
//! commit of the batch, then [`StorageAnswer::take_back`] for each answer if that commit failed. Only then are
//! the answers handed to the core. Documents may be saved on a thread of their own instead, with
//! [`StorageRequest::save`].

use std::sync::Arc;

use quoit_ring::{Placement, with_sources};
use quoit_storage::disk::Disk;
use quoit_storage::layout::StoredKey;
use quoit_storage::small_file::SmallFile;
use quoit_storage::store::{
    CallFence, MutationOutcome, PageRange, ReadResult, Reader, RowSearch, Writer,
};
use quoit_storage::version::ChangeName;

use super::{StorageAnswer, StorageRequest, TreeLevel};
use crate::messages::calls::{AskedCall, KnownCall, Recollection};
use crate::messages::rows::RowRange;
use crate::storage::tag::Tag;

/// Approximate maximum size of a page of a local index.
const ROWS_BYTES_MAX: usize = 1 << 20;

impl StorageRequest {
    /// The answer to a request whose `until` has passed. The request is dropped.
    pub fn too_late(&self) -> StorageAnswer {
        match self {
            Self::FallbackWrite { write, .. } => StorageAnswer::FallbackWritten {
                primary: write.primary,
                key: write.mutation.key.clone(),
                hint: None,
                outcome: Ok(MutationOutcome::Refused(
                    "the request was dropped, because its time had run out",
                )),
            },
            _ => StorageAnswer::TooLate,
        }
    }

    /// Carries out the read of one key without waiting for the disk. `None` if that is not possible, and for all other requests.
    pub fn read_in_memory(&self, reader: &Reader) -> Option<StorageAnswer> {
        let Self::Read { key, placement, values } = self else { return None };
        let reader = reader.for_placement(*placement);
        // The floor comes first, as in `read`.
        let floor = reader.floor_at(key.bytes());
        Some(StorageAnswer::Found(ReadResult { floor, ..reader.read_in_memory(key, *values)? }))
    }

    /// Carries out a request that only reads. Any thread may call this at any time.
    ///
    /// # Panics
    /// If the request is for the writer: see [`StorageRequest::is_read`].
    pub fn read(self, reader: &Reader) -> StorageAnswer {
        match self {
            Self::Read { key, placement, values } => {
                let reader = reader.for_placement(placement);
                // The floor comes first. If it rises during the read, the answer names the lower one, which still
                // holds for what was read; the higher one might not.
                let floor = reader.floor_at(key.bytes());
                let found = match values {
                    Some(portion) => reader.read_portion(&key, portion),
                    None => ReadResult::without_values(reader.read(&key)),
                };
                StorageAnswer::Found(ReadResult { floor, ..found })
            }
            Self::Page {
                table,
                placement,
                from,
                to,
                direction,
                rows_max,
                bytes_max,
                with_values,
                folders,
            } => {
                let reader = reader.for_placement(placement);
                let floor = reader.floor_at(&from);
                let range = PageRange {
                    from: &from,
                    to: to.as_deref(),
                    direction,
                    folders: folders.as_deref(),
                };
                let page = reader.page(table, range, rows_max, bytes_max, with_values);
                StorageAnswer::Page(page, floor)
            }
            Self::IndexRows { table, placement, token, range, rows_max } => {
                let direction = range.direction();
                let RowRange { index, partition, from, to, .. } = *range;
                StorageAnswer::IndexRows(reader.index_rows(&RowSearch {
                    table,
                    placement,
                    index,
                    token,
                    partition,
                    from,
                    to,
                    direction,
                    rows_max,
                    bytes_max: ROWS_BYTES_MAX,
                }))
            }
            Self::DeadRun(search, placement) => {
                StorageAnswer::DeadRun(reader.for_placement(placement).dead_run(&search))
            }
            Self::EmptyVnodes { table, placement, vnodes } => {
                StorageAnswer::EmptyVnodes(reader.empty_vnodes(table, placement, vnodes))
            }
            Self::Figures => StorageAnswer::Figures(Box::new(reader.figures())),
            Self::Durable => {
                let lost =
                    reader.take_loss().map(|distrusted| (distrusted, reader.lease_at_loss()));
                StorageAnswer::Durable { sequence: reader.durable_sequence(), lost }
            }
            Self::Survey { range, items_max } => {
                StorageAnswer::Surveyed(reader.survey(&range, items_max))
            }
            Self::Reconcile { range, items, rows_max, bytes_max } => {
                StorageAnswer::Reconciled(reader.reconcile(&range, &items, rows_max, bytes_max))
            }
            Self::ReadStandIns { key, primaries, policy } => {
                StorageAnswer::Found(reader.read_stand_ins(&key, &primaries, policy))
            }
            Self::Gather { stand_in_for, keys, bytes_max } => {
                let gathered = match stand_in_for {
                    Some(primary) => {
                        let gathered = reader.gather_stand_ins(primary, &keys, bytes_max);
                        gathered.map(|(count, rows)| (count, rows, false))
                    }
                    None => Ok(reader.gather_keys(&keys, bytes_max)),
                };
                match gathered {
                    Ok((count, rows, is_complete)) => {
                        StorageAnswer::Gathered(count, rows, is_complete)
                    }
                    Err(error) => StorageAnswer::Saved(Err(error.to_string())),
                }
            }
            Self::ReadFlag(key, placement) => StorageAnswer::FlagRead(
                reader.for_placement(placement).flag_state(&key).map(Box::new),
            ),
            Self::Scrub(step) => StorageAnswer::Scrubbed(Box::new(reader.scrub(&step))),
            Self::FindMislabelled(search) => {
                StorageAnswer::Mislabelled(reader.mislabelled(&search).map_err(|it| it.to_string()))
            }
            Self::ListKeys(search) => StorageAnswer::Listed(search.list(reader)),
            Self::NextHints { queue: (kind, target), from, count_max } => {
                StorageAnswer::Hints(reader.hints(kind, target, from, count_max))
            }
            other @ (Self::Apply { .. }
            | Self::Learn { .. }
            | Self::Promise { .. }
            | Self::Accept { .. }
            | Self::FallbackWrite { .. }
            | Self::ApplyMany { .. }
            | Self::Roots { .. }
            | Self::CompareRoots { .. }
            | Self::Nodes { .. }
            | Self::CompareNodes { .. }
            | Self::Changes(_)
            | Self::ExtendLease { .. }
            | Self::BeginEra
            | Self::Distrust { .. }
            | Self::ForgetPromises { .. }
            | Self::Clean { .. }
            | Self::Trust { .. }
            | Self::NoteLoss
            | Self::Barrier
            | Self::RaiseFloors { .. }
            | Self::Collectible { .. }
            | Self::ChangeHints(_)
            | Self::RecountLeaves { .. }
            | Self::Rederive(_)
            | Self::Due(_)
            | Self::FlagTables(_)
            | Self::SyncTables(_)
            | Self::KeepCalls { .. }
            | Self::ChangeFlag { .. }
            | Self::Save { .. }) => {
                unreachable!("no read was handed to a reader: {other:?}")
            }
        }
    }

    /// Saves a document, on the disk of the writer ([`Writer::disk`]). Any thread may call this beside the writer, but
    /// one thread must save all documents, in the order in which the core asked.
    ///
    /// A failure does not stop the store: the next save writes the whole document again.
    ///
    /// # Panics
    /// If the request saves no document: see [`StorageRequest::is_document`].
    pub fn save(self, disk: &Arc<dyn Disk>) -> StorageAnswer {
        let Self::Save { name, bytes } = self else {
            unreachable!("only documents are saved beside the writer");
        };
        let saved = SmallFile::new(disk.clone(), name).urgent().save(&bytes);
        StorageAnswer::Saved(saved.map_err(|error| with_sources(&error)))
    }

    /// Carries out a request for the writer, as part of the writer's present batch.
    ///
    /// Returns two answers. The first may go to the core at once; it exists only if the core asked for it. The second
    /// must wait until the batch is committed. If the commit fails, pass it through [`StorageAnswer::take_back`].
    ///
    /// # Panics
    /// If the request only reads: see [`StorageRequest::is_read`].
    pub fn write(self, writer: &mut Writer) -> (Option<StorageAnswer>, StorageAnswer) {
        match self {
            Self::Apply { mutation, wants_prepared } => {
                let outcome = writer.prepare(*mutation);
                (prepared(&outcome, wants_prepared), StorageAnswer::Applied(outcome))
            }
            Self::Learn { mutation } => (None, StorageAnswer::Applied(writer.learn(*mutation))),
            Self::Promise { key, placement, ballot, with_values, learns, calls } => {
                let promised = writer.promise(&key, placement, ballot, with_values, learns);
                let is_asked = promised.is_ok() && !calls.is_empty();
                let recollection =
                    is_asked.then(|| Box::new(recall(&calls, &key, placement, writer)));
                (None, StorageAnswer::Promised(promised.map(Box::new), recollection))
            }
            Self::KeepCalls { uptime_seconds, fences, gaps } => {
                let has_more = writer.keep_calls(uptime_seconds);
                fences.into_iter().for_each(|fence| writer.put_fence(fence));
                gaps.into_iter().for_each(|vnode| writer.note_gap(vnode));
                (None, StorageAnswer::CallsKept { has_more })
            }
            Self::Accept { mutation, may_have_intent: true, .. }
                if writer.may_have_lost_intent(&mutation) =>
            {
                (None, StorageAnswer::Applied(MutationOutcome::Blocked(mutation.key)))
            }
            Self::Accept { mutation, reserved_until, learns, .. } => {
                let outcome = writer.accept(*mutation, reserved_until, learns);
                (None, StorageAnswer::Applied(outcome))
            }
            Self::FallbackWrite { write, wants_prepared } => {
                let (primary, key) = (write.primary, write.mutation.key.clone());
                let (outcome, hint) = writer.write_as_fallback(*write);
                let prepared = prepared(&outcome, wants_prepared);
                (
                    prepared,
                    StorageAnswer::FallbackWritten { primary, key, hint, outcome: Ok(outcome) },
                )
            }
            Self::ApplyMany { mutations, saving } => {
                (None, StorageAnswer::AppliedMany(writer.prepare_all(mutations, saving)))
            }
            Self::Roots { placement, vnodes } => {
                (None, StorageAnswer::Roots(writer.roots(placement, &vnodes)))
            }
            Self::CompareRoots { placement, vnodes, theirs } => {
                let compared = writer.compare_roots(placement, &vnodes, &theirs);
                (None, StorageAnswer::RootsCompared(compared))
            }
            Self::Nodes { level, indices } => {
                (None, StorageAnswer::Nodes(level.hashes(writer, &indices)))
            }
            Self::CompareNodes { level, theirs } => {
                let (indices, theirs): (Vec<_>, Vec<_>) = theirs.into_iter().unzip();
                let own = level.hashes(writer, &indices);
                let differ = own.map(|own| {
                    let pairs = indices.iter().zip(own.iter().zip(&theirs));
                    pairs.filter(|(_, (own, theirs))| own != theirs).map(|(at, _)| *at).collect()
                });
                (None, StorageAnswer::NodesCompared(differ))
            }
            Self::Changes(search) => {
                let (leaves, has_more) = writer.changes(&search);
                (None, StorageAnswer::Changes(leaves, has_more, writer.is_deep()))
            }
            Self::ExtendLease { lease } => {
                writer.extend_lease(lease);
                (None, StorageAnswer::Saved(Ok(())))
            }
            Self::BeginEra => (None, StorageAnswer::Distrusted(Ok(writer.lose_all()))),
            Self::Distrust { vnodes, cause, scope } => {
                (None, StorageAnswer::Distrusted(Ok(writer.distrust(&vnodes, cause, scope))))
            }
            Self::ForgetPromises { vnodes, only } => {
                writer.forget_promises(&vnodes, only);
                (None, StorageAnswer::Saved(Ok(())))
            }
            Self::Clean { unwanted, position } => match writer.clean(*unwanted, position) {
                Ok(cleaned) => (None, StorageAnswer::Cleaned(cleaned)),
                Err(reason) => (None, StorageAnswer::Saved(Err(reason.to_owned()))),
            },
            // The store has lost data since the core decided to trust this virtual node. The core must learn of the
            // loss first, and decide again.
            Self::Trust { .. } if writer.has_unconfirmed_loss() => {
                let reason = "a part of the tables was lost meanwhile".to_owned();
                (None, StorageAnswer::Saved(Err(reason)))
            }
            Self::Trust { vnode, .. } if writer.flushes_before_trust(vnode) => {
                let reason = "the disk is full, and copied data waits for its flush".to_owned();
                (None, StorageAnswer::Saved(Err(reason)))
            }
            Self::NoteLoss => {
                writer.confirm_loss();
                (None, StorageAnswer::Saved(Ok(())))
            }
            Self::Trust { vnode, except } => {
                writer.trust_except(vnode, except);
                (None, StorageAnswer::Saved(Ok(())))
            }
            Self::Barrier => {
                writer.sync_next();
                (None, StorageAnswer::Saved(Ok(())))
            }
            Self::RaiseFloors { vnodes, floor } => {
                vnodes.into_iter().for_each(|vnode| writer.raise_floor(vnode, floor));
                (None, StorageAnswer::Saved(Ok(())))
            }
            Self::Collectible { vnode, from, keys_max } => {
                let found = writer.collectible(vnode, &from, keys_max);
                (None, StorageAnswer::Collectible(found.map_err(|error| error.to_string())))
            }
            Self::Save { name, bytes } => {
                let saved = writer.save(name, &bytes).map_err(|error| error.to_string());
                (None, StorageAnswer::Saved(saved))
            }
            Self::RecountLeaves { leaves } => {
                let hides_keys = writer.recount_leaves(leaves.clone());
                (None, StorageAnswer::Recounted { leaves, hides_keys })
            }
            Self::Rederive(keys) => {
                let corrected = keys.iter().try_for_each(|key| writer.rederive(key));
                (None, StorageAnswer::Saved(corrected.map_err(str::to_owned)))
            }
            Self::Due(searches) => (None, StorageAnswer::Due(writer.due(&searches))),
            Self::FlagTables(tables) => {
                writer.flag_tables(tables);
                (None, StorageAnswer::Saved(Ok(())))
            }
            Self::SyncTables(tables) => {
                writer.sync_tables(tables);
                (None, StorageAnswer::Saved(Ok(())))
            }
            Self::ChangeFlag { key, placement, policy, change } => {
                let flag = writer.change_flag(key, placement, policy, &change);
                (None, StorageAnswer::FlagChanged(flag.map_err(str::to_owned)))
            }
            Self::ChangeHints(changes) => {
                let changed = writer.change_hints(&changes.added, changes.removed());
                (None, StorageAnswer::Saved(changed.map_err(str::to_owned)))
            }
            other @ (Self::Read { .. }
            | Self::Page { .. }
            | Self::IndexRows { .. }
            | Self::DeadRun(..)
            | Self::EmptyVnodes { .. }
            | Self::Survey { .. }
            | Self::Reconcile { .. }
            | Self::Gather { .. }
            | Self::ReadStandIns { .. }
            | Self::NextHints { .. }
            | Self::ReadFlag(..)
            | Self::Scrub(_)
            | Self::FindMislabelled(_)
            | Self::ListKeys(_)
            | Self::Figures
            | Self::Durable) => {
                unreachable!("a read was handed to the writer: {other:?}")
            }
        }
    }
}

/// Stores the fences that come with a promise, and reads the receipts. The core adds the fences that it knows.
fn recall(
    calls: &[AskedCall],
    key: &StoredKey,
    placement: Placement,
    writer: &mut Writer,
) -> Recollection {
    let vnode = writer.vnode_of(key);
    let known = calls.iter().map(|&AskedCall { call, fence, wants_receipts }| {
        if let Some(attempt) = fence {
            writer.put_fence(CallFence { call: ChangeName(call), attempt, vnode, age_seconds: 0 });
        }
        let found = match wants_receipts {
            true => writer.receipts(key, placement, ChangeName(call)),
            false => Default::default(),
        };
        let receipts = found.ballots.into_iter().map(|ballot| ballot.map(Into::into)).collect();
        KnownCall { call, fence, receipts, is_complete: found.is_complete }
    });
    Recollection { vnode, calls: known.collect(), permits: Vec::new() }
}

/// The answer that a merge has before its commit, if the core wants one and the merge has succeeded.
fn prepared(outcome: &MutationOutcome, is_wanted: bool) -> Option<StorageAnswer> {
    match outcome {
        MutationOutcome::Merged(set) if is_wanted => Some(StorageAnswer::Prepared(set.clone())),
        _ => None,
    }
}

impl TreeLevel {
    fn hashes(self, writer: &mut Writer, indices: &[u32]) -> Option<Vec<u64>> {
        if self.is_moving {
            writer.expect_move(self.vnode);
        }
        writer.nodes(self.placement, self.vnode, self.floor, self.depth, indices)
    }
}

impl StorageAnswer {
    /// Corrects this answer after the commit of its batch has failed, so that nothing of the batch is acknowledged.
    pub fn take_back(&mut self, tag: Tag, reason: &str) {
        match self {
            // `Older` may refer to a dot of this same batch, which the store does not hold after all.
            Self::Applied(MutationOutcome::Merged(_) | MutationOutcome::Older(_))
            | Self::AppliedMany(_)
            | Self::Cleaned(_)
            | Self::Promised(..) => {
                *self = Self::NotCommitted(reason.to_owned());
            }
            Self::FallbackWritten { hint, outcome, .. } => {
                if let Ok(MutationOutcome::Merged(_) | MutationOutcome::Older(_)) = outcome {
                    *outcome = Err(reason.to_owned());
                }
                *hint = None;
            }
            Self::Distrusted(result) => *result = Err(reason.to_owned()),
            Self::FlagChanged(result) => *result = Err(reason.to_owned()),
            // A document has its own file, which was synced before this commit; all else is part of the batch.
            Self::Saved(result) if !tag.is_of_document() => *result = Err(reason.to_owned()),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quoit_ring::HybridTime;

    use super::*;
    use crate::storage::tag::CoreTask;

    #[test]
    fn a_batch_that_was_not_committed_takes_back_all_but_documents() {
        let own = Tag::Operation(1);
        for (tag, is_kept) in [
            (Tag::Core(CoreTask::Lease), false),
            (own, false),
            (Tag::Core(CoreTask::Vote), true),
            (Tag::Core(CoreTask::Record), true),
        ] {
            let mut answer = StorageAnswer::Saved(Ok(()));
            answer.take_back(tag, "full");
            assert_eq!(answer == StorageAnswer::Saved(Ok(())), is_kept, "{tag:?}");
        }
        let mut answer = StorageAnswer::Applied(MutationOutcome::Merged(Bytes::new()));
        answer.take_back(own, "full");
        assert_eq!(answer, StorageAnswer::NotCommitted("full".to_owned()));
        let mut older = StorageAnswer::Applied(MutationOutcome::Older(HybridTime(5)));
        older.take_back(own, "full");
        assert_eq!(older, StorageAnswer::NotCommitted("full".to_owned()));
        let mut refused = StorageAnswer::Applied(MutationOutcome::TooLarge);
        refused.take_back(own, "full");
        assert_eq!(refused, StorageAnswer::Applied(MutationOutcome::TooLarge));
    }
}
