//! All messages between clients and nodes, with their kinds.

use crate::access::{AccessAnswer, AskAccess};
use crate::activity::AskActivity;
use crate::change::{AskTime, ChangeKey, Changed};
use crate::hello::{Hello, Welcome};
use crate::members::{AskMembers, ChangeMembers, Members};
use crate::message::{
    AcceptLoss, AskRepair, AskStatus, Export, Failure, Get, Got, Head, Page, Scan, Write, Written,
};
use crate::record::{AskRecord, RecordAnswer};
use crate::snapshot::{AskOrigins, AskSnapshots, NodeSnapshots, Origins};
use crate::status::NodeStatus;
use crate::table_change::ChangeTables;
use crate::trace::{TraceId, Traced};

crate::messages! {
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
    }
}

impl ClientRequest {
    /// The common fields of requests for keys; `None` for other requests.
    pub fn head(&self) -> Option<&Head> {
        match self {
            Self::Get(get) => Some(&get.head),
            Self::Write(write) => Some(&write.head),
            Self::Scan(scan) => Some(&scan.head),
            Self::Export(export) => Some(&export.head),
            Self::ChangeKey(change) => Some(&change.head),
            Self::Hello(_)
            | Self::ChangeTables(_)
            | Self::AskStatus(_)
            | Self::AskRecord(_)
            | Self::AskTime(_)
            | Self::AcceptLoss(_)
            | Self::AskRepair(_)
            | Self::AskSnapshots(_)
            | Self::AskOrigins(_)
            | Self::AskAccess(_)
            | Self::AskActivity(_)
            | Self::AskMembers(_)
            | Self::ChangeMembers(_) => None,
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
    }
}
