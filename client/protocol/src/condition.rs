//! The logic of conditional puts in `siblings` tables, without I/O. The client library and the simulator both use it.
//! `register` tables have exact conditions instead (see [`crate::change`]).
//!
//! A conditional put reads the key, writes it with the context of this read, and reads it again. It guarantees one
//! thing: of several writers that start from the same state, **at most one is told that its condition held**. The
//! proof: of any two writers, consider the one whose write was acknowledged last. Its second read begins after both
//! acknowledgements, so it meets the other write on some replica, and finds the trace of that write even if the
//! value was replaced since.
//!
//! The guarantee is that of a lock which possibly nobody gets: it may happen that no writer succeeds, but never
//! two. No value is overwritten unseen in either case. That some writer always succeeds would take consensus
//! (Herlihy, "Wait-free synchronization", 1991).
//!
//! The trace of a deleted write is garbage-collected some day. So the three steps together must not take longer
//! than traces are certain to be kept. The same holds for the time since an earlier reading that found no trace of
//! any write; see [`is_traced`].
//!
//! Writers may use different levels, so it is not enough that R + W > N holds for each of them: the reads of one
//! writer must meet the writes of the other. [`levels`] and [`levels_in`] ensure that.

use quoit_ring::{
    ClusterRecord, ConflictPolicy, HybridTime, Level, LevelError, Table, TableOptions,
};

use crate::{Got, Seen};

/// Why a table cannot support conditional puts at these levels. The text says what would help.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotPromised {
    /// In a `latest` table one of two concurrent writes leaves no trace.
    #[error(
        "it keeps only the latest write, so one of two concurrent writes could be lost unnoticed; create a \
         table with the policy `siblings`, or with the policy `register`, whose conditions are exact"
    )]
    Latest,
    /// With sloppy quorums a read and a write may reach different nodes.
    #[error(
        "its quorums are sloppy, so a read may miss an acknowledged write; create a table with strict \
         quorums"
    )]
    Sloppy,
    /// The table cannot offer this level.
    #[error("{0}")]
    Level(LevelError),
}

/// The levels at which a conditional put reads and writes. `read` and `write` are the caller's levels for other
/// requests.
///
/// Levels below a majority are raised to [`Level::Quorum`], higher ones are kept. Any two majorities overlap, so
/// each read and each write of a conditional put meets each write of every other one, whatever the levels of its
/// caller are.
pub fn levels(
    options: &TableOptions,
    read: Level,
    write: Level,
) -> Result<(Level, Level), NotPromised> {
    check_table(options)?;
    let required = |level: Level| level.required(options.replication).map_err(NotPromised::Level);
    let majority = required(Level::Quorum)?;
    let raised = |level| Ok(if required(level)? < majority { Level::Quorum } else { level });
    Ok((raised(read)?, raised(write)?))
}

/// The same as [`levels`] for a table of this record, also if datacenters count separately.
///
/// Majorities of single datacenters do not meet each other. So local levels are raised to [`Level::Quorum`], which is
/// more than half of all replicas. [`Level::EachQuorum`] is kept, because it is more than that.
pub fn levels_in(
    record: &ClusterRecord,
    table: &Table,
    read: Level,
    write: Level,
) -> Result<(Level, Level), NotPromised> {
    let options = &table.options;
    // A fixed number may be no majority any more, and this record may not show that yet. No level is lowered.
    let replicas = match record.is_separate() {
        true => u8::try_from(record.replicas_in_all(table.placement())).unwrap_or(u8::MAX),
        false => table.replicas_max(),
    };
    let relative = |level: Level| match (level, level.required(replicas)) {
        (Level::One | Level::Two | Level::Three | Level::Exactly(_), Ok(asked))
            if table.is_rescaled =>
        {
            if asked > replicas / 2 + 1 {
                Level::All
            } else {
                Level::Quorum
            }
        }
        _ => level,
    };
    let (read, write) = (relative(read), relative(write));
    if !record.is_separate() {
        return levels(options, read, write);
    }
    check_table(options)?;
    let raised = |level: Level| match level {
        Level::LocalOne | Level::LocalQuorum => Ok(Level::Quorum),
        Level::Quorum | Level::EachQuorum | Level::All => Ok(level),
        Level::One | Level::Two | Level::Three | Level::Exactly(_) => {
            let required = level.required(replicas).map_err(NotPromised::Level)?;
            Ok(if required > replicas / 2 { level } else { Level::Quorum })
        }
    };
    Ok((raised(read)?, raised(write)?))
}

fn check_table(options: &TableOptions) -> Result<(), NotPromised> {
    if options.policy == ConflictPolicy::Latest {
        return Err(NotPromised::Latest);
    }
    if options.sloppy {
        return Err(NotPromised::Sloppy);
    }
    Ok(())
}

/// The result of a read, as far as conditions depend on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct State<'a> {
    /// Number of live values.
    pub values: usize,
    /// Context of the reading.
    pub context: &'a [u8],
}

impl<'a> From<&'a Got> for State<'a> {
    fn from(got: &'a Got) -> Self {
        Self { values: got.siblings.len(), context: &got.context }
    }
}

/// The condition of a conditional put.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Condition<'a> {
    /// The key has no value.
    Absent,
    /// The key has not changed since the reading that returned this context.
    Unchanged(&'a [u8]),
}

impl Condition<'_> {
    /// Whether the first read fulfils the condition.
    pub fn is_met(&self, found: State<'_>) -> bool {
        match self {
            Self::Absent => found.values == 0,
            Self::Unchanged(context) => *context == found.context,
        }
    }
}

/// Length of the intervals at whose ends nodes garbage-collect traces of deleted values: 2 to the power of this, in
/// milliseconds.
pub const TRACE_MS_BITS: u32 = 20;
/// Minimum age of a trace that may be garbage-collected. A little lower than the age that nodes use, because clocks
/// differ.
pub const TRACE_MS_MIN: u64 = 60_000;
/// How far the time of a later write may be behind that of an earlier reading, if another node coordinates it.
const LAG_MS: u64 = 5_000;

/// Whether a write after `then` would still have left a trace at `now`, even if its value was deleted at once. Both
/// times are those of readings. `least_ms` is the minimum age of traces that nodes may garbage-collect
/// ([`TRACE_MS_MIN`]).
pub fn is_traced(then: HybridTime, now: HybridTime, least_ms: u64) -> bool {
    let stretch = |ms: u64| ms >> TRACE_MS_BITS;
    stretch(now.wall().0.saturating_sub(least_ms)) <= stretch(then.wall().0.saturating_sub(LAG_MS))
}

/// Whether no other writer has written the key between the two reads of a conditional put.
///
/// `before` is the context of the first read, `written` that of the acknowledged write, and `after` the result of
/// the second read. It is not enough that only one value is left: a third writer may have read two values and
/// replaced them by one.
pub fn is_alone(before: &[u8], written: &[u8], after: State<'_>) -> bool {
    let seen = Seen::of_context;
    let (Some(mut known), Some(own), Some(found)) =
        (seen(before), seen(written), seen(after.context))
    else {
        return false;
    };
    known.join(&own);
    after.values == 1 && !found.is_partial() && known.covers(&found)
}

#[cfg(test)]
mod tests {
    use bytes::{BufMut, Bytes, BytesMut};
    use quoit_ring::layout::separated;
    use quoit_ring::{TableId, WallTime};

    use super::*;
    use crate::record::tests::record_of_two_datacenters;

    fn context(entries: &[(u64, u64)]) -> Bytes {
        let mut context = BytesMut::new();
        let entries = entries.iter().map(|&(actor, time)| (actor, HybridTime(time)));
        Seen::put(HybridTime::ZERO, entries, &mut context);
        context.put_u64_le(7);
        context.freeze()
    }

    fn siblings(replication: u8) -> TableOptions {
        TableOptions { replication, policy: ConflictPolicy::Siblings, ..TableOptions::default() }
    }

    #[test]
    fn numbers_become_relative_levels_that_are_no_lower_once_n_has_changed() {
        let table = Table { is_rescaled: true, ..Table::new(TableId(1), "t", siblings(3)) };
        let record = ClusterRecord { layout: None, ..record_of_two_datacenters() };
        let levels = levels_in(&record, &table, Level::Two, Level::Three);
        assert_eq!(levels.ok(), Some((Level::Quorum, Level::All)));
    }

    #[test]
    fn each_conditional_put_meets_the_writes_of_every_other_one_whatever_their_levels() {
        let all = [
            Level::One,
            Level::Two,
            Level::Three,
            Level::Quorum,
            Level::All,
            Level::LocalOne,
            Level::LocalQuorum,
            Level::EachQuorum,
        ];
        for replication in 1..=9 {
            let options = siblings(replication);
            let count = |level: Level| level.required(replication).expect("the table gives it");
            let possible = all.iter().filter(|level| level.required(replication).is_ok());
            let pairs =
                possible.clone().flat_map(|read| possible.clone().map(move |write| (read, write)));
            let used: Vec<(u8, u8)> = pairs
                .map(|(read, write)| {
                    let (read_used, write_used) =
                        levels(&options, *read, *write).expect("it is promised");
                    assert!(count(read_used) >= count(*read) && count(write_used) >= count(*write));
                    (count(read_used), count(write_used))
                })
                .collect();
            for (read, own_write) in &used {
                for (_, write) in &used {
                    assert!(read + write > replication, "N={replication}: {read} + {write}");
                    assert!(
                        own_write + write > replication,
                        "N={replication}: {own_write} + {write}"
                    );
                }
            }
        }
    }

    #[test]
    fn a_deletion_is_traced_for_a_minute_at_least_and_until_its_stretch_of_time_ends() {
        let at = |ms| HybridTime::at(WallTime(ms));
        let end = 5 << TRACE_MS_BITS;
        let is_traced = |then, now| is_traced(at(then), at(now), TRACE_MS_MIN);
        assert!(is_traced(end - 1, end - 1 + TRACE_MS_MIN));
        assert!(!is_traced(end - 1, end + TRACE_MS_MIN));
        let next = end + LAG_MS;
        assert!(is_traced(next, end + TRACE_MS_MIN + (1 << TRACE_MS_BITS) - 1));
        assert!(!is_traced(next, end + TRACE_MS_MIN + (1 << TRACE_MS_BITS)));
        assert!(
            !is_traced(next - 1, end + TRACE_MS_MIN),
            "a later write may be from before the end"
        );
    }

    #[test]
    fn higher_levels_are_kept_and_impossible_ones_refused() {
        let four = siblings(4);
        assert_eq!(levels(&four, Level::One, Level::All), Ok((Level::Quorum, Level::All)));
        assert_eq!(levels(&four, Level::Three, Level::Two), Ok((Level::Three, Level::Quorum)));
        assert_eq!(levels(&siblings(1), Level::One, Level::One), Ok((Level::One, Level::One)));
        let refused = levels(&siblings(2), Level::Three, Level::One);
        assert!(matches!(refused, Err(NotPromised::Level(_))), "{refused:?}");
        let sloppy = TableOptions { sloppy: true, ..siblings(3) };
        assert_eq!(levels(&sloppy, Level::All, Level::All), Err(NotPromised::Sloppy));
        let latest = TableOptions::default();
        assert_eq!(levels(&latest, Level::All, Level::All), Err(NotPromised::Latest));
    }

    #[test]
    fn levels_of_single_datacenters_are_raised_because_their_majorities_do_not_meet() {
        let one = record_of_two_datacenters();
        let separate = separated(one.clone(), 3).expect("six members");
        let table = Table::new(TableId(1), "t", siblings(3));
        let used = |level| {
            let levels = levels_in(&separate, &table, level, Level::All).expect("it is promised");
            assert_eq!(levels.1, Level::All);
            levels.0
        };
        for (level, expected) in [
            (Level::One, Level::Quorum),
            (Level::Three, Level::Quorum),
            (Level::Exactly(4), Level::Exactly(4)),
            (Level::LocalOne, Level::Quorum),
            (Level::LocalQuorum, Level::Quorum),
            (Level::Quorum, Level::Quorum),
            (Level::EachQuorum, Level::EachQuorum),
        ] {
            assert_eq!(used(level), expected, "{level}");
        }
        let beyond = levels_in(&separate, &table, Level::Exactly(7), Level::All);
        assert!(matches!(beyond, Err(NotPromised::Level(_))), "{beyond:?}");
        let local = (Level::LocalQuorum, Level::LocalOne);
        let expected = levels(&table.options, local.0, local.1);
        assert_eq!(levels_in(&one, &table, local.0, local.1), expected);
    }

    #[test]
    fn a_writer_notices_other_writes_whatever_the_key_holds_after_them() {
        let (before, written) = (context(&[(1, 5)]), context(&[(2, 9)]));
        let alone = |values, entries: &[(u64, u64)]| {
            let context = context(entries);
            is_alone(&before, &written, State { values, context: &context })
        };
        assert!(alone(1, &[(1, 5), (2, 9)]));
        assert!(!alone(2, &[(2, 9), (3, 8)]), "two stand side by side");
        assert!(!alone(1, &[(2, 9), (3, 8), (4, 10)]), "a third has made one of two");
        assert!(!alone(1, &[(1, 6), (2, 9)]), "one has written again");
        assert!(!alone(0, &[(2, 9), (3, 10)]), "it is deleted");
    }
}
