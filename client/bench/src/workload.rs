//! The workloads of a benchmark: the core workloads of YCSB (Cooper et al., "Benchmarking Cloud Serving Systems
//! with YCSB", 2010; the parameters are those of its repository), and six that consist of a single kind of
//! operation.
//!
//! YCSB's values have ten fields of 100 bytes. Here a value is one string of bytes, which is always read and
//! written as a whole.

use quoit_client::ConflictPolicy;
use serde::{Deserialize, Serialize};

use crate::keys::Distribution;
use crate::random::Random;

/// The mix of operations in a benchmark. `a` to `f` are YCSB's core workloads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Workload {
    /// Writes only.
    Put,
    /// Reads only.
    Get,
    /// Additions to counters, in a table with the policy `register`.
    Add,
    /// Writes on the condition that the key has a value, in a table with the policy `register`. They cost as much as a
    /// compare-and-set, and always succeed.
    Cas,
    /// Reads, each followed by a write on the condition that the key has not changed since, in a table with the policy
    /// `register`. Both are repeated until the write succeeds.
    Update,
    /// Transactions that write two keys, each like `cas`. With few --accounts, they wait for each other.
    Transact,
    /// Half reads, half writes.
    A,
    /// 95 % reads, 5 % writes.
    B,
    /// Reads only, as `get`, but of zipfian keys.
    C,
    /// 95 % reads, the latest keys most often; 5 % inserts of new keys.
    D,
    /// 95 % scans of 1 to 100 items within a partition key, 5 % inserts of new items.
    E,
    /// Half reads, half read-modify-writes with the context of what was read.
    F,
}

/// A kind of operation. Results are reported separately for each kind, in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    /// A read of a key.
    Get,
    /// A write of an existing key.
    Put,
    /// A write of a new key.
    Insert,
    /// A read of consecutive items of a partition key.
    Scan,
    /// A read, and a write that replaces what was read, measured as one operation.
    ReadModifyWrite,
    /// An addition to a counter.
    Add,
    /// A write on a condition that is true.
    Cas,
    /// Two such writes in one transaction.
    Transaction,
}

impl Kind {
    /// Returns the name for reports and files.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Put => "put",
            Self::Insert => "insert",
            Self::Scan => "scan",
            Self::ReadModifyWrite => "read-modify-write",
            Self::Add => "add",
            Self::Cas => "cas",
            Self::Transaction => "transaction",
        }
    }
}

impl Workload {
    /// Returns the value of `--workload` that selects this workload.
    pub(crate) fn name(self) -> String {
        name_of(self)
    }

    /// Returns the percentage of each kind of operation.
    fn shares(self) -> &'static [(Kind, u64)] {
        match self {
            Self::Put => &[(Kind::Put, 100)],
            Self::Get | Self::C => &[(Kind::Get, 100)],
            Self::Add => &[(Kind::Add, 100)],
            Self::Cas => &[(Kind::Cas, 100)],
            Self::Update => &[(Kind::ReadModifyWrite, 100)],
            Self::Transact => &[(Kind::Transaction, 100)],
            Self::A => &[(Kind::Get, 50), (Kind::Put, 50)],
            Self::B => &[(Kind::Get, 95), (Kind::Put, 5)],
            Self::D => &[(Kind::Get, 95), (Kind::Insert, 5)],
            Self::E => &[(Kind::Scan, 95), (Kind::Insert, 5)],
            Self::F => &[(Kind::Get, 50), (Kind::ReadModifyWrite, 50)],
        }
    }

    /// Draws the kind of the next operation.
    pub(crate) fn draw(self, random: &mut Random) -> Kind {
        let mut remaining = random.below(100);
        for (kind, share) in self.shares() {
            if remaining < *share {
                return *kind;
            }
            remaining -= share;
        }
        unreachable!("the shares of {self:?} add up to a hundred")
    }

    /// Returns the default of `--distribution`.
    pub(crate) fn default_distribution(self) -> Distribution {
        match self {
            Self::Put | Self::Get | Self::Add | Self::Cas | Self::Update | Self::Transact => {
                Distribution::Uniform
            }
            Self::A | Self::B | Self::C | Self::E | Self::F => Distribution::Zipfian,
            Self::D => Distribution::Latest,
        }
    }

    /// Returns the default of `--table`. Workloads share a table only if they use the same form of keys and the
    /// same conflict policy.
    pub(crate) fn default_table(self) -> &'static str {
        match self {
            Self::E => "bench-scans",
            Self::F => "bench-siblings",
            Self::Add => "bench-counters",
            Self::Cas | Self::Update | Self::Transact => "bench-registers",
            Self::Put | Self::Get | Self::A | Self::B | Self::C | Self::D => "bench",
        }
    }

    /// Whether all keys must exist before the measurement.
    pub(crate) fn needs_keys(self) -> bool {
        !matches!(self, Self::Put | Self::Add)
    }

    /// Whether the workload scans, so that many items must share a partition key.
    pub(crate) fn scans(self) -> bool {
        self == Self::E
    }

    /// Returns the conflict policy of a table that is created for this workload.
    pub(crate) fn default_policy(self) -> ConflictPolicy {
        match self {
            Self::Add | Self::Cas | Self::Update | Self::Transact => ConflictPolicy::Register,
            Self::F => ConflictPolicy::Siblings,
            Self::Put | Self::Get | Self::A | Self::B | Self::C | Self::D | Self::E => {
                ConflictPolicy::Latest
            }
        }
    }

    /// Whether a table with this policy supports the workload. Updates could be lost in a `latest` table.
    pub(crate) fn supports(self, policy: ConflictPolicy) -> bool {
        match self {
            Self::Add | Self::Cas | Self::Update | Self::Transact => {
                policy == ConflictPolicy::Register
            }
            Self::F => policy != ConflictPolicy::Latest,
            Self::Put | Self::Get | Self::A | Self::B | Self::C | Self::D | Self::E => true,
        }
    }
}

/// Returns the word that selects a value on the command line.
pub(crate) fn name_of(value: impl clap::ValueEnum) -> String {
    value.to_possible_value().expect("no value is skipped").get_name().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_of_operations_are_drawn_according_to_their_shares() {
        for workload in [Workload::A, Workload::B, Workload::D, Workload::E, Workload::F] {
            let mut random = Random::new(5, 0);
            let draws = 20_000;
            let mut seen = std::collections::BTreeMap::<Kind, u32>::new();
            for _ in 0..draws {
                *seen.entry(workload.draw(&mut random)).or_default() += 1;
            }
            assert_eq!(seen.len(), workload.shares().len(), "{workload:?}");
            assert_eq!(workload.shares().iter().map(|(_, share)| share).sum::<u64>(), 100);
            for (kind, share) in workload.shares() {
                let percent = f64::from(seen[kind]) * 100.0 / f64::from(draws);
                assert!((percent - *share as f64).abs() < 1.5, "{workload:?}: {percent} {kind:?}");
            }
        }
    }
}
