use quoit_ring::TableId;

use super::model::Model;
use super::*;
use crate::file_list::tests::{piece, sixteenths};
use crate::file_list::{FamilyId, FileList};

const LIMITS: Limits = Limits { job_bytes: 10_000, slack_bytes: 0, memory_bytes: u64::MAX };
const IDLE: Situation<'static> =
    Situation { limits: LIMITS, running: &[], reclaimed_age: None, is_short_of_space: false };

/// A base of 16 files with 3,000 bytes each, and flushes of these sizes.
fn family(flushes: impl IntoIterator<Item = u64>) -> Family {
    let mut family = Family::default();
    let base = (0..16).map(|at| piece(at, sixteenths(at, at + 1), 3_000));
    family.add_merge(&sixteenths(0, 16), BASE..=BASE, base.collect());
    for (number, bytes) in (16..).zip(flushes) {
        family.add_flush(vec![piece(number, sixteenths(0, 16), bytes)]);
    }
    family
}

fn chosen(family: &Family, situation: &Situation<'_>) -> Option<(KeyRange, RangeInclusive<u64>)> {
    choose(family, situation).map(|job| (job.range, job.ages))
}

/// Carries out all jobs, with results of 16 bytes. Returns their number.
fn settle(family: &mut Family, situation: &Situation<'_>) -> usize {
    let merge = |number: &u64| {
        let Some(Job { range, ages, .. }) = choose(family, situation) else { return false };
        family.add_merge(&range, ages, vec![piece(1 << 40 | number, range.clone(), 16)]);
        true
    };
    (0..1_000).take_while(merge).count()
}

#[test]
fn groups_are_the_digits_of_a_counter() {
    let groups = [(1, 8), (8, 9), (9, 16), (1, 33), (97, 105)].map(|(a, b)| group_of(a, b));
    assert_eq!(groups, [1..=8, 1..=32, 9..=16, 1..=128, 97..=128]);
}

#[test]
fn a_group_is_merged_when_it_is_complete_and_the_newest_goes_first() {
    assert_eq!(chosen(&family([16; 7]), &IDLE), None);
    assert_eq!(chosen(&family([16; 9]), &IDLE), Some((sixteenths(0, 16), 1..=8)));
    assert_eq!(chosen(&family([16; 32]), &IDLE), Some((sixteenths(0, 16), 25..=32)));
    assert_eq!(backlog(&family([16; 9]), LIMITS), Backlog { runs: 10, bytes: 128, lag: 0 });
}

#[test]
fn a_third_of_the_base_is_merged_into_it_in_small_jobs_without_the_negligible_runs() {
    assert_eq!(chosen(&family([8_000, 7_900]), &IDLE), None);
    let family = family([8_000, 8_000, 100]);
    assert_eq!(chosen(&family, &IDLE), Some((sixteenths(0, 2), 0..=2)));
    let limits = Limits { slack_bytes: 17_000, ..LIMITS };
    assert_eq!(chosen(&family, &Situation { limits, ..IDLE }), None);
}

#[test]
fn a_job_ends_at_the_roundest_border_that_leaves_it_half_of_its_size() {
    let limits = Limits { job_bytes: 50_000, ..LIMITS };
    assert_eq!(
        chosen(&family([17_000]), &Situation { limits, ..IDLE }).unwrap().0,
        sixteenths(0, 8)
    );
}

#[test]
fn running_jobs_share_no_keys_of_the_same_age() {
    let (family, mut running) = (family([17_000].into_iter().chain([16; 15])), Vec::new());
    while let Some(job) = choose(&family, &Situation { running: &running, ..IDLE }) {
        running.push(job);
    }
    let jobs: Vec<_> = running.into_iter().map(|job| (job.range, job.ages)).collect();
    let bases = (0..8).map(|at| (sixteenths(2 * at, 2 * at + 2), 0..=1));
    assert_eq!(jobs, [(sixteenths(0, 16), 9..=16)].into_iter().chain(bases).collect::<Vec<_>>());
}

#[test]
fn on_a_nearly_full_disk_the_base_goes_first() {
    let family = family([17_000].into_iter().chain([16; 15]));
    assert!(
        choose(&family, &Situation { is_short_of_space: true, ..IDLE })
            .unwrap()
            .drops_removals(&family)
    );
}

#[test]
fn a_reclaim_leaves_only_the_base_and_later_runs() {
    let mut family = family([16; 3]);
    assert_eq!(settle(&mut family, &Situation { reclaimed_age: Some(2), ..IDLE }), 8);
    assert_eq!(family.runs().iter().map(|run| run.age).collect::<Vec<_>>(), [BASE, 3]);
}

#[test]
fn later_flushes_never_make_a_reclaim_merge_a_stack_twice() {
    let (mut family, situation) = (family([16; 3]), Situation { reclaimed_age: Some(3), ..IDLE });
    family.add_merge(&sixteenths(0, 8), BASE..=3, vec![piece(50, sixteenths(0, 8), 24_000)]);
    (60..65).for_each(|number| family.add_flush(vec![piece(number, sixteenths(0, 16), 16)]));
    settle(&mut family, &situation);
    assert!(
        family.files().contains_key(&50)
            && family.runs().iter().all(|it| !(1..=3).contains(&it.age))
    );
}

#[test]
fn a_job_that_is_due_takes_no_stack_along_that_only_a_reclaim_needs() {
    let mut family = family([]);
    family.add_flush(vec![piece(16, sixteenths(0, 1), 2_000), piece(17, sixteenths(1, 16), 15)]);
    let job = choose(&family, &Situation { reclaimed_age: Some(1), ..IDLE }).unwrap();
    assert_eq!((job.range, job.is_reclaim), (sixteenths(0, 1), false));
}

#[test]
fn a_part_of_wide_files_needs_space_for_their_rest() {
    let family = family([1_600; 8]);
    let space = |to, ages, written| space_to_finish(&family, (&sixteenths(0, to), ages), written);
    // New keys; the same keys in each flush; the whole files; overwrites of the base.
    assert_eq!([space(4, 1..=8, 3_200), space(4, 1..=8, 400)], [Some(9_600), Some(1_200)]);
    assert_eq!([space(16, 1..=8, 12_800), space(4, 0..=8, 12_000)], [None, None]);
}

#[test]
fn a_job_takes_only_the_runs_whose_blocks_fit_into_its_memory() {
    let ages = |memory_bytes| {
        let limits = Limits { memory_bytes, ..LIMITS };
        choose(&family([16; 8]), &Situation { limits, ..IDLE }).unwrap().ages
    };
    assert_eq!([0, 6 * 4_096, 8 * 4_096].map(ages), [1..=4, 1..=6, 1..=8]);
}

#[test]
fn a_job_that_has_ended_inside_a_stack_is_continued_there() {
    let mut family = Family::default();
    (0..8).for_each(|number| family.add_flush(vec![piece(number, sixteenths(0, 16), 16)]));
    family.add_merge(&sixteenths(0, 5), 1..=8, vec![piece(8, sixteenths(0, 5), 40)]);
    let limits = Limits { slack_bytes: 1_000, ..LIMITS };
    assert_eq!(chosen(&family, &Situation { limits, ..IDLE }), Some((sixteenths(5, 16), 1..=8)));
}

#[test]
fn writers_never_wait_for_a_group_that_is_incomplete() {
    // The runs after 2^21 - 1 flushes that were too small for the base.
    let mut family = family([]);
    let sizes = (0..9).rev().flat_map(|tier| [8 << (2 * tier); 3]).chain([1; 7]);
    for (number, flushes) in (16..).zip(sizes) {
        family.add_flush(vec![piece(number, sixteenths(0, 16), 16)]);
        (1..flushes).for_each(|_| family.add_flush(Vec::new()));
    }
    assert_eq!(backlog(&family, LIMITS).runs, 35);
    settle(&mut family, &IDLE);
    assert!(backlog(&family, LIMITS).runs < RUNS_SLOW);
}

#[test]
fn files_are_cut_at_round_tokens_and_inside_a_partition_only_when_they_are_full() {
    let key = |token: u64, sort: &[u8]| [&token.to_be_bytes(), sort].concat();
    let cut = |start: u64, bytes, one: &[u8], next: &[u8]| {
        cut_between((&Border::of_token(start << 60), bytes), (one, next), 800)
    };
    let around = |start, bytes, at: u64| {
        cut(start, bytes, &key((at << 60) - 9, b""), &key((at << 60) + 9, b""))
    };
    let border = |at: u64| Some(Border::of_token(at << 60));
    assert_eq!([around(0, 399, 4), around(0, 400, 4)], [None, border(4)]);
    assert_eq!([around(0, 799, 6), around(0, 800, 6)], [None, border(6)]);
    assert_eq!([around(7, 99, 8), around(7, 100, 8)], [None, border(8)]);
    let inside = |bytes| cut(0, bytes, &key(5, b"abc"), &key(5, b"abzzz"));
    assert_eq!([inside(799), inside(800)], [None, Some(Border::before(&key(5, b"abz")))]);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn steady_writes_cost_few_rewrites_few_runs_and_little_space() {
    const FLUSH_BYTES: u64 = 128 << 20;
    const FLUSHES: u64 = 1_500;
    let data_bytes = 500 * FLUSH_BYTES;
    let mut model = Model::new(data_bytes, FLUSH_BYTES);
    for _ in 0..FLUSHES {
        model.flush();
        while let Some(job) = model.next_job() {
            assert!(job.bytes <= model.limits.job_bytes, "{job:?}");
            model.merge(&job);
        }
        assert!(model.file_bytes() < data_bytes / 2 * 3 && model.family.files().len() < 1_000);
    }
    assert!(model.written_bytes < 8 * FLUSHES * FLUSH_BYTES, "{}", model.written_bytes);
    assert!(model.runs_max <= 16, "{}", model.runs_max);
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn compactions_that_fall_behind_do_not_neglect_the_base() {
    const FLUSH_BYTES: u64 = 128 << 20;
    let data_bytes = 500 * FLUSH_BYTES;
    let mut model = Model::new(data_bytes, FLUSH_BYTES);
    for _ in 0..1_500 {
        // Writers wait only as long as they must.
        model.flush();
        while backlog(&model.family, model.limits).lag > 0 {
            model.merge(&model.next_job().expect("writers wait"));
        }
        assert!(model.file_bytes() < 7 * data_bytes / 4, "{}", model.file_bytes());
    }
}

#[test]
fn a_file_of_the_base_is_rewritten_once_a_quarter_is_masked_or_by_a_reclaim() {
    let mut family = Family::default();
    let base = vec![piece(0, sixteenths(0, 8), 4_000), piece(1, sixteenths(8, 16), 4_000)];
    family.add_merge(&sixteenths(0, 16), BASE..=BASE, base);
    family.mask(&[sixteenths(2, 3)]);
    assert_eq!((chosen(&family, &IDLE), has_reclaimable(&family, BASE)), (None, true));
    let reclaim = Situation { reclaimed_age: Some(BASE), ..IDLE };
    assert_eq!(chosen(&family, &reclaim), Some((sixteenths(0, 8), 0..=0)));
    family.mask(&[sixteenths(5, 7)]);
    assert_eq!(chosen(&family, &IDLE), Some((sixteenths(0, 8), 0..=0)));
    assert_eq!((settle(&mut family, &IDLE), has_reclaimable(&family, BASE)), (1, false));
}

#[test]
fn tables_leave_the_shared_family_together_in_jobs_that_meet_no_other() {
    let (one, other) = (FamilyId::Table(TableId(1)), FamilyId::Table(TableId(2)));
    let mut list = FileList::of_shared(family([1_600]));
    let idle = Outlook { job_bytes: 10_000, running: &[], reclaim: None, is_short_of_space: false };
    assert_eq!(separation(&list, &idle), None);
    let jobs = |list: &FileList| -> Vec<_> {
        let chosen = separation(list, &idle).unwrap();
        chosen.into_iter().map(|(id, job)| (id, job.range, job.ages)).collect()
    };
    let shared = |range| (FamilyId::Shared, range, 0..=1);
    list.add_family(TableId(1));
    assert_eq!(jobs(&list), [shared(sixteenths(0, 3)), (one, sixteenths(0, 3), 0..=0)]);
    let running = [separation(&list, &idle).unwrap()];
    assert_eq!(separation(&list, &Outlook { running: &running, ..idle }), None);
    assert!(!running[0][&one].drops_removals(&list.families()[&one]));

    let two = sixteenths(0, 2).end;
    list.family_mut(one).unwrap().shared_from = two.clone();
    list.add_family(TableId(2));
    assert_eq!(jobs(&list), [shared(sixteenths(0, 2)), (other, sixteenths(0, 2), 0..=0)]);
    list.family_mut(other).unwrap().shared_from = two;
    let both = [one, other].map(|id| (id, sixteenths(2, 5), 0..=0));
    assert_eq!(jobs(&list)[1..], both);
}

#[test]
fn the_family_with_most_runs_goes_first_and_a_reclaim_last() {
    let mut list = FileList::of_shared(family([16; 2]));
    let ids = [1, 2].map(|id| FamilyId::Table(TableId(id)));
    for (table, flushes) in [(1, 8), (2, 9)] {
        list.add_family(TableId(table));
        *list.family_mut(FamilyId::Table(TableId(table))).unwrap() = family(vec![16; flushes]);
    }
    let (backlogs, mut running) = (Backlogs::of(&list, LIMITS), Vec::new());
    assert_eq!(backlogs.total(), Backlog { runs: 10, bytes: 256, lag: 0 });
    for expected in [ids[1], ids[0], FamilyId::Shared] {
        let (job_bytes, reclaim) = (LIMITS.job_bytes, Some((FamilyId::Shared, 2)));
        let outlook = Outlook { job_bytes, running: &running, reclaim, is_short_of_space: false };
        let chosen = choose_among(&list, &backlogs, &outlook).unwrap();
        assert!(chosen.keys().eq([&expected]));
        running.push(chosen);
    }
}
