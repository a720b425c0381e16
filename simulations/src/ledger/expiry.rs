//! Values with a time to live: until when a read must return them, and from when on it must not.

use super::{Ledger, TableKey, Write};
use crate::invariants::{Verdict, expiry};
use crate::plan::Action;

impl Ledger {
    /// Whether the clocks of this run are good enough to judge when values expire.
    pub(super) fn judges_expiry(&self) -> bool {
        self.expiry_error_us.is_some()
    }

    /// Whether a value may have expired by this time. Its time to live begins no earlier than the
    /// write.
    pub(super) fn may_have_expired(&self, write: &Write, at_us: u64) -> bool {
        let is_register = self.is_register(write.table_key.0);
        let early_us = self.register_early_us.filter(|_| is_register).or(self.expiry_error_us);
        match (write.ttl_ms, early_us) {
            (None, _) => false,
            (Some(_), None) => true,
            (Some(ttl_ms), Some(error_us)) => at_us + error_us >= write.began + ttl_ms * 1_000,
        }
    }

    /// Checks that a read returned no value that had expired before the read began. The time to
    /// live begins no later than the acknowledgement. Idempotent writes are not judged: a
    /// repetition starts the time to live again.
    pub(super) fn judge_expiry(
        &self,
        table_key: TableKey,
        read: &[u32],
        began_us: u64,
        verdict: &mut Verdict,
    ) {
        let Some(error_us) = self.expiry_error_us else { return };
        for id in read {
            let write = &self.writes[id];
            if let (Some(ttl_ms), Some(acknowledged_us)) = (write.ttl_ms, write.acknowledged)
                && write.action != Action::PutIdempotent
            {
                let ends_us = acknowledged_us + ttl_ms * 1_000 + error_us;
                expiry::check(verdict, began_us <= ends_us, || {
                    format!("a read of {table_key:?} at {began_us} us gives {id}: {write:?}")
                });
            }
        }
    }
}
