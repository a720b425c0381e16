use quoit_ring::{ConflictPolicy, Placement, TableId, Token};
use quoit_storage::store::{Change, FallbackWrite, Mutation};

use super::*;

const TARGET: NodeId = NodeId(2);
const QUEUE: HintQueue = (HintKind::Reference, TARGET);

fn key(number: u64) -> StoredKey {
    StoredKey::new(Token(number), TableId(1), b"k", b"").expect("short")
}

fn note(hints: &mut Hints, number: u64) -> Noted {
    hints.note(TARGET, &key(number), HybridTime(5), 1_000)
}

fn save(hints: &mut Hints) -> HintChanges {
    let changes = std::mem::take(&mut hints.changes);
    hints.saving = Some(changes.clone());
    changes
}

#[test]
fn a_key_needs_one_hint_until_it_is_read_and_again_after_a_failed_delivery() {
    let mut hints = Hints::new(CountedHints::default(), 1);
    assert!(matches!(note(&mut hints, 1), Noted::New));
    assert!(matches!(note(&mut hints, 1), Noted::Already));
    assert!(matches!(note(&mut hints, 2), Noted::New));
    let first = save(&mut hints).added[0].clone();
    hints.on_saved(Ok(()), Instant(0));
    hints.before_read(&first);
    assert!(matches!(note(&mut hints, 1), Noted::New));
    assert_eq!(hints.figures(QUEUE).number, 3);
    let again = save(&mut hints).added[0].clone();
    assert!(again.time > first.time, "they ascend");
    hints.before_read(&again);
    hints.keep(&again);
    assert!(matches!(note(&mut hints, 1), Noted::Already));
}

#[test]
fn hints_have_a_size_limit_and_deleted_ones_make_room() {
    let mut hints = Hints::new(CountedHints::default(), 1);
    let noted = (0..100).take_while(|number| matches!(note(&mut hints, *number), Noted::New));
    let noted = noted.count();
    assert!(noted > 2 && noted < 100);
    assert!(matches!(note(&mut hints, 200), Noted::Full));
    let added = save(&mut hints).added;
    hints.on_saved(Ok(()), Instant(0));
    assert_eq!(hints.figures(QUEUE).number, noted as u64);
    hints.delete(added[..1].to_vec(), added[1..].to_vec());
    save(&mut hints);
    assert!(hints.is_deleting(QUEUE));
    hints.on_saved(Ok(()), Instant(0));
    assert!(!hints.is_deleting(QUEUE));
    assert!(hints.waiting.is_empty() && hints.changes.is_empty() && hints.saving.is_none());
    assert!(matches!(note(&mut hints, 200), Noted::New));
}

fn store_stand_in(hints: &mut Hints, hint: Option<&Hint>) {
    let mutation = Mutation {
        key: key(1),
        placement: Placement::new(3),
        policy: ConflictPolicy::Latest,
        change: Change::Drop,
        values: Vec::new(),
    };
    let mut write = FallbackWrite { primary: TARGET, time: HybridTime::ZERO, mutation };
    hints.before_stand_in(&mut write, HybridTime(5));
    assert!(write.time >= HybridTime(5));
    hints.after_stand_in(TARGET, key(1), hint);
}

#[test]
fn a_stand_in_stays_if_its_key_is_written_again_before_it_is_deleted() {
    let hint = Hint { kind: HintKind::StandIn, target: TARGET, time: HybridTime(5), key: key(1) };
    let queue = (HintKind::StandIn, TARGET);
    let mut hints = Hints::new(CountedHints::default(), 1);
    store_stand_in(&mut hints, Some(&hint));
    assert_eq!(hints.oldest_stand_in(), Some(HybridTime(5)));
    // Once after the target has answered, once after the change was refused by a full disk.
    for fails in [false, true] {
        assert!(hints.may_read(&hint));
        hints.before_read(&hint);
        hints.delete(vec![hint.clone()], Vec::new());
        assert!(!hints.may_read(&hint) && hints.is_deleting(queue));
        if fails {
            hints.saving = Some(hints.take_changes());
            store_stand_in(&mut hints, None);
            hints.on_saved(Err("full".to_owned()), Instant(0));
        } else {
            store_stand_in(&mut hints, None);
        }
        assert!(hints.take_changes().is_empty());
        assert_eq!(hints.take_kept(), std::slice::from_ref(&hint));
    }
    hints.before_read(&hint);
    hints.delete(vec![hint.clone()], Vec::new());
    hints.saving = Some(hints.take_changes());
    assert_eq!(hints.on_saved(Ok(()), Instant(0)), (1, Vec::new()));
    assert!(hints.may_read(&hint) && hints.stand_ins.is_empty());
    assert_eq!(hints.oldest_stand_in(), None);
}

#[test]
fn changes_that_could_not_be_saved_are_saved_again_later() {
    let mut hints = Hints::new(CountedHints::default(), 1);
    note(&mut hints, 1);
    save(&mut hints);
    note(&mut hints, 2);
    hints.on_saved(Err("full".to_owned()), Instant(0));
    assert_eq!(hints.save_at(), Some(Instant(0).plus_ms(RETRY_MS)));
    assert_eq!(save(&mut hints).added.len(), 2);
}
