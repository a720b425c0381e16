//! Changes the default levels of a table in an order in which no read misses an acknowledged write.
//!
//! R + W > N must hold for the R of a read and the W of each earlier write. So the level that rises changes first, at all members.
//! Before R falls, the replicas are compared, which brings the writes with an earlier W to all of them.

use std::time::Duration;

use futures_util::future::try_join_all;
use quoit_protocol::{AskRepair, TableChange};
use quoit_ring::{ClusterRecord, NodeId, Table, TableAlteration, TableId, VnodeIndex};

use crate::rules::Followers;
use crate::{Client, FailureCode, StatusError, TableChangeError, Trail};

/// How long the members have to follow a record.
const FOLLOWERS_PATIENCE: Duration = Duration::from_secs(5);
/// How long a comparison of the replicas may take.
const COMPARISON_PATIENCE: Duration = Duration::from_secs(120);
/// Pause between two requests for the progress of a comparison.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Client {
    /// Takes the steps that must come before an alteration of `table`, if its new levels promise that reads include all writes.
    pub(super) async fn prepare_levels(
        &self,
        record: &ClusterRecord,
        table: &Table,
        alteration: &TableAlteration,
    ) -> Result<(), TableChangeError> {
        let (present, wanted) = (&table.options, alteration.apply(&table.options));
        let replicas = record.replica_count(VnodeIndex(0), table.placement());
        if wanted.read_level == present.read_level || !wanted.do_levels_meet(replicas) {
            return Ok(());
        }
        let counts = wanted.read_level.count(replicas).zip(present.read_level.count(replicas));
        let may_fall = counts.is_none_or(|(wanted, present)| wanted < present);
        if may_fall {
            self.bring_in_sync(record, table.id).await?;
        }
        if wanted.write_level == present.write_level {
            return Ok(());
        }
        let mut first = TableAlteration::default();
        match may_fall {
            true => first.write_level = alteration.write_level,
            false => first.read_level = alteration.read_level,
        }
        let change = TableChange::Alter { name: table.name.clone(), alteration: first };
        let record = self.change_tables(&table.name, change).await?;
        let is_ready = match may_fall {
            true => self.bring_in_sync(&record, table.id).await.is_ok(),
            false => Followers::of(self, &record).outlast_leases(Followers::are_all).await,
        };
        is_ready.then_some(()).ok_or(TableChangeError::Unknown { trail: Trail::default() })
    }

    /// Waits until all members follow `record`, and until each replica of a table has what the others had then.
    async fn bring_in_sync(
        &self,
        record: &ClusterRecord,
        table: TableId,
    ) -> Result<(), TableChangeError> {
        let reason = "a lower R could miss earlier writes, so all replicas must be compared first";
        let refusal = |cause: String| TableChangeError::Refused {
            code: FailureCode::Unavailable,
            message: format!(
                "{reason}, but {cause}: try again when `quoit status` has no problems"
            ),
            trail: Trail::default(),
        };
        let mut followers = Followers::of(self, record);
        if !followers.wait(FOLLOWERS_PATIENCE, Followers::are_all).await {
            return Err(refusal(format!("{} does not answer", followers.stragglers()[0])));
        }
        let all = try_join_all(record.members.iter().map(|it| self.compare_at(it.id, table)));
        match self.runtime().within(COMPARISON_PATIENCE, all).await {
            Some(Ok(_)) => Ok(()),
            Some(Err(StatusError::Forbidden { message })) => {
                Err(TableChangeError::Forbidden { message: format!("{reason}; {message}") })
            }
            Some(Err(error)) => Err(refusal(error.to_string())),
            None => Err(refusal("the comparison is still running".to_owned())),
        }
    }

    /// Has a node compare its replicas of a table with all others, and waits for the end.
    async fn compare_at(&self, node: NodeId, table: TableId) -> Result<(), StatusError> {
        let (mut began, mut run) = (None, true);
        loop {
            let what = AskRepair { table: Some(table), vnode: None, run };
            if let Some(repair) = self.repair(node, what).await?.repair {
                let began = *began.get_or_insert(repair.time);
                let mut peers = repair.vnodes.iter().flat_map(|vnode| &vnode.in_sync);
                if peers.all(|(_, since)| *since >= began) {
                    return Ok(());
                }
                // An exchange can end without a result, for example with a peer that is just starting.
                run = !run && repair.peers.iter().all(|peer| peer.running.is_none());
            }
            self.runtime().sleep(POLL_INTERVAL).await;
        }
    }
}
