//! Hosts whose nodes join and leave the cluster, with the commands that operators use.

use std::time::Duration;

use quoit_client::{Client, ClusterRecord, NodeId};
use tokio::time::{Instant, sleep};

use super::{Cluster, ClusterError, DiskKind, POLL};
use crate::retry::retry;

/// Number of members below which none leaves: the N of the tables.
pub(crate) const MEMBERS_MIN: u16 = 3;
/// Deadline for a change of members, once no fault is active. A learner that was lost begins its last
/// step again only after half a minute.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(180);

/// What a host and its node are to the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    /// The host has no node: none has joined yet, or the last one has left.
    Outside,
    /// Its node is a member, or waits to become one.
    Member,
    /// Its node gives its data to others. Then the suite ends its process.
    Leaving,
    /// Its node is off for good, and the cluster does not know that yet.
    Dead,
    /// Its node is off for good, and others get its data from the remaining replicas.
    Removed,
}

/// What the cluster record says about a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    /// Nothing: the node has left, or its join was cancelled.
    Absent,
    /// The node waits to join.
    Staged,
    Member,
    /// The node is a member that is to leave.
    Leaving,
}

impl Place {
    fn of(node: NodeId, record: &ClusterRecord) -> Self {
        let layout = record.layout.as_ref();
        let is_leaving = layout.is_some_and(|layout| layout.is_leaving(node));
        let mut staged = layout.into_iter().flat_map(|layout| &layout.staged);
        match record.member(node).is_some() {
            true if is_leaving => Self::Leaving,
            true => Self::Member,
            false if staged.any(|change| change.node() == node) => Self::Staged,
            false => Self::Absent,
        }
    }
}

impl Standing {
    /// The standing of a host once the record is known.
    fn follow(self, place: Place) -> Self {
        let is_off = matches!(self, Self::Dead | Self::Removed);
        match place {
            _ if self == Self::Outside => self,
            Place::Absent => Self::Outside,
            Place::Staged => self,
            Place::Leaving if is_off => Self::Removed,
            Place::Leaving => Self::Leaving,
            Place::Member if is_off => Self::Dead,
            Place::Member => Self::Member,
        }
    }
}

impl Cluster {
    /// The nodes of this standing.
    pub(crate) fn nodes_with(&self, standing: Standing) -> Vec<usize> {
        let nodes = self.nodes.iter().enumerate();
        nodes.filter(|(_, node)| node.standing == standing).map(|(at, _)| at).collect()
    }

    /// The nodes that run, unless a fault keeps them down.
    pub(crate) fn inside(&self) -> Vec<usize> {
        let runs =
            |at: &usize| matches!(self.nodes[*at].standing, Standing::Member | Standing::Leaving);
        (0..self.nodes.len()).filter(runs).collect()
    }

    /// Starts a new node on a host without one, and waits until the node has staged its join.
    pub(crate) async fn invite(&mut self, at: usize) -> Result<(), ClusterError> {
        if self.nodes[at].configuration().exists() {
            self.nodes[at].succeed()?;
        }
        self.configure(at, DiskKind::Plain)?;
        self.nodes[at].standing = Standing::Member;
        self.start(at)?;
        let name = self.nodes[at].name();
        self.run_until_done(&["join", &name]).await?;
        let client = self.client().await?;
        let parsed = name.parse().map_err(ClusterError::program)?;
        let ask = async || {
            let record = record_of(&client).await;
            record.and_then(|it| it.names().id_of(&parsed)).ok_or("a new node gets no id")
        };
        let id = retry(CHANGE_TIMEOUT, POLL, ask).await;
        client.close().await;
        self.nodes[at].id = id.map_err(|why| self.not_ready(CHANGE_TIMEOUT, why.to_owned()))?;
        Ok(())
    }

    /// Stages that members leave.
    pub(crate) async fn let_leave(&mut self, some: &[usize]) -> Result<(), ClusterError> {
        let names = self.names(some);
        let mut arguments = vec!["leave"];
        arguments.extend(names.iter().map(String::as_str));
        self.run_until_done(&arguments).await?;
        for at in some {
            self.nodes[*at].standing = Standing::Leaving;
        }
        Ok(())
    }

    fn names(&self, some: &[usize]) -> Vec<String> {
        some.iter().map(|at| self.nodes[*at].id().to_string()).collect()
    }

    /// Stages that a new node takes the place of a member, which runs or is off for good.
    pub(crate) async fn replace(&mut self, old: usize, new: usize) -> Result<(), ClusterError> {
        let names = [old, new].map(|at| self.nodes[at].id().to_string());
        self.run_until_done(&["replace", &names[0], &names[1]]).await?;
        self.nodes[old].standing = match self.nodes[old].standing {
            Standing::Dead => Standing::Removed,
            _ => Standing::Leaving,
        };
        Ok(())
    }

    /// Kills a node that never starts again.
    pub(crate) async fn lose(&mut self, at: usize) {
        self.nodes[at].kill().await;
        self.nodes[at].standing = Standing::Dead;
    }

    /// Stages the removal of nodes that are off for good.
    pub(crate) async fn remove(&mut self, some: &[usize]) -> Result<(), ClusterError> {
        let names = self.names(some);
        let mut arguments = vec!["remove"];
        arguments.extend(names.iter().map(String::as_str));
        // The command is refused until the other members have noticed that the nodes are down.
        self.run_until_done(&arguments).await?;
        for at in some {
            self.nodes[*at].standing = Standing::Removed;
        }
        Ok(())
    }

    /// Stages the removal of nodes that are off for good, and without which the voters have no majority.
    pub(crate) async fn recover_without(&mut self, some: &[usize]) -> Result<(), ClusterError> {
        self.run_until_done(&["recover", "--lost", &self.names(some).join(","), "--yes"]).await?;
        for at in some {
            self.nodes[*at].standing = Standing::Removed;
        }
        Ok(())
    }

    /// The nodes that decide about members and tables. No fault may be active.
    pub(crate) async fn voters(&self, client: &Client) -> Result<Vec<NodeId>, ClusterError> {
        let record = self.wait_for_record(client, "the members have different records", |_| true);
        Ok(record.await?.voters)
    }

    /// Starts the plan for all staged changes. In a sloppy table, a dead node alone may have some writes, and the
    /// command would ask for confirmation.
    pub(crate) async fn apply(&self) -> Result<(), ClusterError> {
        self.run_until_done(&["apply", "--yes"]).await
    }

    /// Stages another N for a table.
    pub(crate) async fn alter_replication(&self, table: &str, n: u8) -> Result<(), ClusterError> {
        self.run_until_done(&["tables", "alter", table, "--n", &n.to_string()]).await
    }

    /// Raises the number of shards, and waits until all members serve with it. Nodes may be started and stopped meanwhile.
    pub(crate) fn split(
        &self,
        count: usize,
    ) -> impl Future<Output = Result<(), ClusterError>> + use<> {
        let (program, client) = (self.program.clone(), self.client_directory.clone());
        async move {
            let arguments = ["shards", &count.to_string(), "--yes"];
            let run = async || program.output(&client, &arguments, CHANGE_TIMEOUT).await;
            retry(CHANGE_TIMEOUT, POLL, run).await.map(drop)
        }
    }

    /// Waits until all members know that a table has this N, and that the plan has ended. No fault may be active.
    pub(crate) async fn wait_for_replication(
        &self,
        client: &Client,
        table: &str,
        n: u8,
    ) -> Result<(), ClusterError> {
        let has_ended = |record: &ClusterRecord| {
            let has_n = record.tables.iter().any(|it| it.name == table && it.replicas_max() == n);
            has_n && record.layout.as_ref().is_none_or(|layout| layout.rescalings.is_empty())
        };
        let why = format!("the change to N = {n} does not end");
        self.wait_for_record(client, &why, has_ended).await.map(drop)
    }

    /// Waits until all members agree on a wanted record. `why` is the reason in the error.
    async fn wait_for_record(
        &self,
        client: &Client,
        why: &str,
        is_wanted: impl Fn(&ClusterRecord) -> bool,
    ) -> Result<ClusterRecord, ClusterError> {
        let ask = async || self.agreed_record(client).await.filter(&is_wanted).ok_or(why);
        let record = retry(CHANGE_TIMEOUT, POLL, ask).await;
        record.map_err(|why| self.not_ready(CHANGE_TIMEOUT, why.to_owned()))
    }

    /// Cancels the running plan. Returns `false` if the plan has ended already, or if no node answers.
    pub(crate) async fn cancel(&self) -> bool {
        self.operate(&["cancel"], CHANGE_TIMEOUT).await.is_ok()
    }

    /// Completes all changes of members, also those that a cancelled plan or an interrupted test has
    /// left. No fault may be active.
    pub(crate) async fn finish_changes(&mut self, client: &Client) -> Result<(), ClusterError> {
        let began = Instant::now();
        while self.is_changing(client).await {
            if began.elapsed() > CHANGE_TIMEOUT {
                let why = "a change of members does not end".to_owned();
                return Err(self.not_ready(CHANGE_TIMEOUT, why));
            }
            let mut dead = self.nodes_with(Standing::Dead);
            if self.datacenters.count == 1 {
                // Too few members could be left without all of them. A datacenter, however, can only be removed as a
                // whole.
                dead.truncate(1);
            }
            if !dead.is_empty() {
                self.remove_or_replace(&dead).await?;
            } else if record_of(client).await.is_some_and(|it| self.may_apply(&it)) {
                self.apply().await?;
            }
            self.start_all()?;
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Whether changes of members wait for `quoit apply`, and all of them are wanted.
    fn may_apply(&self, record: &ClusterRecord) -> bool {
        let is_staged = record.layout.as_ref().is_some_and(|layout| !layout.staged.is_empty());
        is_staged && !self.has_unwanted_join(record)
    }

    /// Whether a node has asked to join that the suite has not invited. A node does so if it is restarted after it has left.
    fn has_unwanted_join(&self, record: &ClusterRecord) -> bool {
        let invited = Vec::from_iter(self.inside().into_iter().map(|at| self.nodes[at].id()));
        let staged = record.layout.iter().flat_map(|layout| &layout.staged);
        staged
            .map(|change| change.node())
            .any(|node| record.member(node).is_none() && !invited.contains(&node))
    }

    /// Removes nodes that are off for good. Where too few members would stay, a new node joins; this
    /// does nothing while no host is free for it.
    async fn remove_or_replace(&mut self, dead: &[usize]) -> Result<(), ClusterError> {
        if self.nodes_with(Standing::Member).len() < usize::from(MEMBERS_MIN) {
            let Some(free) = self.nodes_with(Standing::Outside).first().copied() else {
                return Ok(());
            };
            self.invite(free).await?;
        }
        self.remove(dead).await?;
        self.apply().await
    }

    /// Whether a plan runs, or a node is still to leave. Follows the cluster record: after a cancelled
    /// plan, members stay that were to leave, and new ones leave.
    pub(crate) async fn is_changing(&mut self, client: &Client) -> bool {
        let Some(record) = self.agreed_record(client).await else { return true };
        let layout = record.layout.as_ref();
        let mut is_changing =
            layout.is_some_and(|layout| !(layout.moves.is_empty() && layout.staged.is_empty()));
        for node in &mut self.nodes {
            let place = Place::of(node.id(), &record);
            node.standing = node.standing.follow(place);
            if node.standing == Standing::Outside && node.is_running() {
                node.kill().await;
                // The node may just have asked to join again. Only a later record shows that.
                is_changing = true;
            }
            is_changing |= match node.standing {
                Standing::Outside => false,
                Standing::Member => place != Place::Member,
                Standing::Leaving | Standing::Dead | Standing::Removed => true,
            };
        }
        // Without moves, this discards only the staged changes.
        if self.has_unwanted_join(&record) && layout.is_some_and(|it| it.moves.is_empty()) {
            self.cancel().await;
        }
        is_changing
    }

    /// The cluster record, if all its members that are to run have the same version.
    async fn agreed_record(&self, client: &Client) -> Option<ClusterRecord> {
        let record = record_of(client).await?;
        for at in self.inside() {
            let node = self.nodes[at].id();
            if record.member(node).is_some() {
                let own = client.members(Some(node)).await.ok()?.record?;
                if own.epoch != record.epoch {
                    return None;
                }
            }
        }
        Some(record)
    }

    /// Runs a command of an operator, and repeats it while it fails: nodes may still be recovering.
    async fn run_until_done(&self, arguments: &[&str]) -> Result<(), ClusterError> {
        retry(CHANGE_TIMEOUT, POLL, async || self.operate(arguments, CHANGE_TIMEOUT).await).await
    }
}

/// The record of any member; `None` if no node answers.
async fn record_of(client: &Client) -> Option<ClusterRecord> {
    client.members(None).await.ok()?.record
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_whose_join_was_cancelled_does_not_count_as_a_member() {
        let joined = Standing::Member;
        assert_eq!(joined.follow(Place::Staged), Standing::Member);
        assert_eq!(joined.follow(Place::Member), Standing::Member);
        assert_eq!(joined.follow(Place::Absent), Standing::Outside);
    }

    #[test]
    fn a_dead_node_stays_dead_until_the_record_lacks_it() {
        for dead in [Standing::Dead, Standing::Removed] {
            assert_eq!(dead.follow(Place::Member), Standing::Dead);
            assert_eq!(dead.follow(Place::Leaving), Standing::Removed);
            assert_eq!(dead.follow(Place::Absent), Standing::Outside);
        }
    }
}
