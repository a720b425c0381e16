//! Readers beside the writer: the writer commits between any two accesses of a reader to the tables or to shared state.
//!
//! Each function of [`Reader`] runs in each story, and is interrupted at every access and at every pair of accesses.
//! Everything that the result claims must have been true at some moment of the read. The results of reads without
//! interruption tell what was true.

mod claims;
mod stories;

use std::cell::RefCell;
use std::rc::Rc;

use quoit_ring::Placement;

use super::out_of_line::{long, rig, write_long};
use super::*;
use crate::layout::vnode_range;
use crate::store::trust::ERA_ATTEMPTS_MAX;
use crate::version::{INLINE_BYTES_MAX, OutOfLineValue};
use claims::{Claims, FUNCTIONS, Function};
use stories::{STORIES, Story};

const VNODE: VnodeIndex = VnodeIndex(0);
const N: Placement = Placement::new(3);

thread_local! {
    /// What other threads would do before this thread's next access.
    static OTHERS: RefCell<Option<Box<dyn FnMut()>>> = const { RefCell::new(None) };
}

/// Marks a point at which other threads may run.
pub(in crate::store) fn let_others_run() {
    // The closure is taken out while it runs, so its own accesses are not interrupted.
    if let Some(mut others) = OTHERS.take() {
        others();
        OTHERS.set(Some(others));
    }
}

/// Runs `work`, and calls `others` before each of its accesses, with the number of accesses so far. Returns the result,
/// and the number of accesses.
pub(super) fn beside<T>(
    mut others: impl FnMut(usize) + 'static,
    work: impl FnOnce() -> T,
) -> (T, usize) {
    let accesses = Rc::new(RefCell::new(0));
    let counted = accesses.clone();
    OTHERS.set(Some(Box::new(move || others(counted.replace_with(|count| *count + 1)))));
    let result = work();
    OTHERS.set(None);
    (result, accesses.take())
}

/// Keys of the `latest` table in [`VNODE`], ascending.
fn near(number: u64) -> StoredKey {
    StoredKey::new(Token((number + 1) << 40), TableId(1), b"near", b"").unwrap()
}

fn whole_vnode() -> Range {
    let (from, to) = vnode_range(options().vnodes, VNODE);
    Range {
        vnode: VNODE,
        placement: N,
        rescaled: Vec::new(),
        floor: HybridTime::ZERO,
        from,
        to,
        parts: Vec::new(),
        newest: None,
    }
}

fn put_long(rig: &mut Rig, number: u64, time: u64) {
    assert!(is_merged(&rig.apply(write_long(&near(number), VersionVector::default(), time, 1))));
}

/// A store after the first steps of a story.
fn after(story: &Story, steps: usize) -> Rig {
    let mut rig = rig();
    (story.before)(&mut rig);
    (0..steps).for_each(|step| story.step(&mut rig, step));
    rig
}

/// Runs a function while the writer goes through a story: its first `split` steps before the access `first`, and the
/// others before the access `second`. Returns the claims, and the numbers of accesses and of steps that were made.
fn interrupted(
    story: &'static Story,
    function: &Function,
    (first, split, second): (usize, usize, usize),
) -> (Claims, usize, usize) {
    let mut rig = after(story, 0);
    let (reader, made) = (rig.reader.for_placement(N), Rc::new(RefCell::new(0)));
    let steps = made.clone();
    let writer = move |access| {
        let end = match access {
            _ if access == first => split,
            _ if access == second => story.steps.len(),
            _ => return,
        };
        (steps.replace(end)..end).for_each(|step| story.step(&mut rig, step));
    };
    let (claims, accesses) = beside(writer, || (function.call)(&reader));
    (claims, accesses, made.take())
}

/// Tries all interruptions of a function in a story. Returns the first claim that was never true.
fn false_claim(story: &'static Story, function: &Function) -> Option<String> {
    let count = story.steps.len();
    let at_moment = |steps| (function.call)(&after(story, steps).reader.for_placement(N));
    let moments: Vec<Claims> = (0..=count).map(at_moment).collect();
    let run = |schedule| {
        let (claims, accesses, steps) = interrupted(story, function, schedule);
        match claims.never_true(&moments[..=steps]) {
            Some(claim) => Err(format!("{}, {}, {schedule:?}: {claim}", story.name, function.name)),
            None => Ok(accesses),
        }
    };
    let all = || {
        let accesses = run((usize::MAX, 0, usize::MAX))?;
        assert!(accesses > 0, "{} makes an access", function.name);
        // An interruption before the first access would be a read without interruption.
        for first in 1..accesses {
            for split in 1..=count {
                let accesses = run((first, split, usize::MAX))?;
                for second in (first + 1..accesses).filter(|_| split < count) {
                    run((first, split, second))?;
                }
            }
        }
        Ok(())
    };
    all().err()
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn all_that_a_reader_claims_was_true_at_some_moment_of_the_read() {
    let pairs = STORIES.iter().flat_map(|story| FUNCTIONS.iter().map(move |it| (story, it)));
    let found: Vec<_> = pairs.filter_map(|(story, it)| false_claim(story, it)).collect();
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_read_in_the_middle_of_a_commit_sees_the_store_before_it_or_after_it() {
    for (story, function) in STORIES.iter().flat_map(|it| FUNCTIONS.iter().map(move |f| (it, f))) {
        for step in 0..story.steps.len() {
            let at = |steps| (function.call)(&after(story, steps).reader.for_placement(N));
            let moments = [at(step), at(step + 1)];
            let mut rig = after(story, step);
            let reader = rig.reader.for_placement(N);
            let read = move |_| {
                let claim = (function.call)(&reader).never_true(&moments);
                // The figures are counted one after the other.
                let claim = claim.filter(|_| function.name != "figures");
                assert_eq!(claim, None, "{}, step {step}, {}", story.name, function.name);
            };
            beside(read, || story.step(&mut rig, step));
        }
    }
}

#[test]
fn a_read_that_overlaps_one_era_after_the_other_ends_and_trusts_nothing() {
    let mut rig = rig();
    rig.apply(write(&near(0), 1, "one"));
    let reader = rig.reader.clone();
    let writer = move |_| {
        rig.writer.distrust(&[VnodeIndex(5)], Cause::Learning, Scope::All);
        rig.writer.commit().unwrap();
    };
    let read = || (reader.read(&near(0)), reader.survey(&whole_vnode(), 9).is_trusted);
    let (result, accesses) = beside(writer, read);
    assert_eq!(result, (Found::Unreadable, false));
    assert!(accesses > ERA_ATTEMPTS_MAX);
}

#[test]
fn pages_and_comparisons_keep_their_size_if_values_grow_during_the_read() {
    const BYTES_MAX: usize = 4 * INLINE_BYTES_MAX;
    let page = |reader: &Reader| {
        let (rows, more) = reader.page(TableId(1), PageRange::ALL, 9, BYTES_MAX, true).unwrap();
        (rows.into_iter().map(|row| row.read.values).collect::<Vec<_>>(), more)
    };
    let reconcile = |reader: &Reader| {
        let Reconciliation { rows, until, .. } =
            reader.reconcile(&whole_vnode(), &[], 9, BYTES_MAX);
        assert!(until.iter().all(|until| until == near(rows.len() as u64).bytes()));
        (rows.into_iter().map(|row| row.values).collect::<Vec<_>>(), until.is_some())
    };
    type Read = fn(&Reader) -> (Vec<Vec<OutOfLineValue>>, bool);
    for read in [page as Read, reconcile] {
        for at in 0.. {
            let mut rig = rig();
            (0..3).for_each(|number| put_long(&mut rig, number, 1));
            let reader = rig.reader.clone();
            let writer = move |access| {
                for key in (0..3).map(near).filter(|_| access == at) {
                    // The value's length grows with the actor.
                    let actor = INLINE_BYTES_MAX as u64 * 2;
                    rig.apply(write_long(&key, VersionVector::default(), 2, actor));
                }
            };
            let ((rows, more), accesses) = beside(writer, || read(&reader));
            let bytes: usize = rows.iter().flatten().map(|value| value.bytes.len()).sum();
            assert!(!rows.is_empty() && bytes <= BYTES_MAX, "{bytes} bytes at access {at}");
            assert_eq!(more, rows.len() < 3);
            if at >= accesses {
                break;
            }
        }
    }
}

#[test]
fn a_delayed_reader_sees_the_earlier_store_first_and_the_later_one_afterwards() {
    let mut rig = rig();
    rig.apply(write(&near(0), 1, "earlier"));
    let [at_once, after_one] = [0, 1].map(|accesses| rig.reader.delayed(&rig.tables, accesses));
    rig.apply(write(&near(0), 2, "later"));
    rig.writer.raise_floor(VNODE, HybridTime(2));
    rig.writer.commit().unwrap();
    assert_eq!(at_once.floor(VNODE), HybridTime::ZERO);
    assert_eq!(at_once.read(&near(0)), value("later", &near(0), 2));
    assert_eq!(after_one.read(&near(0)), value("earlier", &near(0), 1));
    assert_eq!(after_one.floor(VNODE), HybridTime(2));
    assert_eq!(after_one.read(&near(0)), value("later", &near(0), 2));
}
