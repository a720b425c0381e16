//! Quotas: the limits of a table's rate and size (`internals/quotas.md`).

use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

use crate::access::TENANTS_SINCE;
use crate::{ClusterRecord, Table};

/// Maximum number of quotas that outlive their tables. Only administrators set quotas, so no tenant can push out its own.
const KEPT_MAX: usize = 1_024;
/// A full table takes data again below this share of its limit, in percent. Without the gap, a table near its limit would change the
/// cluster record all the time.
const REOPENING_PERCENT: u128 = 95;

/// The limits of a table. They include its hidden tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Quota {
    /// Maximum number of units in a second, in each datacenter that counts separately. A request costs one unit, and one more for
    /// each 16 KiB that it reads or writes.
    pub rate_max: Option<NonZeroU64>,
    /// Maximum size of the keys and values, in all replicas together.
    pub bytes_max: Option<NonZeroU64>,
    /// Whether the table has reached [`Quota::bytes_max`], so that nodes refuse further data.
    pub is_full: bool,
}

/// A change of a [`Quota`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum QuotaChange {
    /// Sets [`Quota::rate_max`]; `None` removes the limit.
    Rate(Option<NonZeroU64>),
    /// Sets [`Quota::bytes_max`]; `None` removes the limit.
    Bytes(Option<NonZeroU64>),
    /// Reports the size of the table, as a node has measured it.
    #[doc(hidden)]
    Measured(u64),
}

impl ClusterRecord {
    /// Keeps the quota of a table that is dropped, so that its tenant does not escape it.
    pub fn keep_quota(&mut self, dropped: &Table) {
        if dropped.quota.is_set() {
            self.require_version(TENANTS_SINCE);
            let kept = &mut self.extension.get_or_insert_default().quotas;
            kept.drain(..kept.len().saturating_sub(KEPT_MAX - 1));
            kept.push((dropped.name.clone(), Quota { is_full: false, ..dropped.quota }));
        }
    }

    /// Takes the quota that a dropped table has left under this name.
    pub fn inherit_quota(&mut self, name: &str) -> Quota {
        let Some(extension) = &mut self.extension else { return Quota::default() };
        let at = extension.quotas.iter().position(|(kept, _)| kept == name);
        at.map_or_else(Quota::default, |at| extension.quotas.remove(at).1)
    }
}

impl Quota {
    /// Whether any limit is set.
    pub fn is_set(self) -> bool {
        self.rate_max.is_some() || self.bytes_max.is_some()
    }

    /// The quota after a change.
    #[must_use]
    pub fn changed(self, change: QuotaChange) -> Self {
        match change {
            QuotaChange::Rate(rate_max) => Self { rate_max, ..self },
            QuotaChange::Bytes(bytes_max) => {
                let is_raised = bytes_max.is_none() || bytes_max > self.bytes_max;
                Self { bytes_max, is_full: self.is_full && !is_raised, ..self }
            }
            QuotaChange::Measured(bytes) => {
                let percent = if self.is_full { REOPENING_PERCENT } else { 100 };
                let is_reached =
                    |most: NonZeroU64| u128::from(bytes) * 100 >= u128::from(most.get()) * percent;
                Self { is_full: self.bytes_max.is_some_and(is_reached), ..self }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_full_from_its_limit_on_until_it_is_below_95_percent_or_gets_more() {
        let (limit, size) =
            (|bytes| QuotaChange::Bytes(NonZeroU64::new(bytes)), QuotaChange::Measured);
        let mut quota = Quota::default();
        for (change, is_full) in [
            (size(u64::MAX), false),
            (limit(100), false),
            (size(99), false),
            (size(100), true),
            (size(95), true),
            (size(94), false),
            (size(200), true),
            (limit(50), true),
            (limit(300), false),
            (size(300), true),
            (limit(0), false),
        ] {
            quota = quota.changed(change);
            assert_eq!(quota.is_full, is_full, "{change:?}");
        }
    }
}
