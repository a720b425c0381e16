//! Why a sweep cannot go on, as texts for operators.

use quoit_protocol::ClientResponse;
use quoit_protocol::feed::sweep_waits;
use quoit_ring::NodeId;
use quoit_ring::tracking::{Lane, SweepKind};

use crate::messages::sweeps::Obstacle;

/// What a sweep waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Wait {
    /// These members cannot be reached, or do not answer.
    Members(Vec<NodeId>),
    /// Without these members, which cannot be reached, some keys have no majority.
    Majority(Vec<NodeId>),
    /// The member has refused a question.
    Refused(NodeId, Obstacle),
    /// The member has keys that the owners may lack.
    Leftovers(NodeId),
    Moves,
    /// A round has failed for this reason.
    Key(String),
    /// The events of a key are not trimmed.
    Lane(Lane),
}

impl Wait {
    pub(super) fn text(&self, table: &str, kind: SweepKind) -> String {
        let subject = match kind {
            SweepKind::Prepare => "the new feed, index or point-in-time recovery",
            SweepKind::Feed => "the new feed",
            SweepKind::Indexes => "the new index",
            SweepKind::History => "point-in-time recovery",
            SweepKind::Drain => "the end of the feed",
            SweepKind::Rows => "the removal of a dropped index",
        };
        let way_out = format!(
            "if replicas are lost for good, `quoit tables alter {table} --feed discard` gives up the table's events"
        );
        let object = match self {
            Self::Members(nodes) | Self::Majority(nodes) => {
                let needed = match self {
                    Self::Majority(_) => "a majority of the replicas",
                    _ => "all members",
                };
                let names: Vec<String> = nodes.iter().map(ToString::to_string).collect();
                format!(
                    "{}, because it needs {needed}: start or remove each that is down",
                    names.join(", ")
                )
            }
            Self::Refused(node, Obstacle::OtherRecord) => {
                format!("{node}, which follows another cluster record")
            }
            Self::Refused(node, Obstacle::Untrusted) => {
                format!(
                    "{node}, which is starting, or has lost data and is not refilled yet; {way_out}"
                )
            }
            Self::Refused(node, Obstacle::Flags) => {
                format!("the changes of {node} to be published; {way_out}")
            }
            Self::Refused(node, Obstacle::Disk) => {
                format!("{node}, whose disk is overloaded or has failed")
            }
            Self::Refused(node, Obstacle::Leftovers) | Self::Leftovers(node) => {
                format!("{node}, which still has data to hand over")
            }
            Self::Moves => "the running plan: `quoit status` shows its progress".to_owned(),
            Self::Key(reason) => format!("a key ({reason}); {way_out}"),
            Self::Lane(Lane(lane)) => {
                format!("the events of lane {lane} to be published; {way_out}")
            }
        };
        format!("{subject} {} {object}", sweep_waits(table))
    }
}

/// Why a task has failed.
pub(super) fn reason_of(response: &ClientResponse) -> &str {
    match response {
        ClientResponse::Failure(failure) => &failure.message,
        _ => "its coordinator has answered another request",
    }
}
