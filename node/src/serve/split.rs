//! What a node does before a split, which cannot be undone: it confirms that it can run more shards, and it empties its logs.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Weak;
use std::time::{Duration, SystemTime};

use futures_util::future::join_all;
use quoit_client::{FailureCode, MembersError};
use quoit_core::record::RECORD_FILE;
use quoit_gateway::GatewayIdentity;
use quoit_protocol::disks::DisksAction;
use quoit_ring::{ShardCount, ShardId, VnodeCount, bytes_text, with_sources};
use quoit_server::directories::{Directories, Directory};
use quoit_storage::store;
use quoit_storage_files::tables::Tables;
use tokio::time::{Instant, timeout_at};

use super::data::{open_tables, store_options};
use super::shards::port_of;
use super::{ServeError, check_files, random};
use crate::config::{Config, Source, environment};
use crate::descriptors::Descriptors;
use crate::disks::DataDirectories;
use crate::shard_folders::copying::copy_bytes;
use crate::shard_folders::{copies_of, folder_of};

/// How long a node waits for the checks of the other members. The client that has asked for the split waits meanwhile.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(3);

/// Checks whether a running node could start with more shards.
pub(super) struct SplitCheck {
    pub(super) source: Source,
    /// The configuration with which the node has started.
    pub(super) config: Config,
    pub(super) ports: Ports,
    /// The tables of each shard, which know the reserve of their file system.
    pub(super) tables: Vec<Weak<Tables>>,
    pub(super) gateway: GatewayIdentity,
}

/// The UDP ports that a node knows to be taken on its host.
pub(super) struct Ports {
    /// The address of the first shard.
    pub(super) listen: SocketAddr,
    /// The ports of the further shards, which the split frees.
    pub(super) own: Vec<u16>,
    /// The ports of the members on this host.
    pub(super) reserved: Vec<u16>,
}

impl SplitCheck {
    /// Fails with all that the node lacks for `count` shards, as text for operators.
    pub(super) fn run(&self, directories: &Directories, count: ShardCount) -> Result<(), String> {
        let config = self
            .next_config()
            .map_err(|reason| format!("the node would not start again: {reason}"))?;
        // The size of a segment does not depend on the number of virtual nodes.
        let options = store_options(&config, VnodeCount::DEFAULT, count);
        // The spare segments get the space of the former logs, and the reserve has that of the flushes.
        let shard_bytes = options.segment_bytes;
        let reserve_of = |shard: &ShardId| {
            Some(self.tables[shard.index()].upgrade()?.last_balance()?.reserve_bytes)
        };
        let mut shortages = space_shortages(directories.all(), count, shard_bytes, reserve_of)
            .map_err(|error| format!("the data directories cannot be measured: {error}"))?;
        shortages.extend(Descriptors::of_process().shortage(count));
        shortages.extend(self.ports.shortage(count, config.node.shard_port));
        if shortages.is_empty() { Ok(()) } else { Err(shortages.join("; ")) }
    }

    /// Why not all other members confirm that they can run `count` shards.
    pub(super) async fn objections(&self, count: ShardCount) -> Option<(FailureCode, String)> {
        let deadline = Instant::now() + OTHERS_TIMEOUT;
        let Ok(client) = timeout_at(deadline, self.gateway.connect()).await else {
            return Some((
                FailureCode::Unavailable,
                "the other members cannot be asked now: try again".to_owned(),
            ));
        };
        let record = client.record();
        let members = record.members.iter().map(|member| member.id);
        let others = members.filter(|it| *it != self.config.node.id && !record.is_dead(*it));
        let asked = others.map(|node| {
            let check = timeout_at(deadline, client.disks(node, DisksAction::CheckSplit(count)));
            async move {
                match check.await {
                    Ok(Err(MembersError::Refused { code: FailureCode::Invalid, message })) => {
                        Some((true, format!("{node}: {message}")))
                    }
                    Ok(Ok(_)) => None,
                    _ => Some((
                        false,
                        format!("{node} has not confirmed: start, upgrade or remove {node}"),
                    )),
                }
            }
        });
        let (objects, reasons): (Vec<_>, Vec<_>) =
            join_all(asked).await.into_iter().flatten().unzip();
        let code =
            if objects.contains(&true) { FailureCode::Invalid } else { FailureCode::Unavailable };
        tokio::spawn(async move { client.close().await });
        (!reasons.is_empty()).then(|| (code, reasons.join("; ")))
    }

    /// Reads and checks the configuration and the certificates, as the start after the split will.
    fn next_config(&self) -> Result<Config, String> {
        // A pipe cannot be read again. An operator starts such a node.
        if self.source.file.as_deref().is_some_and(|file| file.exists() && !file.is_file()) {
            return Ok(self.config.clone());
        }
        let config = self.source.load(&environment()).map_err(|error| with_sources(&error))?;
        crate::credentials::check(&config, SystemTime::now())
            .map_err(|error| with_sources(&error))?;
        check_files(&config).map_err(|error| with_sources(&error))?;
        Ok(config)
    }
}

impl Ports {
    /// Names the first port of a shard that cannot be opened. The shard would take any other one, which a firewall may block.
    fn shortage(&self, count: ShardCount, configured: Option<u16>) -> Option<String> {
        let wanted = count.first().siblings().map(|shard| port_of(shard, self.listen, configured));
        wanted.filter(|port| *port != 0 && !self.own.contains(port)).find_map(|port| {
            let reason = if self.reserved.contains(&port) {
                "a member has it".to_owned()
            } else {
                UdpSocket::bind((self.listen.ip(), port)).err()?.to_string()
            };
            Some(format!("a shard cannot use the UDP port {port} ({reason}): free it, or set `[node] shard_port`"))
        })
    }
}

/// Names the file systems that lack the space for `count` shards. Each needs `shard_bytes` beside the copies of its parent's files.
/// The reserve must stay free, because the new shards free no shared file before all of them have rewritten their parts.
fn space_shortages(
    directories: &[Directory],
    count: ShardCount,
    shard_bytes: u64,
    reserve_of: impl Fn(&ShardId) -> Option<u64>,
) -> io::Result<Vec<String>> {
    let mut file_systems = BTreeMap::new();
    // A directory that does not work splits when it is back.
    for directory in directories.iter().filter(|it| it.trouble().is_none() && !it.shards.is_empty())
    {
        let top = &directory.path;
        let (_, needed) = file_systems.entry(top.metadata()?.dev()).or_insert((directory, 0));
        for parent in &directory.shards {
            let children = (count.get() / parent.count().get()) as u64;
            *needed += children * (shard_bytes + copy_bytes(&folder_of(top, *parent), top)?);
        }
    }
    let shortage = |(directory, needed): (&Directory, u64)| {
        directory.measure();
        let free = directory.space()?.free_bytes;
        let needed = needed + directory.shards.iter().filter_map(&reserve_of).max().unwrap_or(0);
        (free < needed).then(|| {
            format!(
                "{} has {} free, and the split needs {}: free some space",
                directory.path.display(),
                bytes_text(free),
                bytes_text(needed)
            )
        })
    };
    Ok(file_systems.into_values().filter_map(shortage).collect())
}

/// Empties the log of each shard that is about to be split. Otherwise every new shard would copy the log, and flush it by itself. No
/// store may be open.
pub(super) fn empty_logs(
    config: &Config,
    directories: &DataDirectories,
    vnodes: VnodeCount,
    count: ShardCount,
) {
    let empty = |top: &Path, parent: ShardId| -> Result<(), ServeError> {
        let disk = directories.lock_shard(top, parent)?;
        let (tables, lost) =
            open_tables(config, (parent.count(), &folder_of(top, parent)), &disk, true)?;
        let mut options = store_options(config, vnodes, parent.count());
        options.segment_bytes = store_options(config, vnodes, count).segment_bytes;
        // The store saves the damage that it finds, so the new shards inherit the distrust.
        let mut opened = store::open(disk, tables, options, lost, random())?;
        opened.report.damage.iter().for_each(|line| tracing::error!("{line}"));
        opened.report.notes.iter().for_each(|line| tracing::warn!("{line}"));
        Ok(opened.writer.empty_log()?)
    };
    std::thread::scope(|scope| {
        for (top, _) in directories.working() {
            // The split reports a directory that cannot be listed.
            let shards = directories.shards_in(top).unwrap_or_default().into_iter();
            for parent in shards.filter(|it| it.count() < count && has_served(&folder_of(top, *it)))
            {
                scope.spawn(move || {
                    if let Err(error) = empty(top, parent) {
                        let reason = with_sources(&error);
                        tracing::warn!(reason, "cannot empty the log, so the split copies it");
                    }
                });
            }
        }
    });
}

/// Whether the shard in a folder has a cluster record. Only then is a missing store a loss.
fn has_served(folder: &Path) -> bool {
    copies_of(folder, RECORD_FILE).next().is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_lacking_if_another_process_or_member_has_it() {
        let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
        let listen = socket.local_addr().expect("bound");
        let shortage = |own, reserved| {
            Ports { listen, own, reserved }.shortage(ShardCount::at_most(2), Some(listen.port()))
        };
        assert!(shortage(vec![], vec![]).is_some_and(|it| it.contains("in use")));
        assert!(shortage(vec![], vec![listen.port()]).is_some_and(|it| it.contains("a member")));
        assert_eq!(shortage(vec![listen.port()], vec![]), None);
    }

    #[test]
    fn directories_on_one_file_system_need_the_sum_of_their_space() {
        let top = tempfile::tempdir().expect("a temporary directory");
        let directory = |shard| Directory::new(top.path().to_owned(), vec![shard], None);
        let directories = Vec::from_iter(ShardCount::at_most(2).all().map(directory));
        let shortages = |bytes| {
            space_shortages(&directories, ShardCount::at_most(8), bytes, |_| Some(bytes))
                .expect("ours")
        };
        assert!(shortages(1).is_empty());
        let [shortage] = &shortages(1 << 50)[..] else { panic!("one file system") };
        assert!(shortage.contains(&format!("needs {}", bytes_text(9 << 50))), "{shortage}");
    }
}
