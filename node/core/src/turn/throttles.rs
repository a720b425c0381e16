//! This shard's share of the rate of each table and prefix with a quota (`internals/quotas.md`).
//!
//! Each table has a token bucket that may go into debt: a request is admitted whatever it costs, and later ones wait until that is
//! paid. So no request is too large for a rate, and the size of an answer can be charged when it is known.

use std::collections::BTreeMap;

use quoit_protocol::ClientResponse;
use quoit_protocol::quota::UNIT_BYTES;
use quoit_ring::TableKind;
use quoit_ring::{ClusterRecord, Companion, Epoch, NodeId, Placement, Table, TableId};

use crate::cluster::{ClientRequestId, Cluster};
use crate::time::Instant;

/// For how long an idle table saves up its rate, in seconds.
const BURST_S: f64 = 1.0;
/// How often the shares follow the members that are up, in milliseconds.
const SHARES_EVERY_MS: u64 = 1_000;
/// The least rate of the catalog and the cuts of volumes. Few replicas share a cut, and each flush writes it.
const CUTS_RATE_MIN: u64 = 2_048;
/// For how long a full table of volumes still takes pieces, in milliseconds. Its servers refuse writes meanwhile, and store those that they
/// have answered. Otherwise those would block the log, and no trim could make room.
const VOLUME_GRACE_MS: u64 = 30_000;

/// The token buckets of all tables with a limited rate.
#[derive(Debug, Default)]
pub(crate) struct Throttles {
    /// The record that the buckets follow, and when their shares were computed.
    followed: (Epoch, Instant),
    has_quotas: bool,
    buckets: BTreeMap<TableId, Bucket>,
    /// The buckets of the prefixes with a limited rate.
    shared: BTreeMap<String, Bucket>,
    /// The prefixes whose buckets pay for an account too.
    prefixes: BTreeMap<TableId, Vec<String>>,
    /// When this shard first saw each full table so.
    full_since: BTreeMap<TableId, Instant>,
    /// What each step of an unanswered request was charged for.
    unanswered: BTreeMap<ClientRequestId, Vec<Charge>>,
}

/// The work of one step, as far as its request shows it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Charge {
    /// The table that pays.
    pub(crate) account: TableId,
    pub(crate) bytes: usize,
    /// How often the step counts: once, and once more for each global index that it may write.
    pub(crate) copies: usize,
}

#[derive(Debug, Clone, Copy)]
struct Bucket {
    units_per_second: f64,
    /// The units that were used and are not paid yet, at the instant `at`.
    owed: f64,
    at: Instant,
}

impl Throttles {
    /// Follows the record and the members that are up. Returns whether any table has a quota.
    pub(crate) fn follow(&mut self, cluster: &Cluster, now: Instant) -> bool {
        let Some(record) = cluster.consensus.current() else { return false };
        let (epoch, at) = self.followed;
        let has_rates = !self.buckets.is_empty() || !self.shared.is_empty();
        if epoch == record.epoch && (!has_rates || now.ms_since(at) < SHARES_EVERY_MS) {
            return self.has_quotas;
        }
        self.renew_buckets(record, cluster, now);
        let full = record.tables.iter().filter(|table| record.limits_of(table).is_full);
        self.full_since =
            full.map(|it| (it.id, *self.full_since.get(&it.id).unwrap_or(&now))).collect();
        self.followed = (record.epoch, now);
        self.has_quotas = record.tables.iter().any(|table| record.limits_of(table).is_set());
        self.has_quotas
    }

    /// Gives each bucket its present share. The debts stay.
    fn renew_buckets(&mut self, record: &ClusterRecord, cluster: &Cluster, now: Instant) {
        let before = std::mem::take(&mut self.buckets);
        let shared_before = std::mem::take(&mut self.shared);
        let mut shares = BTreeMap::new();
        self.prefixes.clear();
        for table in &record.tables {
            let Some(least_rate) = record.limits_of(table).rate_max else { continue };
            let share = *shares
                .entry(table.placement())
                .or_insert_with_key(|it| share_of(*it, record, cluster));
            let renewed = |before: Option<&Bucket>, rate: u64| Bucket {
                units_per_second: rate as f64 * share,
                owed: before.map_or(0.0, |it| it.owed_at(now)),
                at: now,
            };
            let mut account = table.id;
            if table.kind() == TableKind::Volumes {
                let cuts = renewed(before.get(&table.id), least_rate.get().max(CUTS_RATE_MIN));
                self.buckets.insert(table.id, cuts);
                account = Companion::Pieces.of(table.id);
            }
            if let Some(rate) = table.quota.rate_max {
                self.buckets.insert(account, renewed(before.get(&account), rate.get()));
            }
            for (prefix, quota) in record.prefix_quotas_of(table) {
                let Some(rate) = quota.rate_max else { continue };
                self.prefixes.entry(account).or_default().push(prefix.clone());
                // All shards take the share of the first table, so that their shares add up to the rate.
                self.shared
                    .entry(prefix.clone())
                    .or_insert_with(|| renewed(shared_before.get(prefix), rate.get()));
            }
        }
    }

    /// Whether a table takes no more data.
    pub(crate) fn is_closed(&self, table: &Table, now: Instant) -> bool {
        self.full_since.get(&table.id).is_some_and(|since| {
            table.kind() != TableKind::Volumes || now.ms_since(*since) >= VOLUME_GRACE_MS
        })
    }

    /// How long a table must pause before its next request, in milliseconds; `None` if it need not. The prefix is set if its quota
    /// asks for the pause.
    pub(crate) fn pause_ms(&self, table: TableId, now: Instant) -> Option<(u32, Option<&str>)> {
        let own = self.buckets.get(&table).and_then(|it| Some((it.pause_ms(now)?, None)));
        let prefixes = self.prefixes.get(&table).into_iter().flatten();
        let shared = prefixes
            .filter_map(|it| Some((self.shared.get(it)?.pause_ms(now)?, Some(it.as_str()))));
        shared.chain(own).max()
    }

    /// Charges an admitted request.
    pub(crate) fn on_admitted(
        &mut self,
        request: ClientRequestId,
        steps: Vec<Charge>,
        now: Instant,
    ) {
        for step in &steps {
            self.charge(step.account, (1 + step.bytes / UNIT_BYTES) * step.copies, now);
        }
        let has_rate = |it| self.buckets.contains_key(it) || self.prefixes.contains_key(it);
        if steps.iter().any(|step| has_rate(&step.account)) {
            self.unanswered.insert(request, steps);
        }
    }

    /// Charges the size of an answer, and that of an item which a small request has changed.
    pub(crate) fn on_answered(
        &mut self,
        request: ClientRequestId,
        response: &ClientResponse,
        now: Instant,
    ) {
        let Some(steps) = self.unanswered.remove(&request) else { return };
        for (at, step) in steps.into_iter().enumerate() {
            let touched = response.touched_size(at).saturating_sub(step.bytes) * step.copies;
            self.charge(step.account, response.step_size(at).max(touched) / UNIT_BYTES, now);
        }
    }

    fn charge(&mut self, table: TableId, units: usize, now: Instant) {
        if let Some(bucket) = self.buckets.get_mut(&table) {
            bucket.charge(units, now);
        }
        for prefix in self.prefixes.get(&table).into_iter().flatten() {
            if let Some(bucket) = self.shared.get_mut(prefix) {
                bucket.charge(units, now);
            }
        }
    }
}

impl Bucket {
    fn charge(&mut self, units: usize, now: Instant) {
        (self.owed, self.at) = (self.owed_at(now) + units as f64, now);
    }

    fn pause_ms(&self, now: Instant) -> Option<u32> {
        let excess_s = self.owed_at(now) / self.units_per_second - BURST_S;
        (excess_s > 0.0).then(|| (excess_s * 1_000.0).ceil() as u32)
    }

    fn owed_at(&self, now: Instant) -> f64 {
        (self.owed - now.0.saturating_sub(self.at.0) as f64 / 1e6 * self.units_per_second).max(0.0)
    }
}

/// This shard's share of a rate. Each virtual node has an equal part, which its replicas in this datacenter divide as far as they are up.
fn share_of(placement: Placement, record: &ClusterRecord, cluster: &Cluster) -> f64 {
    let own = cluster.config.node;
    let serves =
        |node: &NodeId| *node == own || (cluster.liveness.is_up(*node) && !cluster.is_far(*node));
    let seats = cluster.vnodes().filter(|vnode| record.is_primary(own, *vnode, placement));
    let parts: f64 = seats
        .map(|vnode| 1.0 / record.primaries(vnode, placement).filter(serves).count() as f64)
        .sum();
    // A member without seats may be the only one that a client reaches.
    let parts = if parts > 0.0 { parts } else { 1.0 };
    parts / f64::from(record.vnodes.get())
}
