//! What the writer does during a read.

use quoit_ring::NodeId;

use super::*;
use crate::layout::HintKind;

/// The nodes for which data is kept.
pub(super) const PRIMARIES: [NodeId; 2] = [NodeId(2), NodeId(3)];

/// A state of the store, and the commits that follow it.
pub(super) struct Story {
    pub(super) name: &'static str,
    pub(super) before: fn(&mut Rig),
    /// Each step is one commit.
    pub(super) steps: &'static [fn(&mut Rig)],
}

impl Story {
    pub(super) fn step(&self, rig: &mut Rig, step: usize) {
        self.steps[step](rig);
        rig.writer.commit().unwrap();
    }
}

pub(super) static STORIES: [Story; 11] = [
    Story {
        name: "a refill ends",
        before: |rig| {
            put(rig, 0, 1);
            rig.writer.lose_all();
            rig.writer.commit().unwrap();
        },
        steps: &[|rig| fill(rig, 2), |rig| rig.writer.trust(VNODE)],
    },
    Story {
        name: "a virtual node is handed over, deleted and copied again",
        before: |rig| fill(rig, 1),
        steps: &[
            |rig| _ = rig.writer.distrust(&[VNODE], Cause::Learning, Scope::All),
            forget,
            |rig| fill(rig, 2),
            |rig| rig.writer.trust(VNODE),
        ],
    },
    Story {
        name: "one batch distrusts and deletes",
        before: |rig| fill(rig, 1),
        steps: &[|rig| {
            rig.writer.distrust(&[VNODE], Cause::Learning, Scope::All);
            forget(rig);
        }],
    },
    Story {
        name: "another virtual node moves",
        before: |rig| fill(rig, 1),
        steps: &[
            |rig| _ = rig.writer.distrust(&[VnodeIndex(5)], Cause::Learning, Scope::All),
            |rig| rig.writer.trust(VnodeIndex(5)),
        ],
    },
    Story {
        name: "a write arrives, and the floor passes it",
        before: |rig| put(rig, 0, 1),
        steps: &[|rig| fill(rig, 2), |rig| rig.writer.raise_floor(VNODE, HybridTime(2))],
    },
    Story {
        name: "a long value is deleted and garbage-collected",
        before: |rig| put_long(rig, 0, 1),
        steps: &[
            |rig| {
                let version =
                    Version { content: Content::Tombstone, ..version(&near(0), 2, 1, "") };
                rig.writer.prepare(merge(&near(0), SiblingSet::of(version)));
            },
            |rig| rig.writer.raise_floor(VNODE, HybridTime(2)),
            |rig| drop(rig.writer.prepare(mutation(&near(0), Change::Collect))),
        ],
    },
    Story {
        name: "a long value is replaced again and again",
        before: |rig| put_long(rig, 0, 1),
        steps: &[|rig| put_long(rig, 0, 2), |rig| put_long(rig, 0, 3)],
    },
    Story {
        name: "a long value is replaced, and its key is marked",
        before: |rig| put_long(rig, 0, 1),
        steps: &[|rig| {
            rig.writer.prepare(write_long(&near(0), VersionVector::default(), 2, 1));
            rig.writer.mark_incomplete(near(0), N).unwrap();
        }],
    },
    Story {
        name: "a value arrives before its set, and the set replaces a damaged one",
        before: |rig| {
            put(rig, 0, 1);
            rig.flush();
            rig.tables.damage(near(0).bytes());
        },
        steps: &[
            |rig| {
                let values = vec![long(&near(0), 2, 1).1];
                rig.writer.prepare(Mutation { values, ..mutation(&near(0), Change::KeepValues) });
            },
            |rig| {
                drop(rig.writer.prepare(rebuild(&near(0), SiblingSet::of(long(&near(0), 2, 1).0))))
            },
        ],
    },
    Story {
        name: "a block is cut out, and its key is refilled",
        before: |rig| fill(rig, 1),
        steps: &[
            |rig| rig.writer.distrust_ranges(&[lost()]),
            |rig| {
                forget(rig);
                rig.writer.report_loss(&[lost()]);
            },
            |rig| fill(rig, 1),
            |rig| rig.writer.trust(VNODE),
        ],
    },
    Story {
        name: "data for other nodes is taken and handed over",
        before: |rig| {
            keep_for(rig, PRIMARIES[0], 1);
            rig.writer.commit().unwrap();
        },
        steps: &[
            |rig| keep_for(rig, PRIMARIES[1], 2),
            |rig| {
                let (kind, target) = (HintKind::StandIn, PRIMARIES[0]);
                let hint = Hint { kind, target, time: HybridTime(1), key: near(0) };
                rig.writer.change_hints([], [&hint]).unwrap();
                rig.writer.change_hints([&Hint { kind: HintKind::Reference, ..hint }], []).unwrap();
            },
        ],
    },
];

fn put(rig: &mut Rig, number: u64, time: u64) {
    rig.apply(merge(&near(number), set(&near(number), time, "short")));
}

/// Merges both keys in one batch, as a refill does.
fn fill(rig: &mut Rig, time: u64) {
    for key in [near(0), near(1)] {
        rig.writer.prepare(merge(&key, set(&key, time, "short")));
    }
    rig.writer.commit().unwrap();
}

fn forget(rig: &mut Rig) {
    rig.writer.forget(&near(0)).unwrap();
}

fn lost() -> std::ops::Range<Bytes> {
    near(0).bytes().clone()..near(1).bytes().clone()
}

fn keep_for(rig: &mut Rig, primary: NodeId, time: u64) {
    let mutation = merge(&near(0), set(&near(0), time, "kept"));
    let write = FallbackWrite { primary, time: HybridTime(time), mutation };
    assert!(is_merged(&rig.writer.write_as_fallback(write).0));
}
