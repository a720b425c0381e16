use std::collections::BTreeSet;

use quoit_ring::access::AccessChange;
use quoit_ring::backup::BackupChange;
use quoit_ring::tracking::{FeedId, Lane, TrackingChange};

use super::*;
use crate::access::{AccessAction, AskAccess};
use crate::activity::AskActivity;
use crate::backup::{AskBackups, BackupQuestion, ChangeBackups, Inspection};
use crate::change::{AskTime, ChangeKey, KeyAction, KeyCondition};
use crate::disks::{AskDisks, DisksAction};
use crate::edit::{EditAction, EditKey, ItemEdit};
use crate::feed::{LanePosition, ReadLane};
use crate::index::{ExportIndex, QueryIndex};
use crate::members::{AskMembers, ChangeMembers, MembersChange};
use crate::snapshot::{AskOrigins, AskSnapshots, SnapshotAction};
use crate::transaction::{Step, Transact, Work};
use crate::*;

const TABLE: TableId = TableId(1);

/// The version, the permission, the repetition, the outcome without an answer, the label and the line of the audit log.
fn summary(request: &ClientRequest) -> String {
    let version_min = request.version_min();
    let Facts { needs, repeat, is_write, label, audit, .. } = request.facts();
    let needs = match needs {
        Needs::Read(TABLE) => "read".to_owned(),
        Needs::Write(TABLE) => "write".to_owned(),
        Needs::Other(Need::Change("t")) => "change".to_owned(),
        Needs::Other(need) => format!("{need:?}"),
        other => panic!("{other:?} is for another table"),
    };
    let (outcome, audit) = (if is_write { "unknown" } else { "-" }, audit.unwrap_or("-"));
    let label = label.map_or("-".to_owned(), |label| format!("{label:?}"));
    let target = request.audit_target().map_or(String::new(), |target| format!(" {target}"));
    format!("{version_min} {needs} {repeat:?} {outcome} {label} {audit}{target}")
}

#[test]
fn all_requests_have_the_listed_facts() {
    let (head, name) = (|| Head::of(TABLE), || "t".to_owned());
    let key = || Key { partition: "k".into(), sort: Bytes::new() };
    let write = |value, expiry, again| Write::new(TABLE, key(), value, Bytes::new(), expiry, again);
    let change = |action| ChangeKey::new(TABLE, key(), KeyCondition::Any, action, None);
    let (snapshots, access) =
        (|action| AskSnapshots { action }, |action| AskAccess { action, deadline_ms: 0 });
    let hello = Hello { version_min: 5, version_max: 7, cluster: None, client: name() };
    let scan = Scan { head: head(), partition: "k".into(), from: Bytes::new(), to: None, limit: 1 };
    let query = QueryIndex {
        scan: scan.clone(),
        index: TableId(2),
        is_descending: false,
        wants_whole_values: false,
    };
    let export = Export { head: head(), after: None, limit: 1 };
    let create = TableChange::Create { name: name(), options: Default::default() };
    let tracking =
        vec![TrackingChange::DisableFeed, TrackingChange::DropIndex("by-day".to_owned())];
    let track = TableChange::Track { name: name(), tracking, since: Default::default() };
    let alter = TableChange::Alter { name: name(), alteration: Default::default() };
    let edit =
        ItemEdit { condition: None, action: EditAction::Delete, returned: Default::default() };
    let transact = |work| Transact::new(vec![Step { table: TABLE, key: key(), work }], None, None);
    let check = ItemEdit { action: EditAction::Keep, ..edit.clone() };
    let all: Vec<(ClientRequest, &str)> = vec![
        (hello.into(), "8 Connect Never - - -"),
        (
            Get { head: head(), key: key(), at_least: Seen::default() }.into(),
            "8 read Hedged - Get -",
        ),
        (write(None, Expiry::TableDefault, false).into(), "8 write Never unknown Delete -"),
        (
            write(Some(Bytes::new()), Expiry::AfterMs(1), true).into(),
            "8 write Hedged unknown Put -",
        ),
        (write(Some(Bytes::new()), Expiry::Never, false).into(), "8 write Never unknown Put -"),
        (
            Box::new(crate::past::ReadPast {
                head: scan.head.clone(),
                at: quoit_ring::WallTime(1),
                began: quoit_ring::Epoch(1),
                history: TableId(2),
                part: crate::past::PastPart::Keys(None),
            })
            .into(),
            "8 read InSequence - Export -",
        ),
        (crate::ScanDescending(scan.clone()).into(), "8 read Hedged - Scan -"),
        (
            Box::new(crate::ScanFolders { scan: scan.clone(), folders: (0, "/".into()) }).into(),
            "8 read Hedged - Scan -",
        ),
        (
            Box::new(crate::GetPart {
                get: Get { head: head(), key: key(), at_least: Seen::default() },
                bytes: 0..1,
            })
            .into(),
            "8 read Hedged - Get -",
        ),
        (scan.into(), "8 read Hedged - Scan -"),
        (export.clone().into(), "8 read Hedged - Export -"),
        (
            Box::new(crate::ExportSpan { export: export.clone(), index: None, end: 9 }).into(),
            "8 read Hedged - Export -",
        ),
        (Box::new(query).into(), "8 read Hedged - Scan -"),
        (crate::ExportKeys(export.clone()).into(), "8 read Hedged - Export -"),
        (Box::new(ExportIndex { export, index: TableId(2) }).into(), "8 read Hedged - Export -"),
        (ChangeTables::new(create).into(), "8 change InSequence unknown Table create_table t"),
        (
            ChangeTables::new(TableChange::Drop { name: name() }).into(),
            "8 change Never unknown Table drop_table t",
        ),
        (ChangeTables::new(alter).into(), "8 change Never unknown Table alter_table t"),
        (
            ChangeTables::new(track).into(),
            "8 change Never unknown Table alter_table t: feed off, drop index by-day",
        ),
        (AskStatus {}.into(), "8 Observe Never - Status -"),
        (AskRecord::default().into(), "8 Connect Hedged - - -"),
        (AcceptLoss { vnode: None }.into(), "8 Operate Never - Status accept_loss vnode all"),
        (crate::AskLosses { vnode: None }.into(), "9 Observe Hedged - Status -"),
        (AskRepair::default().into(), "8 Observe Never - Status -"),
        (
            AskRepair { run: true, ..AskRepair::default() }.into(),
            "8 Operate Never - Status run_repair",
        ),
        (snapshots(SnapshotAction::List).into(), "8 Observe Never - Status -"),
        (
            snapshots(SnapshotAction::Delete { name: name() }).into(),
            "8 Operate Never - Status delete_snapshot t",
        ),
        (
            snapshots(SnapshotAction::CreateWithId { name: name(), id: 1 }).into(),
            "8 Operate Never - Status create_snapshot t",
        ),
        (AskActivity {}.into(), "8 Observe Never - Status -"),
        (AskMembers {}.into(), "8 Observe Hedged - Status -"),
        (
            ChangeMembers { change: MembersChange::Cancel, deadline_ms: 0 }.into(),
            "8 Operate Never unknown Status cancel_plan",
        ),
        (change(KeyAction::Keep).into(), "8 write InSequence unknown Get -"),
        (change(KeyAction::Delete).into(), "8 write InSequence unknown Delete -"),
        (change(KeyAction::add(1, Some(1))).into(), "8 write InSequence unknown Put -"),
        (transact(Work::get()).into(), "8 Connect Hedged - Transaction -"),
        (transact(Work::Edit(check)).into(), "8 Connect InSequence - Transaction -"),
        (transact(Work::Edit(edit.clone())).into(), "8 Connect InSequence unknown Transaction -"),
        (EditKey::new(TABLE, key(), edit, None).into(), "8 write InSequence unknown Delete -"),
        (
            Box::new(ReadLane::new(TABLE, FeedId(1), Lane(0), LanePosition::End)).into(),
            "8 read Hedged - Watch -",
        ),
        (crate::RunScrub {}.into(), "8 Operate Never - Status run_scrub"),
        (crate::snapshot::AskPartGaps { name: name() }.into(), "8 Observe Never - Status -"),
        (crate::AskNewerRecord::new(Default::default()).into(), "8 Connect Hedged - - -"),
        (
            crate::kept::AskKeptTables { since: Default::default() }.into(),
            "9 Connect Hedged - Status -",
        ),
        (crate::rights::AskTable::new(name()).into(), "9 Connect Hedged - Status -"),
        (AskTime {}.into(), "8 Connect Never - - -"),
        (AskOrigins {}.into(), "8 Observe Never - Status -"),
        (
            ChangeBackups { change: Box::new(BackupChange::Stop), deadline_ms: 0 }.into(),
            "8 Operate Never unknown Status change_backups stop backups",
        ),
        (AskBackups { question: BackupQuestion::Progress }.into(), "8 Observe Never - Status -"),
        (
            AskBackups { question: BackupQuestion::Start(1, Inspection::Verify(None)) }.into(),
            "8 Operate Never - Status verify_backups",
        ),
        (AskDisks { action: DisksAction::List }.into(), "8 Observe Never - Status -"),
        (
            AskDisks { action: DisksAction::Replace(name()) }.into(),
            "8 Operate Never unknown Status replace_disk t",
        ),
        (
            AskDisks { action: DisksAction::Balance }.into(),
            "8 Operate Never unknown Status balance_disks",
        ),
        (
            AskDisks { action: DisksAction::CheckSplit(quoit_ring::ShardCount::MAX) }.into(),
            "8 Operate Never - Status -",
        ),
        (access(AccessAction::Show).into(), "8 Operate Never - Status -"),
        (
            access(AccessAction::Change(Box::new(AccessChange::Forget(name())))).into(),
            "8 Operate Never unknown Status change_access forget the roles of t",
        ),
    ];
    let kinds: BTreeSet<u8> = all.iter().map(|(request, _)| request.kind()).collect();
    assert_eq!(Vec::from_iter(kinds), ClientRequest::KINDS, "each request has a line here");
    for (mut request, expected) in all {
        assert_eq!(summary(&request), expected, "{request:?}");
        let has_deadline = format!("{request:?}").contains("deadline_ms");
        let has_head = request.head().is_some();
        match request.blank() {
            Blank::Head(_) => assert!(has_head, "{request:?}"),
            Blank::Deadline(_) => assert!(!has_head, "{request:?}"),
            Blank::None => assert!(!has_deadline, "{request:?}"),
        }
    }
}
