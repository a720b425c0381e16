//! Short sequences of operations on keys that nobody else uses. The races with a worker last for a grace period, and competing
//! operations seldom leave a key alone for so long.

use quoit_core::random::Random;

use super::{Delays, Emphasis, Guard, KEYS, ObjectAction, ObjectOperation};
use crate::plan::narrow;

/// The index of the first key of the stories in a bucket.
pub(super) const FIRST_KEY: usize = 6;
/// A put that meets no rival sends fewer requests than this.
const PUT_REQUESTS_MAX: u64 = 10;

/// Operations on one key, each with its milliseconds after the beginning.
type Story = Vec<(u64, ObjectAction, Delays)>;

pub(super) fn add(
    operations: &mut Vec<ObjectOperation>,
    emphasis: Emphasis,
    (length_ms, grace_ms): (u64, u64),
    random: &mut Random,
) {
    let tell = |operations: &mut Vec<ObjectOperation>, key, begin_ms, story: Story| {
        for (after_ms, action, delays) in story {
            let (at_ms, id) = (begin_ms + after_ms, 4 * narrow(operations.len() as u64));
            operations.push(ObjectOperation { at_ms, id, client: 1, key, action, delays });
        }
    };
    match emphasis {
        Emphasis::Bucket => {
            for key in FIRST_KEY..KEYS.len() {
                let mut begin_ms = random.below(grace_ms);
                while begin_ms + 5 * grace_ms < length_ms {
                    let story = match random.below(4) {
                        0 => slow_reader(ObjectAction::Put(400, Guard::Any), grace_ms / 2),
                        1 => {
                            slow_reader(ObjectAction::PutInParts, grace_ms + random.below(grace_ms))
                        }
                        // The put outlasts its permitted silence, a pass of the worker, and the grace period.
                        _ => stalled_put(16, 5 * grace_ms, ObjectAction::Get(false), random),
                    };
                    tell(operations, key, begin_ms, story);
                    begin_ms += 6 * grace_ms;
                }
            }
        }
        Emphasis::Deletion => {
            // A bucket is deleted only once, so the story comes first.
            let story = stalled_put(5, grace_ms / 2, ObjectAction::Close, random);
            if random.below(2) == 0 {
                operations.iter_mut().for_each(|it| it.at_ms = it.at_ms.max(grace_ms));
                tell(operations, 0, 0, story);
            }
        }
        Emphasis::Both | Emphasis::OrderedTable => {}
    }
}

/// A put pauses before one of its requests, and another operation comes meanwhile.
fn stalled_put(bytes: u32, most_ms: u64, meanwhile: ObjectAction, random: &mut Random) -> Story {
    let stalls_at = Some(random.below(PUT_REQUESTS_MAX));
    vec![
        (
            0,
            ObjectAction::Put(bytes, Guard::Any),
            Delays { most_ms, stalls_at, ..Delays::default() },
        ),
        (most_ms / 2, meanwhile, Delays::default()),
        (most_ms + 400, ObjectAction::Get(false), Delays::default()),
    ]
}

/// An object is deleted just after a slow reader has begun.
fn slow_reader(put: ObjectAction, after_ms: u64) -> Story {
    let operations = [
        (0, put),
        (after_ms, ObjectAction::Get(true)),
        (after_ms + 30, ObjectAction::Delete(Guard::Any)),
    ];
    operations.map(|(after_ms, action)| (after_ms, action, Delays::default())).into()
}
