//! Traces of expired values: pairs that have lost their bytes, and are otherwise unchanged.
//!
//! A trace is a tombstone with the dot and the expiry of the value. So it replaces what the value has replaced, has the same digest,
//! and is garbage-collected at the same time. No reader takes it for a value, whatever its clock says. In a merge, a trace wins
//! against its value.

use quoit_ring::HybridTime;

use super::{Content, SiblingSet, Version};

impl Version {
    /// Whether the pair is the trace of an expired value. The tombstone of a deletion has no expiry.
    pub fn is_trace(&self) -> bool {
        self.expires.is_some() && self.content == Content::Tombstone
    }
}

impl SiblingSet {
    /// The set with traces in place of the values that were written and have expired up to `until`. States keep their values while
    /// events, indexes or transactions need them.
    pub fn with_traces(mut self, until: HybridTime) -> Self {
        for version in &mut self.versions {
            let is_needed = version.extension.as_ref().is_some_and(|it| it.has_derived_entries());
            if !is_needed && version.expires.is_some_and(|end| end.max(version.dot.time) <= until) {
                version.content = Content::Tombstone;
            }
        }
        self
    }

    /// The set with traces in place of all values that have expired at `at`. This is for readers: no replica may store the result,
    /// because its clock may not have reached that time, and a round may need the values.
    pub fn without_expired(mut self, at: HybridTime) -> Self {
        for version in self.versions.iter_mut().filter(|version| !version.is_live(at)) {
            version.content = Content::Tombstone;
        }
        self
    }

    /// Whether one of the pairs is a trace.
    pub fn has_trace(&self) -> bool {
        self.versions.iter().any(Version::is_trace)
    }

    /// The set without the values of which another set has the traces.
    pub(super) fn with_traces_of(mut self, other: &Self) -> Self {
        for trace in other.versions.iter().filter(|version| version.is_trace()) {
            if let Ok(at) = self.versions.binary_search_by_key(&trace.dot, |version| version.dot) {
                self.versions[at].content = Content::Tombstone;
            }
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use quoit_ring::ConflictPolicy;

    use super::super::{Actor, Dot};
    use super::*;

    #[test]
    fn a_trace_wins_against_its_value_and_against_no_later_one() {
        let value = |time| {
            let dot = Dot { time: HybridTime(time), actor: Actor(1) };
            let content = Content::OutOfLine { length: 1 << 20, checksum: 7 };
            SiblingSet::of(Version::new(dot, content, Some(HybridTime(20))))
        };
        assert_eq!(value(10).with_traces(HybridTime(19)), value(10));
        assert_eq!(value(30).with_traces(HybridTime(20)), value(30), "written after that time");
        let trace = value(10).with_traces(HybridTime(20));
        assert!(trace.versions()[0].is_trace());
        for policy in [ConflictPolicy::Latest, ConflictPolicy::Siblings, ConflictPolicy::Register] {
            for (other, merged) in [(value(10), trace.clone()), (value(11), value(11))] {
                assert_eq!(trace.merge(&other, policy), merged);
                assert_eq!(other.merge(&trace, policy), merged);
            }
        }
    }
}
