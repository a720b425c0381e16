//! Connects the backups to the server. The two packages do not know each other.

use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use quoit_backup::{BackupService, Host};
use quoit_gateway::GatewayIdentity;
use quoit_protocol::backup::{BackupAnswer, BackupQuestion};
use quoit_protocol::status::NodeStatus;
use quoit_ring::backup::{BackupChange, LineageChange};
use quoit_ring::{ClusterRecord, Epoch, NodeId, WallTime, with_sources};
use quoit_server::clock::Clock;
use quoit_server::event_loop::Backups;
use quoit_server::snapshots::SnapshotService;
use quoit_storage_files::snapshot::{SnapshotName, Snapshots};
use quoit_storage_files::tables::HeldTables;
use tokio::runtime::Handle;

use crate::config::Config;

/// The folder of the parts that wait for their upload, in the data directory.
pub(super) const FOLDER: &str = "backups";
/// Deadline of a change of the cluster record, with its connection.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// The backups of the node with this configuration. `home` is the first data directory that works.
pub(super) fn service(
    config: &Config,
    home: &Path,
    snapshots: SnapshotService,
    clock: Clock,
    gateway: GatewayIdentity,
) -> BackupService {
    // The node serves nevertheless. Each step of the backups reads the files again, and reports its failure.
    if let Err(error) = config.backup.check_files() {
        tracing::warn!(reason = with_sources(&error), "backups will fail until this is corrected");
    }
    let node = config.node.id;
    let host = Server { node, snapshots, clock, gateway, runtime: Handle::current() };
    BackupService::new(node, &home.join(FOLDER), config.backup.clone(), Arc::new(host))
}

/// The server, as the backups see it.
struct Server {
    node: NodeId,
    snapshots: SnapshotService,
    clock: Clock,
    /// Connects a client with the node's certificate.
    gateway: GatewayIdentity,
    runtime: Handle,
}

impl Host for Server {
    fn data_directories(&self) -> Vec<PathBuf> {
        self.snapshots.data_directories()
    }

    fn now(&self) -> WallTime {
        self.clock.corrected()
    }

    fn snapshot(
        &self,
        snapshots: &Snapshots,
        name: SnapshotName,
        id: u64,
    ) -> Result<Duration, String> {
        self.snapshots.make_in(snapshots, name, id)
    }

    fn change_lineage(&self, change: LineageChange) -> Result<Epoch, String> {
        let (gateway, node) = (self.gateway.clone(), self.node);
        let change = async move {
            let client = gateway.connect().await;
            let answer = client.change_backups(node, BackupChange::Lineage(change)).await;
            answer.map(|it| it.epoch).map_err(|error| error.to_string())
        };
        let (sender, result) = mpsc::channel();
        let task = self.runtime.spawn(async move { drop(sender.send(change.await)) });
        let result = result.recv_timeout(CHANGE_TIMEOUT);
        task.abort();
        result.map_err(|_| "no majority of the voters has answered in time")?
    }

    fn report_damage(&self, _name: &str, checksum: &str) {
        if let Ok(checksum) = u128::from_str_radix(checksum, 16) {
            self.snapshots.report_damage(checksum);
        }
    }

    fn hold_tables(&self) -> Vec<HeldTables> {
        self.snapshots.hold_tables()
    }
}

/// The backups, as the server sees them.
pub(super) struct ServedBackups(pub(super) BackupService);

impl Backups for ServedBackups {
    fn follow(&self, record: &ClusterRecord) {
        self.0.follow(record);
    }

    fn report(&self, status: &mut NodeStatus) {
        self.0.report(status);
    }

    fn has_pending(&self) -> bool {
        self.0.has_pending()
    }

    fn renew_lease(&self, epoch: Epoch, end: WallTime) {
        self.0.renew_lease(epoch, end);
    }

    fn set_disk_nearly_full(&self, is_nearly_full: bool) {
        self.0.set_disk_nearly_full(is_nearly_full);
    }

    fn answer(
        &self,
        question: BackupQuestion,
        record: Option<&ClusterRecord>,
        answer: &mut BackupAnswer,
    ) {
        self.0.answer(question, record, answer);
    }
}
