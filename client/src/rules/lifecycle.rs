//! What a lifecycle rule deletes, and when.

use crate::WallTime;
use crate::objects::ObjectInfo;

const DAY_MS: u64 = 86_400_000;

/// An enabled lifecycle rule of a bucket.
#[derive(Debug, Clone)]
pub struct LifecycleRule {
    /// The rule concerns the keys that begin with this.
    pub prefix: String,
    /// When objects expire.
    pub end: Option<ObjectEnd>,
    /// The age at which incomplete uploads are aborted, in days.
    pub abort_days: Option<u32>,
}

/// When objects expire.
#[derive(Debug, Clone, Copy)]
pub enum ObjectEnd {
    /// At this age.
    Days(u32),
    /// At this time.
    Date(WallTime),
}

impl LifecycleRule {
    /// When an object expires by this rule, if it does.
    pub fn expiry(&self, key: &str, info: &ObjectInfo) -> Option<WallTime> {
        Some(match self.end.filter(|_| key.starts_with(&self.prefix))? {
            ObjectEnd::Days(days) => midnight_after(info.modified, days),
            ObjectEnd::Date(date) => date,
        })
    }

    /// Whether any object can have expired by this time.
    pub fn can_expire_by(&self, now: WallTime) -> bool {
        self.end.is_some_and(|end| !matches!(end, ObjectEnd::Date(date) if date > now))
    }

    /// When an upload is aborted that has begun at this time.
    pub fn abortion(&self, initiated: WallTime) -> Option<WallTime> {
        self.abort_days.map(|days| midnight_after(initiated, days))
    }
}

/// As in S3: the first midnight in UTC at which this number of days has passed.
fn midnight_after(time: WallTime, days: u32) -> WallTime {
    WallTime((time.0.div_ceil(DAY_MS) + u64::from(days)).saturating_mul(DAY_MS))
}
