//! The keys with the greatest recent values of a figure, such as the duration of a request.

use quoit_storage::layout::StoredKey;

use crate::time::Instant;

/// Maximum number of keys that are kept and reported.
const KEPT_MAX: usize = 10;

/// The greatest values of the last `AGE_MS_MAX` milliseconds, at most one for each key and kind.
#[derive(Debug, Default)]
pub(super) struct Peaks<const AGE_MS_MAX: u64>(Vec<Peak>);

#[derive(Debug)]
pub(super) struct Peak {
    pub(super) key: StoredKey,
    /// Tells two kinds of request apart, such as reads and writes.
    pub(super) kind: bool,
    pub(super) value: u64,
    pub(super) at: Instant,
}

impl<const AGE_MS_MAX: u64> Peaks<AGE_MS_MAX> {
    pub(super) fn note(&mut self, peak: Peak) {
        let kept = &mut self.0;
        kept.retain(|it| peak.at.ms_since(it.at) < AGE_MS_MAX);
        let same = kept.iter().position(|it| it.key == peak.key && it.kind == peak.kind);
        let least = (0..kept.len()).min_by_key(|at| kept[*at].value);
        match same.or(least.filter(|_| kept.len() == KEPT_MAX)) {
            Some(at) if kept[at].value > peak.value => {}
            Some(at) => kept[at] = peak,
            None => kept.push(peak),
        }
    }

    /// The recent values, the greatest first.
    pub(super) fn greatest(&mut self, now: Instant) -> &[Peak] {
        self.0.retain(|it| now.ms_since(it.at) < AGE_MS_MAX);
        self.0.sort_by_key(|it| std::cmp::Reverse(it.value));
        &self.0
    }
}
