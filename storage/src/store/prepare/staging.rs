//! Adding the new state of a key to the batch: its record, its values, and the changes of its digests and derived entries.

use bytes::Bytes;
use quoit_ring::Placement;

use super::NewState;
use crate::digest;
use crate::engine::{COPIED_BYTES_MAX, EngineError};
use crate::journal::Note;
use crate::layout::StoredKey;
use crate::store::batch::BatchEntry;
use crate::store::held::Held;
use crate::store::record::{DigestChange, KeyRecord, value_record};
use crate::store::{Mutation, MutationOutcome, Writer, lock};
use crate::stored::{Era, Standing};
use crate::version::OutOfLineValue;

impl Writer {
    /// Adds the new set to the batch unless nothing changed, and decides whether this replica counts for the request.
    pub(super) fn stage(
        &mut self,
        mutation: &Mutation,
        held: &Held,
        new_state: NewState,
    ) -> MutationOutcome {
        let Mutation { key, placement, policy, .. } = mutation;
        // A replica with a complete key counts. With an incomplete key:
        // - In a `latest` table it does not count, because it cannot tell whether the new dot is the greatest.
        // - In a `siblings` table it counts, because it stores the new pair beside the others. But a replica that
        //   distrusts the whole virtual node never counts there.
        let is_distrusted = held.era < self.pending_vnodes().trusted_from(key, Some(*placement));
        let may_count = !policy.keeps_one() && !is_distrusted;
        let counts = may_count || !held.is_incomplete || new_state.completes;
        let encoded = self.put_if_changed(mutation, held, new_state);
        if counts { MutationOutcome::Merged(encoded) } else { MutationOutcome::Incomplete }
    }

    /// Adds the new set to the batch unless nothing changed. Returns the encoded set.
    pub(super) fn put_if_changed(
        &mut self,
        mutation: &Mutation,
        held: &Held,
        new_state: NewState,
    ) -> Bytes {
        let Mutation { key, placement, .. } = mutation;
        let floor = self.pending_vnodes().floor_of(key.token());
        let new_state =
            NewState { flag: self.flag_after(mutation, held, &new_state.set), ..new_state };
        let marked = new_state.is_marked.then(|| Held {
            is_marked: true,
            is_incomplete: true,
            ..held.clone()
        });
        // A key that becomes incomplete or complete is written even if its set stays the same. This holds for an empty
        // set too. With a mark, it means that nothing is known of the key. Without a mark, it means that the key is
        // absent, even if other absent keys of the virtual node are unknown.
        let changes = (new_state.is_marked && !held.is_marked)
            || held.is_incomplete && new_state.completes
            || !held.set.has_same_pairs(&new_state.set)
            || !held.seen(floor).covers(new_state.set.vector())
            // The trace of an expired value has come.
            || new_state.set.value_bytes() < held.set.value_bytes()
            || new_state.flag != held.flag
            || new_state.must_log
            || !new_state.new_values.is_empty();
        if changes {
            self.put(key.clone(), *placement, marked.as_ref().unwrap_or(held), new_state)
        } else {
            held.encoded.clone()
        }
    }

    /// Adds the key's new state to the batch; returns the encoded set.
    pub(in crate::store) fn put(
        &mut self,
        key: StoredKey,
        placement: Placement,
        before: &Held,
        new_state: NewState,
    ) -> Bytes {
        let NewState { set, completes, new_values, is_accepted, flag, may_ingest, .. } = new_state;
        let entry_count = self.batch.entries.len();
        if before.is_damaged {
            // From now on the key has a readable record, which does not tell that it has held another state.
            let lease = self.pending_lease();
            self.promises.on_lost(&key, lease);
        }
        // Order matters if a crash cuts off the end of the batch: new values come before the set that refers to them,
        // and removals of old values after the set that no longer does. So no set on the disk lacks a value.
        for OutOfLineValue { dot, bytes } in new_values {
            self.put_value(key.value_key(dot), placement, Some(bytes));
        }
        let outdated = self.put_new_entries(&key, before, &set, flag);
        let is_marked = before.is_marked && !completes;
        let mut delta = digest::delta(&key, &before.set, &set);
        if key.has_sort_key() && !key.is_for_others() {
            lock(&self.shared.partitions).on_written(&key, &delta);
        }
        // The mark is a part of the digest, so anti-entropy finds an incomplete key even if its pairs equal those of
        // the peer.
        if is_marked != before.counts_mark {
            delta.permanent ^= digest::mark_digest(&key);
        }
        // A state that is only copied to an incomplete replica is no vote for its ballot.
        let is_vote = completes && (before.is_incomplete || before.set.ballot() != set.ballot());
        let receipts = is_vote.then(|| self.put_receipts(&set, before.set.ballot())).flatten();
        let change = DigestChange { delta, over_damage: before.is_damaged, former: None, receipts };
        let label = before.label.unwrap_or(placement);
        let note = Note::of(&key, label, &set, &change.delta, self.vnodes.floor_of(key.token()));
        self.batch.notes.extend(note.map(|note| (key.clone(), note)));
        // A merge that does not complete the key keeps the old era. The key then becomes complete together with its
        // virtual node, once enough other replicas have been merged in.
        let era = if completes { self.pending_vnodes().era() } else { before.era };
        // An empty set needs no entry in the tables if an absent key says the same. It does not if the key is complete
        // and its virtual node is distrusted: absent keys are unknown there.
        let is_gone = set.is_empty()
            && !is_marked
            && flag.is_none()
            && (!completes || self.pending_vnodes().trusted_from(&key, Some(placement)) == Era(0));
        let standing = Standing { incomplete: is_marked, placement: label, era, flag };
        let record = KeyRecord::new(&key, &change, standing, &set, is_gone, &mut self.record_block);
        let encoded = record.set();
        let is_ingested = may_ingest && !is_gone && self.batch.entries.len() == entry_count;
        self.batch.has_ingested |= is_ingested;
        self.batch.entries.push(BatchEntry {
            key: key.clone(),
            value: record.sealed(),
            record: record.bytes,
            digest_change: Some((label, change)),
            is_ingested,
        });
        // In a head all values look out-of-line, but a key with real out-of-line values has no head.
        let old_values = before.set.out_of_line().filter(|_| !before.is_head);
        for version in old_values.filter(|old| set.out_of_line().all(|kept| kept.dot != old.dot)) {
            self.put_value(key.value_key(version.dot), placement, None);
        }
        outdated.into_iter().for_each(|at| self.put_value(at, Placement::NONE, None));
        let held = Held {
            set,
            encoded: encoded.clone(),
            label: (!is_gone).then_some(label),
            is_marked,
            era,
            is_incomplete: !completes,
            is_damaged: false,
            counts_mark: is_marked,
            is_head: false,
            is_accepted,
            flag,
        };
        self.batch.overlay.insert(key, held);
        encoded
    }

    /// Adds an entry to the batch that is no key's set: an out-of-line value, a derived entry, a hint, or data that is kept for another
    /// node. `None` removes it.
    pub(in crate::store) fn put_value(
        &mut self,
        at: StoredKey,
        placement: Placement,
        value: Option<Bytes>,
    ) {
        // A record is the same before its value, however long that is.
        let is_large = value.as_ref().is_some_and(|it| it.len() > COPIED_BYTES_MAX);
        let copied = if is_large { Some(Bytes::new()) } else { value.clone() };
        let record = value_record(&at, placement, copied.as_ref());
        if at.is_out_of_line() && !at.is_for_others() {
            self.batch.values.insert(at.clone(), value.clone());
        }
        self.batch.entries.push(BatchEntry {
            key: at,
            record,
            value,
            digest_change: None,
            is_ingested: false,
        });
    }

    /// Marks a key as incomplete: writes under it may have been lost.
    pub(in crate::store) fn mark_incomplete(
        &mut self,
        key: StoredKey,
        placement: Placement,
    ) -> Result<(), EngineError> {
        let held = Held { is_marked: true, is_incomplete: true, ..self.held(&key, placement)? };
        // Written even if the key was absent: from now on it is unknown whether it exists.
        let new_state =
            NewState { completes: false, flag: held.flag, ..NewState::of(held.set.clone()) };
        self.put(key, placement, &held, new_state);
        Ok(())
    }
}
