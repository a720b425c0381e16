//! Changes the number of nodes of an existing cluster, as `quoit up --nodes` asks.
//!
//! Before any process starts, [`resize`] chooses the nodes that join or leave. Once all nodes run, [`Cluster::resize`]
//! starts the plan of moves. After an interruption, the next `quoit up` continues: new nodes are in the manifest, and
//! still wait to join. Nodes that are to leave continue to do so by themselves.

use std::collections::BTreeSet;
use std::path::Path;
use std::pin::pin;

use quoit_cli::members::{stage_missing, start_plan};
use quoit_client::{Client, ClientBuilder, ConnectError};
use quoit_core::record::{StateError, load_record};
use quoit_ring::layout::{Change, Rejected, Staged, apply};
use quoit_ring::{ClusterRecord, NodeId, NodeName};
use quoit_storage_files::disk::FileDisk;

use super::manifest::{Manifest, check_nodes};
use super::{Cluster, READY_TIMEOUT, UpError};
use crate::config::Config;
use crate::shard_folders::ShardFolders;

/// The latest cluster record in a node's data directories; `None` if there is none.
pub(super) fn record_of(config: &Config) -> Option<ClusterRecord> {
    let tops = config.node.directories().iter().filter_map(|top| ShardFolders::of(top).ok());
    let folders = tops.flat_map(|top| Vec::from_iter(top.paths()));
    folders.filter_map(|it| record_in(&it)).max_by_key(|it| it.epoch)
}

fn record_in(folder: &Path) -> Option<ClusterRecord> {
    load_record::<StateError>(|name| Ok(FileDisk::peek(folder, name))).ok()?
}

/// The name of the node that is to get this id.
pub(super) fn name_of(node: NodeId) -> NodeName {
    node.to_string().parse().expect("an id has only a letter and digits")
}

/// Whether a node has left its cluster, by its own record.
pub(super) fn has_left(config: &Config) -> bool {
    record_of(config).is_some_and(|record| {
        let named = config.node.name.as_ref().and_then(|name| record.names().id_of(name));
        record.member(named.unwrap_or(config.node.id)).is_none()
    })
}

/// Changes the manifest so that `wanted` nodes stay. New nodes get ids that were never used, unless `check_new` refuses
/// their numbers. Returns the nodes that are to leave. The datacenters stay as even as they are.
pub(super) fn resize(
    manifest: &mut Manifest,
    record: Option<&ClusterRecord>,
    wanted: u16,
    check_new: impl Fn(&Manifest, &[u16]) -> Result<(), UpError>,
) -> Result<Vec<NodeId>, UpError> {
    check_nodes(wanted, manifest.datacenters).map_err(UpError::Option)?;
    let layout = record.and_then(|record| record.layout.as_ref());
    let leaves = |node| layout.is_some_and(|layout| layout.is_leaving(node));
    let nodes = manifest.numbers();
    let mut staying: Vec<u16> = nodes.filter(|number| !leaves(NodeId((*number).into()))).collect();
    if staying.len() > usize::from(wanted) {
        let leaving = surplus(manifest, staying, wanted.into());
        check_leaving(record, &leaving)?;
        return Ok(leaving);
    }
    if staying.len() < usize::from(wanted) {
        let before = manifest.added.len();
        let unused = record.and_then(ClusterRecord::unused_id).map_or(0, |node| node.0);
        for _ in staying.len()..wanted.into() {
            let node = NodeId(unused.max(u64::from(manifest.greatest_number()) + 1));
            let size = |datacenter: &u16| manifest.count_in(*datacenter, &staying);
            let smallest = (1..=manifest.datacenters).min_by_key(size).unwrap_or(1);
            staying.push(manifest.add(node, smallest).map_err(UpError::Option)?);
        }
        check_new(manifest, &manifest.added[before..])?;
    }
    Ok(Vec::new())
}

/// The nodes that leave so that `wanted` of these stay, ascending. Each is the last node of the datacenter that is the
/// largest one after the others have left.
fn surplus(manifest: &Manifest, mut staying: Vec<u16>, wanted: usize) -> Vec<NodeId> {
    let mut leaving = BTreeSet::new();
    while staying.len() > wanted {
        let size = |number: u16| manifest.count_in(manifest.datacenter(number), &staying);
        let last = staying.iter().copied().max_by_key(|number| (size(*number), *number));
        staying.retain(|number| Some(*number) != last);
        leaving.extend(last.map(|number| NodeId(number.into())));
    }
    leaving.into_iter().collect()
}

/// Refuses what the cluster would refuse later, for example because a table needs more replicas than nodes would stay.
fn check_leaving(record: Option<&ClusterRecord>, leaving: &[NodeId]) -> Result<(), UpError> {
    let Some(record) = record else {
        let text = "no node with a cluster record is stopped, so it is unknown whether nodes can leave: start the \
             cluster once without --nodes, and stop the nodes that were started by hand";
        return Err(UpError::Option(text.to_owned()));
    };
    if let Some(node) = leaving.iter().find(|node| record.member(**node).is_none()) {
        let text = format!(
            "{node} has not joined yet: start the cluster without --nodes, and let {node} leave afterwards"
        );
        return Err(UpError::Option(text));
    }
    let staged = missing_changes(record, leaving);
    match apply(record, &Change::Stage(staged)) {
        Ok(_) | Err(Rejected::NothingToDo) => Ok(()),
        Err(rejected) => Err(UpError::Option(rejected.to_string())),
    }
}

/// The changes that have to be staged for these nodes to leave.
fn missing_changes(record: &ClusterRecord, leaving: &[NodeId]) -> Vec<Staged> {
    let staged = record.layout.as_ref().map(|layout| &layout.staged[..]).unwrap_or_default();
    let changes = leaving.iter().map(|node| Staged::Leave(*node));
    changes.filter(|change| !staged.contains(change)).collect()
}

impl Cluster {
    /// Lets new nodes join and others leave. Call this once all nodes are ready or wait to join.
    ///
    /// # Errors
    /// [`UpError::Members`] if the plan could not be started or watched, [`UpError::Died`] if a node ends meanwhile.
    /// The next `quoit up` continues.
    pub async fn resize(&mut self) -> Result<(), UpError> {
        if !self.is_joining && self.prepared.leaving.is_empty() {
            return Ok(());
        }
        let failed = |error: ConnectError| UpError::Members(error.into());
        let builder = ClientBuilder::from_directory(&self.prepared.client_directory);
        let client = builder.map_err(failed)?.connect().await.map_err(failed)?;
        let changed = self.change_members(&client).await;
        client.close().await;
        changed?;
        self.wait_until_ready(READY_TIMEOUT, false).await
    }

    async fn change_members(&mut self, client: &Client) -> Result<(), UpError> {
        if !self.prepared.leaving.is_empty() {
            let leaving = &self.prepared.leaving;
            let staged = stage_missing(client, |record| missing_changes(record, leaving));
            staged.await.map_err(UpError::Members)?;
        }
        let mut plan = pin!(start_plan(client, None, true));
        loop {
            tokio::select! {
                done = &mut plan => return done.map_err(UpError::Members),
                Some(ended) = self.processes.join_next() => {
                    if let Some(died) = self.died_error(ended) {
                        return Err(died);
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::sync::Arc;

    use quoit_ring::layout::Layout;
    use quoit_ring::{
        ClusterId, Member, RingKey, Table, TableId, TableOptions, VnodeCount, Zone, assignment,
    };
    use quoit_storage::small_file::SmallFile;

    use quoit_core::record::RECORD_FILE;

    use super::*;

    fn member(id: u64) -> Member {
        Member {
            id: NodeId(id),
            address: SocketAddr::from(([127, 0, 0, 1], 7_000)),
            zone: Zone { datacenter: "local".to_owned(), rack: format!("r{id}") },
            capacity: 1,
        }
    }

    /// The record of four members, with a table of this N.
    fn record(replication: u8) -> ClusterRecord {
        let vnodes = VnodeCount::new(8).unwrap();
        let members = (1..=4).map(member).collect();
        let record = assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members);
        let mut record = record.unwrap();
        let options = TableOptions { replication, ..TableOptions::default() };
        record.tables = vec![Table::new(TableId(1), "carts", options)];
        record.table_id_next = TableId(2);
        record
    }

    fn manifest() -> Manifest {
        Manifest {
            nodes: 4,
            replication: 3,
            vnodes: VnodeCount::new(8).unwrap(),
            base_port: 7_101,
            added: Vec::new(),
            left: Vec::new(),
            datacenters: 1,
            added_to: Vec::new(),
        }
    }

    fn unchecked(_: &Manifest, _: &[u16]) -> Result<(), UpError> {
        Ok(())
    }

    #[test]
    fn a_look_at_the_record_writes_nothing_into_a_directory_that_is_being_removed() {
        let scratch = tempfile::tempdir().unwrap();
        let disk = Arc::new(FileDisk::open(scratch.path()).unwrap());
        SmallFile::new(disk, RECORD_FILE).save(b"no record").unwrap();
        for name in ["LOCK", &format!("{RECORD_FILE}.a")] {
            std::fs::remove_file(scratch.path().join(name)).unwrap();
        }
        assert_eq!(record_in(scratch.path()), None);
        assert_eq!(scratch.path().read_dir().unwrap().count(), 1);
    }

    #[test]
    fn new_nodes_get_ids_that_were_never_used() {
        let (mut manifest, mut record) = (manifest(), record(3));
        let former = vec![NodeId(6)];
        record.layout = Some(Layout { former, ..Layout::default() });
        let leaving = resize(&mut manifest, Some(&record), 6, unchecked).unwrap();
        assert!(leaving.is_empty());
        assert_eq!(manifest.numbers().collect::<Vec<_>>(), [1, 2, 3, 4, 7, 8]);
        // The same number again changes nothing.
        let before = manifest.clone();
        assert!(resize(&mut manifest, Some(&record), 6, unchecked).unwrap().is_empty());
        assert_eq!(manifest, before);
    }

    #[test]
    fn the_nodes_with_the_greatest_ids_leave() {
        let mut manifest = manifest();
        let mut leaving_of = |record: &ClusterRecord, wanted| {
            resize(&mut manifest, Some(record), wanted, unchecked).unwrap()
        };
        let mut record = record(2);
        assert_eq!(leaving_of(&record, 2), [NodeId(3), NodeId(4)]);
        // A node that leaves already is not counted.
        record.layout = Some(Layout { leaving: vec![NodeId(4)], ..Layout::default() });
        assert!(leaving_of(&record, 3).is_empty());
        assert_eq!(leaving_of(&record, 2), [NodeId(3)]);
    }

    #[test]
    fn nodes_join_the_smallest_datacenter_and_leave_the_largest() {
        let mut manifest = Manifest { datacenters: 2, ..manifest() };
        let mut resize_to = |wanted| resize(&mut manifest, Some(&record(2)), wanted, unchecked);
        assert_eq!(resize_to(3).unwrap(), [NodeId(4)]);
        assert_eq!(resize_to(2).unwrap(), [NodeId(2), NodeId(4)]);
        let error = resize_to(1).unwrap_err().to_string();
        assert_eq!(error, "1 nodes in 2 datacenters: choose --nodes from 2 to 64");
        assert!(resize_to(5).unwrap().is_empty());
        assert!(resize_to(7).unwrap().is_empty());
        assert_eq!((manifest.added, manifest.added_to), (vec![5, 6, 7], vec![1, 2, 1]));
        // After two nodes have left, the others join their datacenter.
        let left = vec![3, 4];
        let mut manifest = Manifest { datacenters: 2, left, ..self::manifest() };
        resize(&mut manifest, Some(&record(2)), 4, unchecked).unwrap();
        assert_eq!(manifest.added_to, [2, 2]);
    }

    #[test]
    fn nodes_that_a_table_needs_cannot_leave() {
        let refused = |record: Option<&ClusterRecord>, because: &str| {
            let error = resize(&mut manifest(), record, 2, unchecked).unwrap_err();
            assert!(error.to_string().contains(because), "{error}");
        };
        refused(Some(&record(3)), "2 members would stay, but the tables need 3");
        refused(None, "start the cluster once without --nodes");
        let mut smaller = record(2);
        smaller.members.pop();
        refused(Some(&smaller), "n4 has not joined yet");
    }

    #[test]
    fn a_change_that_is_staged_already_is_not_staged_again() {
        let leaving = [NodeId(3), NodeId(4)];
        let once = apply(&record(2), &Change::Stage(vec![Staged::Leave(NodeId(4))])).unwrap();
        assert_eq!(missing_changes(&once, &leaving), [Staged::Leave(NodeId(3))]);
    }
}
