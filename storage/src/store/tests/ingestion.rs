//! Rows that are not logged, among other writes, flushes and crashes.

use super::*;

/// A distrusted store whose tables are separate.
fn distrusted(seed: u64, memory_bytes_max: u64) -> Rig {
    let options = StoreOptions { separate_bytes_min: 1, memory_bytes_max, ..options() };
    let mut rig = Rig::with(seed, options);
    for number in 0..2 {
        rig.apply(write(&key(number), 1, "first"));
    }
    for _ in 0..4 {
        rig.writer.continue_separating();
        rig.writer.commit().unwrap();
        rig.flush();
        rig.maintainer.compact().unwrap();
    }
    rig.writer.lose_all();
    rig.writer.commit().unwrap();
    rig
}

fn copy(rig: &mut Rig, key: &StoredKey, time: u64, saving: Saving) {
    let (set, authority) = (set(key, time, "copied"), Some(HybridTime::ZERO));
    let change = Change::Merge { set, rebuild: false, authority };
    rig.writer.prepare_all(vec![mutation(key, change)], saving);
}

fn held(rig: &Rig) -> BTreeMap<StoredKey, SiblingSet> {
    let with_set = |key| Some((rig.writer.held(&key, placement(&key)).ok()?.set, key));
    let all = (0..24).map(key).filter_map(with_set);
    all.filter(|(set, _)| !set.is_empty()).map(|(set, key)| (key, set)).collect()
}

#[test]
fn a_crash_takes_an_ingested_row_unless_something_relies_on_it() {
    let survives = |then: &dyn Fn(&mut Rig), is_same_batch: bool| {
        let mut rig = distrusted(1, 4 << 10);
        copy(&mut rig, &key(4), 5, Saving::Ingested);
        if !is_same_batch {
            rig.writer.commit().unwrap();
        }
        then(&mut rig);
        rig.writer.commit().unwrap();
        let rig = rig.crash();
        rig.check_digests(&held(&rig));
        held(&rig).contains_key(&key(4))
    };
    assert!(survives(&Rig::flush, false));
    for is_same_batch in [false, true] {
        assert!(!survives(&|_| {}, is_same_batch));
        assert!(survives(&|rig| rig.writer.trust(rig.writer.vnode_of(&key(4))), is_same_batch));
        assert!(survives(&|rig| copy(rig, &key(4), 5, Saving::Synced), is_same_batch));
        let learned = merge(&key(4), set(&key(4), 5, "copied"));
        assert!(survives(&|rig| drop(rig.writer.learn(learned.clone())), is_same_batch));
    }
}

#[test]
fn digests_and_trusted_rows_are_right_after_any_crash() {
    for seed in 0..40 {
        let mut rig = distrusted(seed, 200 << (seed % 5));
        for time in 2..120_u64 {
            let drawn = xxh3_64_with_seed(&time.to_le_bytes(), seed);
            let key = key(drawn % 24);
            let vnode = rig.writer.vnode_of(&key);
            match drawn >> 60 {
                0..5 => copy(&mut rig, &key, time, Saving::Ingested),
                5 => copy(&mut rig, &key, time, Saving::Usual),
                6 => drop(rig.writer.prepare(mutation(&key, Change::Drop))),
                7 => rig.writer.trust(vnode),
                8 => _ = rig.writer.distrust(&[vnode], Cause::Learning, Scope::All),
                9 => rig.maintainer.flush().unwrap(),
                // The files are then ahead of the checkpoint.
                10 => drop(rig.writer.engine.flush()),
                11..15 => rig.writer.commit().unwrap(),
                _ => {
                    rig.writer.commit().unwrap();
                    let read =
                        |rig: &Rig| Vec::from_iter((0..24).map(|it| rig.read(&super::key(it))));
                    let before = read(&rig);
                    rig = rig.crash();
                    assert_eq!(read(&rig), before, "seed {seed}");
                    rig.check_digests(&held(&rig));
                }
            }
        }
    }
}

#[test]
fn a_record_of_ingested_rows_is_recognised_with_damaged_keys() {
    let mut bytes = record::ingested_record([key(1), key(2)].iter()).to_vec();
    check_record(&bytes.clone().into());
    bytes[17..].fill(0xff);
    assert_eq!(record::DamagedRecord::read(&bytes.into()), record::DamagedRecord::Ingested);
}
