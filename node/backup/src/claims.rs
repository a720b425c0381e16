//! Makes sure that a node writes only into a series of its own cluster, and never into that of an original or a clone.
//!
//! [`quoit_ring::backup::Lineage`] has the rules. A claim counts once a listing shows it, and shows no claim of another history. Each
//! process needs a claim of its own, because a clone begins with new processes. Each backup gets one too, so that a copy of the disks is
//! outdated by the next backup.

use std::sync::Arc;
use std::time::Duration;

use quoit_ring::backup::{BackupTime, Claim, LineageChange};
use quoit_ring::{ClusterRecord, NodeId};

use crate::error::BackupError;
use crate::series::Series;

/// Maximum number of listings for one claim.
const LISTINGS_MAX: usize = 8;
/// Maximum number of failed changes of the record for one claim. A change may fail because another one has overtaken it.
const FAILURES_MAX: u32 = 3;
/// How long a member with another data directory waits for the verdict of the others.
const VERDICT_WAIT: Duration = Duration::from_secs(10);
/// How long a member leaves the claim of a backup to each member before it, and to all of them together.
const TURN_WAIT: Duration = Duration::from_millis(250);
const TURNS_WAIT_MAX: Duration = Duration::from_secs(5);

/// The node's cluster, as claims need it.
pub(crate) trait Cluster {
    /// The node's record, once it `is_awaited` or `limit` has passed.
    fn record_when(
        &self,
        is_awaited: &dyn Fn(&ClusterRecord) -> bool,
        limit: Duration,
    ) -> Arc<ClusterRecord>;

    /// Returns when the node's record has the change. After an error, the change may still be made.
    fn change(&self, change: LineageChange) -> Result<(), String>;

    /// The node's record.
    fn record(&self) -> Arc<ClusterRecord> {
        self.record_when(&|_| true, Duration::ZERO)
    }
}

/// A node's claims of one series.
pub(crate) struct Claimant {
    node: NodeId,
    /// The fingerprint of the node's data directory.
    site: u64,
    /// See [`Claim::place`].
    place: u64,
    /// The branch to which the series belongs.
    branch: u64,
    /// The id of this process's latest claim.
    own: Option<u64>,
    /// Whether a claim of this process has counted.
    has_passed: bool,
}

/// States the node's site, if that is news or confirms other members.
pub(crate) fn announce(cluster: &dyn Cluster, node: NodeId, site: u64) -> Result<(), String> {
    if !cluster.record().backup_lineage().awaits_site(node, site) {
        return Ok(());
    }
    cluster.change(LineageChange::Site { node, site, branch: random() })
}

impl Claimant {
    pub(crate) fn new(node: NodeId, site: u64, place: u64, branch: u64) -> Self {
        Self { node, site, place, branch, own: None, has_passed: false }
    }

    /// Returns the id of a claim that counts, for the upload of `backup` or else for upkeep. It is `None` while members of an earlier
    /// release keep the record from having claims.
    ///
    /// # Errors
    /// [`BackupError::Abandoned`] if the cluster has left the series.
    pub(crate) fn claim(
        &mut self,
        series: &Series,
        cluster: &dyn Cluster,
        backup: Option<BackupTime>,
    ) -> Result<Option<u64>, BackupError> {
        let (mut failures, mut reason) = (0, "the cluster record keeps changing".to_owned());
        for _ in 0..LISTINGS_MAX {
            // In this order, because a claim gets into the record before it gets into the series.
            let (listed, record) = (series.claims()?, cluster.record());
            let lineage = record.backup_lineage();
            if lineage.branch != self.branch {
                return Err(BackupError::Abandoned);
            }
            let foreign = listed.iter().copied().find(|id| !lineage.has_claimed(*id));
            let is_settled = foreign.is_none() && lineage.has_site(self.node, self.site);
            let newest = |is_wanted: &dyn Fn(&Claim) -> bool| {
                let mut here = lineage.claims().iter().filter(|it| it.place == self.place);
                here.rfind(|it| is_settled && is_wanted(it)).map(|it| it.id)
            };
            if let Some(id) = newest(&|it| self.fits(it, backup) && listed.contains(&it.id)) {
                self.has_passed = true;
                let earlier = lineage.claims().iter().map(|it| it.id).take_while(|it| *it != id);
                // A claim that stays is deleted with the next one.
                earlier.filter(|it| listed.contains(it)).for_each(|it| _ = series.delete_claim(it));
                return Ok(Some(id));
            }
            if let Some(id) = newest(&|it| self.fits(it, backup)) {
                series.put_claim(id)?;
                continue;
            }
            let last = newest(&|it| listed.contains(&it.id));
            let changed = match foreign {
                Some(foreign) => cluster.change(LineageChange::Leave {
                    from: self.branch,
                    foreign,
                    to: random(),
                }),
                None if is_settled => self.add_claim(cluster, &record, backup),
                None => self.await_site(cluster),
            };
            let Err(why) = changed else { continue };
            if foreign.is_none() && !cluster.record().is_upgraded() {
                return Ok(None);
            }
            // A node that has lost the voters goes on, because a part that does not count is better than none after a disaster.
            if self.has_passed && last.is_some() {
                return Ok(last);
            }
            (failures, reason) = (failures + 1, why);
            if failures == FAILURES_MAX {
                break;
            }
        }
        Err(BackupError::Unclaimed(reason))
    }

    fn fits(&self, claim: &Claim, backup: Option<BackupTime>) -> bool {
        let is_fresh = self.has_passed || self.own == Some(claim.id);
        is_fresh && claim.place == self.place && (backup.is_none() || claim.backup == backup)
    }

    fn add_claim(
        &mut self,
        cluster: &dyn Cluster,
        record: &ClusterRecord,
        backup: Option<BackupTime>,
    ) -> Result<(), String> {
        // One claim serves all members, and their proposals would only disturb each other.
        let before = record.members.iter().take_while(|member| member.id != self.node);
        let turns = if self.has_passed { before.map(|_| TURN_WAIT).sum() } else { Duration::ZERO };
        let is_claimed = |it: &ClusterRecord| {
            it.backup_lineage().claims().iter().any(|claim| self.fits(claim, backup))
        };
        if is_claimed(&cluster.record_when(&is_claimed, TURNS_WAIT_MAX.min(turns))) {
            return Ok(());
        }
        let id = *self.own.insert(random());
        cluster.change(LineageChange::Claim(Claim { place: self.place, id, backup }))
    }

    fn await_site(&self, cluster: &dyn Cluster) -> Result<(), String> {
        announce(cluster, self.node, self.site)?;
        let is_judged = |it: &ClusterRecord| {
            it.backup_lineage().has_site(self.node, self.site)
                || it.backup_lineage().branch != self.branch
        };
        if is_judged(&cluster.record_when(&is_judged, VERDICT_WAIT)) {
            return Ok(());
        }
        Err("its data directory was copied or replaced, and too few other members run to tell whether theirs were too: \
             start or remove each member that is down"
            .to_owned())
    }
}

/// From the system, because the processes of a clone may have the same state in every other respect.
fn random() -> u64 {
    let mut bytes = [0; 8];
    aws_lc_rs::rand::fill(&mut bytes).expect("the system gives random numbers");
    u64::from_le_bytes(bytes)
}
