//! The requests for which a pool of the node has had no room.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::series::AddMetric;

/// For how long the status reports a refusal.
const REPORTED: Duration = Duration::from_secs(60);
/// Maximum length of a client's name in the status. A stranger can claim any name.
const NAME_CHARACTERS_MAX: usize = 64;

/// The series `pool_refusals`, and the latest refusal of each pool.
#[derive(Debug)]
pub struct Refusals {
    counts: Family<[(&'static str, &'static str); 1], Counter>,
    latest: Mutex<BTreeMap<&'static str, (Instant, String)>>,
}

impl Refusals {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let counts = registry.add(
            "pool_refusals",
            "Requests that were refused because their client has its share of a pool",
        );
        Self { counts, latest: Mutex::default() }
    }

    /// Counts a refusal.
    pub fn count(&self, pool: &'static str, client: &str) {
        self.counts.get_or_create(&[("pool", pool)]).inc();
        let client = client.chars().take(NAME_CHARACTERS_MAX).collect();
        self.latest
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(pool, (Instant::now(), client));
    }

    pub(crate) fn problems(&self) -> Vec<String> {
        let latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = latest.iter().filter(|(_, (at, _))| at.elapsed() < REPORTED);
        let text = |(pool, (_, client)): (&&str, &(Instant, String))| {
            format!(
                "it has refused {client:?} in the last minute, which has its share of the {pool}: have that client send less at a time, or see \"Pools\" in reference/limits.md"
            )
        };
        recent.map(text).collect()
    }
}
