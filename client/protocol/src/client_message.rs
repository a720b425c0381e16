//! All messages between clients and nodes, with their kinds.

use quoit_ring::NodeId;

use crate::access::{AccessAnswer, AskAccess};
use crate::activity::AskActivity;
use crate::backup::{AskBackups, BackupAnswer, ChangeBackups};
use crate::change::{AskTime, ChangeKey, Changed};
use crate::disks::{AskDisks, Disks};
use crate::edit::{EditKey, Edited};
use crate::facts::{Blank, Describe, Facts, Part, Target, requests};
use crate::feed::{LanePage, ReadLane};
use crate::hello::{Hello, Welcome};
use crate::index::{ExportIndex, IndexPage, QueryIndex};
use crate::kept::{AskKeptTables, KeptTables};
use crate::members::{AskMembers, ChangeMembers, Members};
use crate::past::{PastPage, ReadPast};
use crate::record::{AskNewerRecord, AskRecord, RecordAnswer};
use crate::rights::AskTable;
use crate::snapshot::{AskOrigins, AskPartGaps, AskSnapshots, NodeSnapshots, Origins, PartGaps};
use crate::status::NodeStatus;
use crate::table_change::ChangeTables;
use crate::trace::{TraceId, Traced};
use crate::transaction::{Transact, Transacted};
use crate::{
    AcceptLoss, AskLosses, AskRepair, AskStatus, Body, Export, ExportKeys, ExportSpan, Failure,
    Get, GetPart, Got, Head, KeyPage, Losses, Page, RunScrub, Scan, ScanDescending, ScanFolders,
    SpanPage, Write, Written,
};

requests! {
    /// A message from a client to a node.
    ClientRequest {
        Hello(Hello) = 1,
        Get(Get) = 2,
        Write(Write) = 3,
        Scan(Scan) = 4,
        Export(Export) = 5,
        ChangeTables(ChangeTables) = 6,
        AskStatus(AskStatus) = 7,
        AskRecord(AskRecord) = 8,
        AcceptLoss(AcceptLoss) = 9,
        AskRepair(AskRepair) = 10,
        AskSnapshots(AskSnapshots) = 15,
        AskActivity(AskActivity) = 21,
        AskMembers(AskMembers) = 22,
        ChangeMembers(ChangeMembers) = 23,
        ChangeKey(Box<ChangeKey>) = 24,
        AskTime(AskTime) = 25,
        AskOrigins(AskOrigins) = 26,
        AskAccess(AskAccess) = 27,
        EditKey(Box<EditKey>) = 28,
        ScanDescending(ScanDescending) = 29,
        ChangeBackups(ChangeBackups) = 35,
        AskBackups(AskBackups) = 36,
        ReadLane(Box<ReadLane>) = 41,
        QueryIndex(Box<QueryIndex>) = 44,
        ExportIndex(Box<ExportIndex>) = 45,
        Transact(Box<Transact>) = 47,
        ExportSpan(Box<ExportSpan>) = 48,
        AskDisks(AskDisks) = 49,
        ExportKeys(ExportKeys) = 50,
        RunScrub(RunScrub) = 51,
        AskPartGaps(AskPartGaps) = 52,
        GetPart(Box<GetPart>) = 53,
        ScanFolders(Box<ScanFolders>) = 54,
        ReadPast(Box<ReadPast>) = 55,
        AskNewerRecord(AskNewerRecord) = 56,
        AskKeptTables(AskKeptTables) = 57,
        AskTable(AskTable) = 58,
        AskLosses(AskLosses) = 59,
    }
}

impl ClientRequest {
    /// The common fields of requests for keys; `None` for other requests.
    pub fn head(&self) -> Option<&Head> {
        match self.facts().target {
            Target::Partition(head, _) | Target::Vnode(head) => Some(head),
            Target::Node => None,
        }
    }

    /// The request that leaves out no bytes and no keys.
    #[must_use]
    pub fn for_everything(self) -> Self {
        match self {
            Self::GetPart(part) => part.get.into(),
            Self::ScanFolders(folders) => folders.scan.into(),
            other => other,
        }
    }

    /// The trace that the request belongs to, if any.
    pub fn trace(&self) -> Option<TraceId> {
        self.head()?.trace
    }
}

crate::messages! {
    /// A message from a node to a client.
    ClientResponse {
        Welcome(Box<Welcome>) = 65,
        Got(Got) = 66,
        Written(Written) = 67,
        Page(Page) = 68,
        Record(Box<RecordAnswer>) = 69,
        Status(Box<NodeStatus>) = 70,
        Failure(Failure) = 71,
        Traced(Traced) = 72,
        Snapshots(Box<NodeSnapshots>) = 79,
        Members(Box<Members>) = 80,
        Changed(Box<Changed>) = 81,
        Origins(Origins) = 82,
        Access(Box<AccessAnswer>) = 83,
        Edited(Box<Edited>) = 84,
        Backups(Box<BackupAnswer>) = 90,
        Lane(LanePage) = 96,
        IndexPage(IndexPage) = 99,
        Transacted(Box<Transacted>) = 102,
        SpanPage(Box<SpanPage>) = 103,
        Disks(Box<Disks>) = 104,
        KeyPage(KeyPage) = 105,
        PartGaps(PartGaps) = 106,
        PastPage(Box<PastPage>) = 107,
        KeptTables(KeptTables) = 108,
        Losses(Losses) = 109,
    }
}

impl ClientResponse {
    /// The node about which an answer reports; `None` if the answer names no node.
    pub fn node(&self) -> Option<NodeId> {
        match self {
            Self::Welcome(welcome) => Some(welcome.node),
            Self::Status(status) => Some(status.node),
            Self::Snapshots(snapshots) => Some(snapshots.node),
            Self::Members(members) => Some(members.node),
            Self::Access(answer) => Some(answer.node),
            Self::Backups(answer) => Some(answer.node),
            Self::Disks(disks) => Some(disks.node),
            Self::Got(_)
            | Self::Written(_)
            | Self::Page(_)
            | Self::Lane(_)
            | Self::IndexPage(_)
            | Self::SpanPage(_)
            | Self::KeyPage(_)
            | Self::PastPage(_)
            | Self::Record(_)
            | Self::Failure(_)
            | Self::Traced(_)
            | Self::Changed(_)
            | Self::Edited(_)
            | Self::Transacted(_)
            | Self::PartGaps(_)
            | Self::KeptTables(_)
            | Self::Origins(_)
            | Self::Losses(_) => None,
        }
    }
}
