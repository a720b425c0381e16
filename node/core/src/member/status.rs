//! Adds up the statuses of a member's shards, so that clients and operators see one node.

use std::cmp::Reverse;

use quoit_protocol::activity::{Activity, CostlyPartitions};
use quoit_protocol::delays::DELAY_ENTRY_END;
use quoit_protocol::feed::{LAG_ENTRY_END, SWEEP_ENTRY_END};
use quoit_protocol::status::{
    ExchangeStatus, NodeStatus, RepairStatus, SHARDS, ScrubStatus, shard_counter,
};

/// Number of conspicuous keys of each kind that are kept.
const KEYS_MAX: usize = 20;

/// Turns the status of the first shard into that of the member, given those of the `others` in their order.
pub fn add_statuses(all: &mut NodeStatus, others: Vec<NodeStatus>) {
    let shards: Vec<&NodeStatus> = [&*all].into_iter().chain(&others).collect();
    let load = |(index, it): (usize, &&NodeStatus)| (shard_counter(index), answered_requests(it));
    let mut entries: Vec<(String, u64)> = shards.iter().enumerate().map(load).collect();
    entries.push((SHARDS.to_owned(), shards.len() as u64));
    let problems = problems(&shards);
    others.into_iter().for_each(|one| add_one(all, one));
    all.problems = problems;
    all.counters.extend(entries);
    all.tables.sort_by_key(|it| it.table);
    if let Some(activity) = &mut all.activity {
        keep_most_conspicuous(activity);
    }
}

/// The number of requests that a shard has answered with success: its load.
pub fn answered_requests(status: &NodeStatus) -> u64 {
    let answers = ["reads", "writes", "pages", "transactions", "refused_transactions"];
    answers.iter().filter_map(|name| status.counter(name)).sum()
}

/// Each problem once, with its shards unless all have it.
fn problems(shards: &[&NodeStatus]) -> Vec<String> {
    let mut found: Vec<(&String, Vec<String>)> = Vec::new();
    for (index, shard) in shards.iter().enumerate() {
        let own = shard.problems.iter().map(|text| (text, vec![index.to_string()]));
        join(&mut found, own.collect(), |it| it.0, |all, one| all.1.extend(one.1));
    }
    let text = |(text, of): (&String, Vec<String>)| match of.len() {
        count if count >= shards.len() => text.clone(),
        1 => format!("{text} (shard {})", of[0]),
        _ => format!("{text} (shards {})", of.join(", ")),
    };
    found.into_iter().map(text).collect()
}

fn add_one(all: &mut NodeStatus, one: NodeStatus) {
    let gravity =
        |state: &str| ["serving", "degraded", "starting"].iter().position(|it| *it == state);
    if gravity(&one.state) > gravity(&all.state) {
        all.state = one.state;
    }
    all.epoch = all.epoch.min(one.epoch);
    all.incarnation = all.incarnation.max(one.incarnation);
    all.replica_vnodes += one.replica_vnodes;
    all.recovering_vnodes += one.recovering_vnodes;
    for member in &mut all.members {
        member.up &= one.members.iter().all(|it| it.node != member.node || it.up);
    }
    join(
        &mut all.tables,
        one.tables,
        |it| it.table,
        |all, one| {
            all.live_keys += one.live_keys;
            all.tombstones += one.tombstones;
            all.bytes += one.bytes;
        },
    );
    all.storage.disk_bytes += one.storage.disk_bytes;
    all.storage.memory_bytes += one.storage.memory_bytes;
    all.storage.log_sequence += one.storage.log_sequence;
    all.storage.unreadable += one.storage.unreadable;
    join(&mut all.counters, one.counters, |it| it.0.clone(), add_counter);
    join(
        &mut all.hints,
        one.hints,
        |it| (it.target, it.is_data),
        |all, one| {
            all.number += one.number;
            all.bytes += one.bytes;
            all.oldest_ms = all.oldest_ms.max(one.oldest_ms);
            all.per_second += one.per_second;
        },
    );
    add_scrub(&mut all.scrub, one.scrub);
    // A shard without a record has neither. The others alone would make a repair seem complete.
    all.repair = all.repair.take().zip(one.repair).map(|(all, one)| added_repair(all, one));
    if let (Some(all), Some(one)) = (&mut all.activity, one.activity) {
        all.hot_keys.extend(one.hot_keys);
        all.large_sets.extend(one.large_sets);
        all.slow_keys.extend(one.slow_keys);
        all.partitions.large.extend(one.partitions.large);
        all.partitions.dead_row_reads.extend(one.partitions.dead_row_reads);
        join(&mut all.exchanges, one.exchanges, |it| it.peer, add_exchange);
    }
}

/// Adds the entries of one shard to those with the same key, or appends them.
fn join<T, K: PartialEq>(
    all: &mut Vec<T>,
    more: Vec<T>,
    key: impl Fn(&T) -> K,
    add: impl Fn(&mut T, T),
) {
    for (at, one) in more.into_iter().enumerate() {
        // The lists of all shards are usually in the same order.
        let wanted = key(&one);
        match (at..all.len()).chain(0..at.min(all.len())).find(|it| key(&all[*it]) == wanted) {
            Some(found) => add(&mut all[found], one),
            None => all.push(one),
        }
    }
}

fn add_counter((name, all): &mut (String, u64), (_, one): (String, u64)) {
    *all = match name.as_str() {
        name if name.ends_with(LAG_ENTRY_END) || name.ends_with(DELAY_ENTRY_END) => one.max(*all),
        name if name.ends_with(SWEEP_ENTRY_END) => one.min(*all),
        _ => all.saturating_add(one),
    };
}

/// The slowest shard decides how far the scrub is.
fn add_scrub(all: &mut ScrubStatus, one: ScrubStatus) {
    let is_passing = |it: &ScrubStatus| it.began_ms > it.ended_ms;
    if (!is_passing(&one), one.permille) < (!is_passing(all), all.permille) {
        (all.began_ms, all.permille) = (one.began_ms, one.permille);
    }
    all.ended_ms = all.ended_ms.min(one.ended_ms);
    if !is_passing(&one) && all.permille == 0 {
        all.began_ms = all.began_ms.min(one.began_ms);
    }
    all.bytes += one.bytes;
    all.total_bytes += one.total_bytes;
    all.damaged += one.damaged;
    all.mended += one.mended;
    all.waiting += one.waiting;
    all.hidden = all.hidden.saturating_add(one.hidden);
    all.dropped += one.dropped;
}

fn added_repair(mut all: RepairStatus, one: RepairStatus) -> RepairStatus {
    // Each shard begins its exchanges after its own time.
    all.time = all.time.min(one.time);
    join(&mut all.peers, one.peers, |it| it.peer, add_exchange);
    all.vnodes.extend(one.vnodes);
    all.vnodes.sort_by_key(|it| (it.replication, it.vnode));
    all
}

fn add_exchange(all: &mut ExchangeStatus, one: ExchangeStatus) {
    all.ended = all.ended.min(one.ended);
    all.failure = all.failure.take().or(one.failure);
    all.running = [all.running, one.running].into_iter().flatten().reduce(|mut all, one| {
        all.began = all.began.min(one.began);
        all.vnodes += one.vnodes;
        all.left += one.left;
        all.keys += one.keys;
        all.bytes += one.bytes;
        all
    });
}

fn keep_most_conspicuous(activity: &mut Activity) {
    activity.hot_keys.sort_by_key(|it| Reverse(it.per_second));
    activity.hot_keys.truncate(KEYS_MAX);
    activity.large_sets.sort_by_key(|it| Reverse((it.siblings, it.bytes)));
    activity.large_sets.truncate(KEYS_MAX);
    activity.slow_keys.sort_by_key(|it| Reverse(it.took_us));
    activity.slow_keys.truncate(KEYS_MAX);
    let CostlyPartitions { large, dead_row_reads } = &mut activity.partitions;
    large.sort_by_key(|it| Reverse(it.weight));
    large.truncate(KEYS_MAX);
    dead_row_reads.sort_by_key(|it| Reverse(it.dead_rows));
    dead_row_reads.truncate(KEYS_MAX);
}
