//! The out-of-line values of a read. A replica's answer may contain the dot of such a value without the value
//! itself: only some replicas are asked for values, and one message may not have room for all. This file finds out
//! which values are missing and fetches them, and selects the values that a repaired replica needs.

use bytes::Bytes;
use quoit_ring::{HybridTime, NodeId};
use quoit_storage::codec;
use quoit_storage::version::{Actor, Dot, OutOfLineValue};

use super::super::portion;
use super::{FETCH_SLOT, FETCHES_MAX, Phase, ReadOperation};
use crate::messages::operation::Progress;
use crate::messages::peer::{Detail, Refusal, WireSet, out_of_line_values};
use crate::shard::raised_floors::RaisedFloors;
use crate::turn::Turn;

impl ReadOperation {
    /// Keeps the values of an answer, and returns its encoded set. Only this node's replica is asked for parts.
    pub(super) fn take_values(&mut self, (set, values): WireSet, is_own: bool) -> Bytes {
        for value in out_of_line_values(values) {
            if is_own && super::part::is_part(&value, &set) {
                self.part = Some(Box::new(value));
            } else if !self.has_value(value.dot) {
                self.values.push(value);
            }
        }
        set
    }

    fn has_value(&self, dot: Dot) -> bool {
        self.values.iter().any(|value| value.dot == dot)
    }

    /// Fetches a missing value from a replica whose set contains its dot. If there is none, asks a replica that
    /// was not read before.
    pub(super) fn fetch(
        &mut self,
        missing: Dot,
        turn: &mut Turn<'_>,
        floors: &RaisedFloors,
    ) -> Progress {
        self.fetches += 1;
        // A replica sends the values after a dot. So ask for those after the value that precedes the missing one (inner
        // `None`: the missing one is the first). The outer `None` means that the set lacks the missing value.
        let preceding = |set: &Bytes| {
            let set = codec::decode(set).ok().filter(|set| set.holds(missing))?;
            let earlier =
                set.out_of_line().map(|version| version.dot).take_while(|dot| *dot < missing);
            Some(earlier.last())
        };
        let holder = self.answers.iter().find_map(|(node, set)| {
            let may_have_it =
                !self.failed_fetches.contains(node) && turn.cluster.is_reachable(*node);
            Some((*node, preceding(set).filter(|_| may_have_it)?))
        });
        let from = holder.filter(|_| self.fetches <= FETCHES_MAX);
        self.phase = Phase::Fetching { from: from.map(|(node, _)| node) };
        if let Some((node, after)) = from {
            self.send_read(node, FETCH_SLOT, Detail::Values, after, turn);
        } else if !self.ask_next(turn) {
            self.trouble
                .get_or_insert_with(|| "no replica has sent an intact copy of a value".to_owned());
        }
        self.conclude(turn, floors)
    }

    /// A replica that was asked for a missing value, or read again, has answered.
    pub(super) fn on_fetched(
        &mut self,
        node: NodeId,
        read: Result<WireSet, Refusal>,
        floor: HybridTime,
        turn: &mut Turn<'_>,
        floors: &RaisedFloors,
    ) -> Progress {
        let Phase::Fetching { from } = &mut self.phase else { return Progress::Continue };
        if *from != Some(node) {
            return Progress::Continue;
        }
        match read {
            Ok(set) => {
                self.floors.note(node, floor);
                self.tally.count(node);
                let brings_more = set.1.iter().any(|(time, actor, _)| {
                    !self.has_value(Dot { time: *time, actor: Actor(*actor) })
                });
                let set = self.take_values(set, false);
                let is_same = |(other, before): &(NodeId, Bytes)| {
                    *other == node && codec::has_same_pairs(before, &set)
                };
                if brings_more && self.answers.iter().any(is_same) {
                    // The set is unchanged: this is the next part of the same values, not a repeated attempt.
                    self.fetches -= 1;
                }
                self.answers.retain(|(other, _)| *other != node);
                self.answers.push((node, set));
            }
            Err(refusal) => {
                self.failed_fetches.push(node);
                return self.on_refused(node, &refusal, turn, floors);
            }
        }
        self.evaluate(turn, floors)
    }

    /// The first out-of-line value that was not received, among the siblings of a set up to the dot `until`
    /// (`None`: all).
    pub(super) fn missing(&self, set: &Bytes, until: Option<Dot>) -> Option<Dot> {
        if !codec::has_out_of_line(set) {
            return None;
        }
        let set = codec::decode(set).ok()?;
        let mut wanted =
            portion::siblings_until(&set, until).iter().filter(|version| version.is_out_of_line());
        wanted.find(|version| !self.has_value(version.dot)).map(|version| version.dot)
    }

    /// The out-of-line values of `set` that a replica lacks whose own set is `other`.
    pub(super) fn lacked(&self, set: &Bytes, other: &Bytes) -> Vec<OutOfLineValue> {
        if !codec::has_out_of_line(set) {
            return Vec::new();
        }
        let (Ok(set), Ok(other)) = (codec::decode(set), codec::decode(other)) else {
            return Vec::new();
        };
        let lacked = |dot| set.holds(dot) && !other.holds(dot);
        self.values.iter().filter(|value| lacked(value.dot)).cloned().collect()
    }
}
