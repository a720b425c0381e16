use proptest::prelude::*;

use super::change::KEPT_AFTER_EXPIRY_MS;
use super::*;
use crate::layout::{Change, Staged, apply, recover};
use crate::{ClusterId, ClusterRecord, Member, NodeId, RingKey, VnodeCount, assignment};

fn member(id: u64) -> Member {
    let zone = format!("d/r{id}").parse().unwrap();
    Member { id: NodeId(id), address: ([127, 0, 0, 1], id as u16).into(), zone, capacity: 1 }
}

fn after(changes: &[AccessChange]) -> Result<ClusterRecord, AccessError> {
    let (vnodes, members) = (VnodeCount::new(8).unwrap(), (1..=3).map(member).collect());
    let first =
        assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members).unwrap();
    changes.iter().try_fold(first, |record, change| record.with_access(change, WallTime(0)))
}

fn grant(name: &str, role: Role, tables: &[&str], adds: bool) -> AccessChange {
    let tables = tables.iter().map(|table| (*table).to_owned()).collect();
    AccessChange::Grant { name: name.to_owned(), grant: Grant { role, tables }, adds }
}

fn revoke(serials: std::ops::Range<u32>, expires: Option<WallTime>) -> AccessChange {
    let one = |serial: u32| Revocation {
        issuer: "ca".into(),
        serial: serial.to_le_bytes().into(),
        expires,
    };
    AccessChange::Add(Access { revoked: serials.map(one).collect(), ..Access::default() })
}

fn add_token(number: u8) -> AccessChange {
    let token = AccessToken {
        name: "shop".into(),
        hash: [number; 32],
        salt: None,
        grants: None,
        expires: None,
    };
    AccessChange::Add(Access { tokens: vec![token], ..Access::default() })
}

#[test]
fn a_grant_replaces_the_roles_of_a_client_unless_it_adds() {
    for (adds, expected) in [(false, &["read-only"][..]), (true, &["admin in t", "read-only"])] {
        let changes =
            [grant("shop", Role::Admin, &["t"], false), grant("shop", Role::ReadOnly, &[], adds)];
        let record = after(&changes).unwrap();
        let roles: Vec<_> = record.access().clients["shop"].iter().map(Grant::to_string).collect();
        assert_eq!(roles, expected);
    }
}

#[test]
fn imported_rules_never_replace_a_role_of_the_record() {
    let with = |role| vec![grant("shop", role, &[], false), AccessChange::SetDefault(Some(role))];
    let import = AccessChange::Add(after(&with(Role::Admin)).unwrap().access().clone());
    let strict = after(&with(Role::None)).unwrap();
    assert_eq!(strict.with_access(&import, WallTime(0)).unwrap().access(), strict.access());
}

#[test]
fn tokens_stay_in_use_after_the_last_one_is_deleted() {
    let record = after(&[add_token(1), AccessChange::DeleteTokens([[1; 32]].into())]).unwrap();
    assert_eq!(*record.access(), Access { uses_tokens: true, ..Access::default() });
}

#[test]
fn a_revocation_goes_only_long_after_its_certificate_has_expired() {
    let record = after(&[revoke(0..1, Some(WallTime(5))), revoke(1..2, None)]).unwrap();
    let left = |now| {
        let next = record.with_access(&AccessChange::SetDefault(None), WallTime(now)).unwrap();
        next.access().revoked.len()
    };
    assert_eq!([KEPT_AFTER_EXPIRY_MS + 4, KEPT_AFTER_EXPIRY_MS + 5, u64::MAX].map(left), [2, 1, 1]);
}

#[test]
fn wrong_names_and_too_many_entries_are_refused() {
    for name in ["", "a\nb", &"x".repeat(256)] {
        let refused = after(&[grant(name, Role::Admin, &[], false)]);
        assert!(matches!(refused, Err(AccessError::Name(_))), "{name}");
    }
    let refused = after(&[grant("shop", Role::Admin, &["a,b"], false)]);
    assert_eq!(refused, Err(AccessError::Table("a,b".into())));
    let nearly_full = revoke(0..4_095, None);
    assert!(after(&[nearly_full.clone(), add_token(1)]).is_ok());
    let refused = after(&[nearly_full, grant("shop", Role::Admin, &["a", "b"], false)]);
    assert_eq!(refused, Err(AccessError::TooMany(4_097)));
}

fn any_change() -> impl Strategy<Value = AccessChange> {
    let role = || prop::sample::select(Role::ALL.to_vec());
    prop_oneof![
        prop::option::of(role()).prop_map(AccessChange::SetDefault),
        ("[ab]", role(), 0..3_usize, any::<bool>()).prop_map(|(name, role, tables, adds)| grant(
            &name,
            role,
            &["t", "u"][..if role == Role::Monitor { 0 } else { tables }],
            adds
        )),
        "[ab]".prop_map(AccessChange::Forget),
        (0..3_u8).prop_map(add_token),
        (0..3_u8).prop_map(|number| AccessChange::DeleteTokens([[number; 32]].into())),
        (0..3_u32).prop_map(|first| revoke(first..first + 2, None)),
        (0..3_u8).prop_map(|serial| AccessChange::ForgetRevoked([vec![serial, 0, 0, 0]].into())),
    ]
}

proptest! {
    #[test]
    fn a_repeated_change_has_no_further_effect(changes in prop::collection::vec(any_change(), 1..12)) {
        let once = after(&changes).unwrap();
        let twice = once.with_access(changes.last().unwrap(), WallTime(0)).unwrap();
        prop_assert_eq!(once.access(), twice.access());
    }

    #[test]
    fn rules_survive_encoding_and_changes_of_members_and_never_reach_clients(
        changes in prop::collection::vec(any_change(), 1..12)
    ) {
        let plain = after(&changes).unwrap();
        let staged = apply(&plain, &Change::Stage(vec![Staged::Join(member(4))])).unwrap();
        let recovered = recover(&plain, &[NodeId(2), NodeId(3)], &[]).unwrap();
        for record in [&plain, &staged, &recovered] {
            let read: ClusterRecord = rmp_serde::from_slice(&rmp_serde::to_vec(record).unwrap()).unwrap();
            prop_assert_eq!(&read, record);
            prop_assert_eq!((read.check(), read.access()), (Ok(()), plain.access()));
            prop_assert_eq!(read.for_clients().extension, None);
        }
    }
}
