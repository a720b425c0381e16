//! Restores of volumes that stop, accepted losses, and the cost of empty space.

use std::pin::pin;
use std::sync::Arc;

use futures_util::future::{Either, select};
use quoit_protocol::Limits;
use quoit_ring::{Companion, Epoch, Gap, Table, VnodeIndex};
use quoit_volumes::{Content, Device, Error, REGION_BYTES, Restoration, Stretch, Tuning, Volumes};

use super::{DAY_MS, Memory, TABLE, record, wait};

const SIZE: u64 = 64 << 30;

fn volumes_in(memory: &Arc<Memory>) -> Volumes {
    let record = memory.state().record.clone();
    Volumes::new(memory.clone(), TABLE, &record)
}

fn open(memory: &Arc<Memory>) -> Device {
    let tuning = Tuning { block_sectors: 1, ..Tuning::of(&Limits::default()) };
    wait(volumes_in(memory).open("disk", true, tuning)).unwrap()
}

fn close(device: &Device) {
    let Either::Right((closed, _)) = wait(select(Box::pin(device.run()), Box::pin(device.close())));
    closed.unwrap();
}

/// A cluster with the volume `disk`, which has one piece in each of its first regions.
fn with_pieces(count: u64) -> Arc<Memory> {
    let memory = Memory::new();
    wait(volumes_in(&memory).create("disk", SIZE)).unwrap();
    let device = open(&memory);
    for region in 0..count {
        wait(device.write(region * REGION_BYTES, &[1; 512], false)).unwrap();
    }
    close(&device);
    memory
}

fn piece_count(memory: &Memory) -> usize {
    memory.state().live(Companion::Pieces.of(TABLE)).count()
}

/// Copies a volume with three pieces, but does not publish it.
fn begin_restore(target: &Arc<Memory>) -> Restoration {
    let backup = with_pieces(3);
    let restore =
        wait(Restoration::begin(&volumes_in(&backup), volumes_in(target), ("disk", "disk"), false))
            .unwrap();
    for (key, piece) in backup.state().live(Companion::Pieces.of(TABLE)) {
        wait(restore.copy(key, piece.value.clone())).unwrap();
    }
    restore
}

/// Lets time go by before a step of the nodes' pass. Returns the number of pieces that are left.
fn pass_after(memory: &Arc<Memory>, ms: u64) -> usize {
    memory.state().now_ms += ms;
    wait(volumes_in(memory).collect_vnode(VnodeIndex(0))).unwrap();
    piece_count(memory)
}

#[test]
fn a_silent_restore_loses_its_pieces_and_publishes_nothing() {
    let memory = with_pieces(1);
    let restore = begin_restore(&memory);
    assert_eq!(restore.replaced(), ["disk"]);
    assert_eq!(wait(volumes_in(&memory).collect()), Ok(0));
    assert_eq!(pass_after(&memory, 10_000), 4);
    assert_eq!(wait(volumes_in(&memory).collect()), Ok(3));
    wait(restore.heartbeat());
    assert!(matches!(wait(restore.finish()), Err(Error::Invalid(_))));

    begin_restore(&memory);
    assert_eq!(pass_after(&memory, 300_000), 1);
    assert_eq!(wait(volumes_in(&memory).delete("disk", true)), Ok(true));
}

#[test]
fn a_running_restore_keeps_its_pieces_although_the_time_leaps() {
    let memory = with_pieces(1);
    let volumes = volumes_in(&memory);
    let restore = begin_restore(&memory);
    memory.state().now_ms += DAY_MS;
    wait(select(pin!(volumes.collect()), pin!(restore.heartbeat())));
    assert_eq!((wait(restore.finish()), piece_count(&memory)), (Ok(()), 3));
}

#[test]
fn the_reservation_of_an_earlier_release_ends_by_a_command_or_after_a_day() {
    let memory = with_pieces(1);
    let begin_without_heartbeat = || {
        begin_restore(&memory);
        memory.state().rows.retain(|(_, key), _| !key.partition.starts_with(b"restore/"));
    };
    begin_without_heartbeat();
    assert_eq!(wait(volumes_in(&memory).collect()), Ok(3));
    begin_without_heartbeat();
    assert_eq!([0, DAY_MS / 2, DAY_MS / 2].map(|ms| pass_after(&memory, ms)), [4, 4, 1]);
}

#[test]
fn an_abandoned_restore_into_a_new_table_can_be_repeated() {
    let memory = Memory::new();
    assert_eq!((wait(begin_restore(&memory).abandon()), piece_count(&memory)), (Ok(()), 0));
    assert_eq!((wait(begin_restore(&memory).finish()), piece_count(&memory)), (Ok(()), 3));
}

#[test]
fn a_pass_without_dead_pieces_makes_no_change_of_the_catalog_begin_again() {
    let memory = with_pieces(3);
    memory.state().rivals.push(Box::new(|| panic!("the pass has written the catalog")));
    for vnode in record().vnodes.all() {
        assert_eq!(wait(volumes_in(&memory).collect_vnode(vnode)), Ok(0));
    }
}

#[test]
fn the_requests_for_empty_space_do_not_grow_with_its_size() {
    let memory = with_pieces(1);
    let before = memory.state().requests;
    let device = open(&memory);
    let mut offset = 0;
    while offset < SIZE {
        offset += wait(device.stretches(offset, SIZE - offset)).unwrap()[0].bytes;
    }
    wait(open(&memory).write_zeros(0, SIZE, false)).unwrap();
    assert!(memory.state().requests - before < 100);
}

#[test]
fn a_map_and_a_discard_find_all_data_during_the_scans_and_afterwards() {
    let memory = with_pieces(32);
    let device = open(&memory);
    // The other regions of this virtual node come after several pages.
    wait(device.write(0, &vec![1; 600 * 512], false)).unwrap();
    close(&device);
    let device = open(&memory);
    let data_count =
        || wait(device.stretches(0, SIZE)).unwrap().iter().filter(|it| !it.is_hole).count();
    assert_eq!([(); 4].map(|()| data_count()), [32; 4]);
    wait(device.write(40 * REGION_BYTES, &[1; 512], false)).unwrap();
    assert_eq!(data_count(), 33);
    wait(device.write_zeros(0, SIZE, false)).unwrap();
    assert_eq!(data_count(), 0);
}

#[test]
fn a_fenced_device_takes_no_collected_region_for_empty() {
    let memory = with_pieces(1);
    let fenced = open(&memory);
    let device = open(&memory);
    wait(device.write_zeros(0, REGION_BYTES, false)).unwrap();
    close(&device);
    assert_eq!(wait(fenced.stretches(0, SIZE)), Err(Error::Fenced));
}

#[test]
fn provisioned_zeros_are_no_hole() {
    let device = open(&with_pieces(1));
    wait(device.write_all(&[(0, Content::Zeros(2_048))], false)).unwrap();
    assert_eq!(
        wait(device.stretches(0, 2_048)).unwrap(),
        [Stretch { bytes: 2_048, is_hole: false }]
    );
    assert_eq!(wait(device.read(0, 2_048)).unwrap().concat(), [0; 2_048]);
}

#[test]
fn a_collection_goes_on_after_a_virtual_node_that_fails() {
    let memory = with_pieces(32);
    wait(volumes_in(&memory).delete("disk", true)).unwrap();
    memory.state().unreachable = Some(VnodeIndex(0));
    assert!(wait(volumes_in(&memory).collect()).is_err());
    memory.state().unreachable = None;
    assert_eq!(pass_after(&memory, 0), 0);
}

#[test]
fn a_read_of_4_kib_moves_less_than_16() {
    let memory = with_pieces(0);
    let open =
        || wait(volumes_in(&memory).open("disk", true, Tuning::of(&Limits::default()))).unwrap();
    let (bytes, writer) = (Vec::from_iter((0..32_768_u32).flat_map(u32::to_be_bytes)), open());
    wait(writer.write(0, &bytes, false)).unwrap();
    close(&writer);
    let reader = open();
    memory.state().got_bytes = 0;
    assert_eq!(wait(reader.read(8_704, 4_096)).unwrap().concat(), bytes[8_704..][..4_096]);
    assert!((4_096..=16 << 10).contains(&memory.state().got_bytes));
}

/// Deletes the keys of a partition, and notes that in the record as an accepted loss does.
fn lose(memory: &Memory, partition: &[u8]) {
    let state = &mut *memory.state();
    state.rows.retain(|(_, key), _| key.partition != partition);
    let record = &mut state.record;
    let gap = Gap::new(Epoch(record.epoch.0 + 1), record.vnodes, &[], &[record.token(partition)]);
    record.epoch = gap.epoch;
    let mut table = record.tables.pop().unwrap_or(Table::new(TABLE, "disk", Default::default()));
    table.gaps.push(gap);
    record.tables.push(table);
}

/// The first byte of a sector in a region.
fn byte_at(device: &Device, region: u64, sector: u64) -> Result<u8, Error> {
    Ok(wait(device.read(region * REGION_BYTES + sector * 512, 512))?[0][0])
}

#[test]
fn a_lost_region_answers_with_an_error_until_it_is_written_again() {
    let memory = with_pieces(3);
    let volumes = volumes_in(&memory);
    wait(volumes.snapshot("disk", "before")).unwrap();
    let earlier = open(&memory);
    lose(&memory, &1_u32.to_be_bytes());
    assert_eq!(byte_at(&earlier, 1, 0), Err(Error::Interrupted));

    let device = open(&memory);
    assert_eq!(
        [0, 1, 2, 3].map(|it| byte_at(&device, it, 0)),
        [Ok(1), Err(Error::Lost), Ok(1), Ok(0)]
    );
    // A copy that skips holes must meet the error too.
    let stretches = wait(device.stretches(REGION_BYTES, REGION_BYTES)).unwrap();
    assert_eq!(stretches, [Stretch { bytes: REGION_BYTES, is_hole: false }]);
    wait(device.write(REGION_BYTES, &[2; 512], false)).unwrap();
    wait(device.write_zeros(REGION_BYTES + 512, 512, false)).unwrap();
    close(&device);
    wait(volumes.collect()).unwrap();
    wait(volumes.clone_image("disk", "clone")).unwrap();
    wait(volumes.create("new", SIZE)).unwrap();
    let sectors = |name, salvages| {
        let tuning = Tuning { salvages, ..Tuning::of(&Limits::default()) };
        let device = wait(volumes.open(name, true, tuning)).unwrap();
        [0, 1, 2].map(|sector| byte_at(&device, 1, sector).ok())
    };
    assert_eq!(["disk", "clone"].map(|it| sectors(it, false)), [[Some(2), Some(0), None]; 2]);
    assert_eq!((sectors("disk@before", false), sectors("new", false)), ([None; 3], [Some(0); 3]));
    assert_eq!(sectors("disk", true), [Some(2), Some(0), Some(0)]);

    lose(&memory, &2_u32.to_be_bytes());
    assert_eq!(sectors("disk", false), [Some(2), Some(0), None]);
}

#[test]
fn a_lost_cut_concerns_all_regions() {
    let memory = with_pieces(2);
    lose(&memory, b"cut/2");
    for _ in 0..2 {
        assert_eq!(
            [0, 1].map(|it| byte_at(&open(&memory), it, 0)),
            [const { Err(Error::Lost) }; 2]
        );
    }
}

#[test]
fn a_backup_from_after_a_loss_has_the_same_errors_and_one_from_before_has_none() {
    let (backup, target) = (with_pieces(2), with_pieces(1));
    lose(&backup, &1_u32.to_be_bytes());
    let restore = wait(Restoration::begin(
        &volumes_in(&backup),
        volumes_in(&target),
        ("disk", "disk"),
        false,
    ))
    .unwrap();
    for (key, piece) in backup.state().live(Companion::Pieces.of(TABLE)) {
        wait(restore.copy(key, piece.value.clone())).unwrap();
    }
    wait(restore.finish()).unwrap();
    assert_eq!([0, 1].map(|it| byte_at(&open(&target), it, 0)), [Ok(1), Err(Error::Lost)]);

    wait(begin_restore(&backup).finish()).unwrap();
    assert_eq!([1, 3].map(|it| byte_at(&open(&backup), it, 0)), [Ok(1), Ok(0)]);
}

#[test]
fn a_loss_during_a_restore_concerns_its_images_whatever_is_deleted_meanwhile() {
    let memory = with_pieces(1);
    let restore = begin_restore(&memory);
    lose(&memory, &1_u32.to_be_bytes());
    wait(volumes_in(&memory).delete("disk", true)).unwrap();
    wait(restore.finish()).unwrap();
    assert_eq!([0, 1].map(|it| byte_at(&open(&memory), it, 0)), [Ok(1), Err(Error::Lost)]);
}
