//! When a written value expires: what a write can state, and how the message carries it.

use quoit_ring::HybridTime;
use serde::{Deserialize, Serialize};

/// When a written value expires. The nodes judge it by the clock on which most of them agree.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub enum Expiry {
    /// After the table's default time to live, or never if the table has none.
    #[default]
    TableDefault,
    /// Never, even if the table has a default time to live.
    Never,
    /// After this time, in milliseconds: at least 1.
    AfterMs(u64),
    /// At this time, in milliseconds since 1970: at most 2^48 - 1, in the year 10889. If the time has passed, the
    /// write replaces earlier values, and its own value is never read.
    AtMs(u64),
}

/// The expiry of a value that was read, to the millisecond.
impl From<Option<HybridTime>> for Expiry {
    fn from(expires: Option<HybridTime>) -> Self {
        expires.map_or(Self::Never, |time| Self::AtMs(time.wall().0))
    }
}

/// The fields `ttl_ms` and `expiry` of a [`Write`]. The second one is left at its default if the first one can
/// state the expiry. [`Write::stated_expiry`] is the reverse.
///
/// [`Write`]: crate::Write
/// [`Write::stated_expiry`]: crate::Write::stated_expiry
pub fn fields(expiry: Expiry) -> (Option<u64>, Expiry) {
    match expiry {
        Expiry::AfterMs(ttl_ms) => (Some(ttl_ms), Expiry::TableDefault),
        Expiry::TableDefault | Expiry::Never | Expiry::AtMs(_) => (None, expiry),
    }
}

pub(crate) fn is_table_default(expiry: &Expiry) -> bool {
    *expiry == Expiry::TableDefault
}
