use proptest::prelude::*;

use super::*;
use crate::{ClusterId, Member, RingKey, Zone, assignment};

const N1: NodeId = NodeId(1);

fn count(count: u32) -> ShardCount {
    ShardCount::new(count).expect("a power of two")
}

fn shard(index: usize, of: u32) -> ShardId {
    count(of).all().nth(index).expect("there is such a shard")
}

fn record(vnodes: u32) -> ClusterRecord {
    let member = Member {
        id: N1,
        address: ([127, 0, 0, 1], 7_000).into(),
        zone: Zone { datacenter: "d".to_owned(), rack: "r".to_owned() },
        capacity: 1,
    };
    let vnodes = VnodeCount::new(vnodes).expect("a power of two");
    assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 1, vec![member])
        .expect("one member is enough")
}

fn incarnations(record: &ClusterRecord, of: u32) -> Vec<u64> {
    count(of).all().map(|shard| record.incarnation_of(N1, shard)).collect()
}

#[test]
fn the_number_of_shards_is_a_power_of_two_and_only_grows() {
    for wrong in [0, 3, 128, 256, 257] {
        assert_eq!(ShardCount::new(wrong), Err(ShardCountError::Impossible(wrong)));
    }
    assert_eq!(
        [0, 1, 3, 16, 31, 999].map(|it| ShardCount::at_most(it).get()),
        [1, 1, 2, 16, 16, 64]
    );
    let split = record(8).with_shards(count(4)).expect("there are enough virtual nodes");
    assert_eq!((split.shard_count(), split.check()), (count(4), Ok(())));
    assert_eq!(split.with_shards(count(2)), Err(ShardCountError::Fewer(count(4))));
    assert_eq!(split.with_shards(count(16)), Err(ShardCountError::TooFewVnodes(8)));
    let same = record(8).with_shards(ShardCount::ONE).expect("it is no fewer");
    assert_eq!(same.extension, None, "older programs can still read the record");
}

#[test]
fn a_loss_of_one_shard_leaves_the_others_alone() {
    let mut record = record(8);
    record.set_incarnation_of(N1, ShardId::WHOLE, 5);
    assert_eq!((incarnations(&record, 2), &record.extension), (vec![5, 5], &None));
    record.set_incarnation_of(N1, shard(1, 2), 7);
    record.set_incarnation_of(N1, shard(0, 4), 9);
    assert_eq!(incarnations(&record, 4), [9, 5, 7, 7]);
    assert_eq!(incarnations(&record, 2), [9, 7], "a disk from before the split is recognised");
    assert_eq!((record.incarnation(N1), record.check()), (9, Ok(())));
    record.set_voting_incarnation(N1, 11);
    assert_eq!(incarnations(&record, 4), [11, 5, 7, 7]);
}

#[test]
fn a_record_with_shards_reads_back_with_and_without_holds() {
    let mut record = record(8).with_shards(count(2)).expect("there are enough virtual nodes");
    for _ in 0..2 {
        let bytes = rmp_serde::to_vec(&record).expect("plain data");
        assert_eq!(rmp_serde::from_slice(&bytes).ok().as_ref(), Some(&record));
        let begin = crate::holds::HoldStep::Begin { snapshot: "s".to_owned(), after: Epoch(0) };
        record.take_hold_step(&begin);
    }
}

proptest! {
    #[test]
    fn tokens_virtual_nodes_and_parents_agree(token: u64, bits in 0..=6u32, more in 0..=10u32) {
        let (token, shards) = (Token(token), count(1 << bits));
        let vnodes = VnodeCount::new(1 << (bits + more)).expect("a power of two");
        let (shard, vnode) = (shards.shard_of(token), vnodes.vnode_of(token));
        prop_assert_eq!(shards.shard_of_vnode(vnode, vnodes), Some(shard));
        prop_assert_eq!(shards.all().filter(|it| it.has(vnode, vnodes)).collect::<Vec<_>>(), [shard]);
        prop_assert_eq!(shard.vnodes(vnodes).count(), 1 << more);
        prop_assert!(shard.foreign_vnodes(vnodes).eq(vnodes.all().filter(|it| !shard.has(*it, vnodes))));
        prop_assert_eq!(ShardCount::MAX.shard_of(token).parent(shards), shard);
        prop_assert!(shard.permille_at(token) < 1_000);
        prop_assert_eq!(shard.permille_at(shard.first_token()), 0);
    }
}
