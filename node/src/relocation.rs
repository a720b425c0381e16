//! Keeps a cluster that starts at other addresses apart from whatever runs at its former ones.
//!
//! A copy of a cluster's folders has the id, the certificates and the cluster record of the original, and this record has
//! the original's addresses. Nothing tells it from a cluster that has moved, except that the original still exists. So a
//! node whose configuration has none of the record's addresses:
//! - refuses to start if members answer at these addresses;
//! - otherwise remembers them for good, never dials them, and does not name them to clients. The original may start later.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quoit_client::ClientBuilder;
use quoit_ring::{ClusterRecord, Names, NodeId, canonical};
use quoit_server::relocation::Relocation;
use quoit_storage::disk::Disk;
use quoit_storage::small_file::{SmallFile, SmallFileError};

use crate::config::Config;

/// Name of the document with the former addresses.
const FORMER_FILE: &str = "former-addresses";
/// How long a node waits for an answer from a former address.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// The same for a node with a name, which has another address at nearly every start.
const NAMED_ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a node at a new address does not start.
#[derive(Debug, thiserror::Error)]
pub enum RelocationError {
    /// The cluster still runs at the addresses of the record. Nothing was changed.
    #[error(
        "{node} of this cluster runs at {address}, and this configuration has other addresses for all members: these \
         folders are a copy, which would write into the original; for a copy, restore a snapshot into a new cluster; to \
         move all nodes, stop them first; to move this one, leave the addresses of the others as they are"
    )]
    Copy {
        /// A member that answers.
        node: NodeId,
        /// Its address.
        address: SocketAddr,
    },
    /// All listed members have moved, and nothing says whether another one has too. Nothing was changed.
    #[error(
        "all members in [[cluster.members]] have other addresses than before, and {0} is not among them: list every \
         member of the cluster with its present address, so that a copy does not connect to the original"
    )]
    Unlisted(NodeId),
    /// The former addresses cannot be read or saved.
    #[error(transparent)]
    File(#[from] SmallFileError),
}

/// Checks the configuration against the stored record, which a new node lacks.
pub(crate) async fn check(
    config: &Config,
    record: Option<&ClusterRecord>,
    client: ClientBuilder,
    disk: Arc<dyn Disk>,
) -> Result<Relocation, RelocationError> {
    let file = SmallFile::new(disk, FORMER_FILE);
    let stored = file.load()?.and_then(|loaded| quoit_protocol::decode(&loaded.bytes).ok());
    let mut former: Vec<(NodeId, SocketAddr)> = stored.unwrap_or_default();
    let is_listed = config.cluster.contacts.is_empty();
    let recorded = record.iter().flat_map(|record| &record.members);
    let present: Vec<_> = recorded.map(|it| (it.id, canonical(it.address))).collect();
    // A member with the same host name has not moved, whatever the name resolves to now.
    let keeps_host = |id: NodeId| {
        let host = record.map_or(Names::NONE, ClusterRecord::names).host_of(id);
        host.is_some() && host == config.cluster.names.host_of(id)
    };
    let is_named = |(id, address): &(NodeId, SocketAddr)| {
        keeps_host(*id)
            || config.cluster.contacts.contains(&(*address).into())
            || config.cluster.members.iter().any(|it| (it.id, it.address) == (*id, *address))
    };
    // After the first start, the original may run again: this node stays apart from it.
    let is_known = present.iter().all(|place| former.contains(place));
    if !is_known && !present.iter().any(is_named) {
        // Contacts may be outdated, so without a list only this node's own former address proves a copy.
        let asked = present
            .iter()
            .filter(|(id, _)| config.cluster.members.iter().any(|member| member.id == *id));
        let timeout =
            if config.node.name.is_some() { NAMED_ANSWER_TIMEOUT } else { ANSWER_TIMEOUT };
        let answers =
            join_all(asked.map(|place| answers_at(client.clone(), *place, timeout))).await;
        if let Some((node, address)) = answers.into_iter().flatten().next() {
            return Err(RelocationError::Copy { node, address });
        }
        let is_unlisted = |id: &NodeId| config.cluster.members.iter().all(|it| it.id != *id);
        let unlisted = present.iter().map(|(id, _)| *id).find(is_unlisted);
        // A list of one says nothing about the others: the only founder of a cluster may move alone.
        if let Some(node) = unlisted.filter(|_| config.cluster.members.len() > 1) {
            return Err(RelocationError::Unlisted(node));
        }
        if is_listed {
            former = present;
            file.save(&rmp_serde::to_vec(&former).expect("plain data always encodes"))?;
        }
    }
    let moved = former.into_iter().filter_map(|(id, former)| {
        let configured = config.cluster.members.iter().find(|member| member.id == id)?.address;
        (configured != former && !keeps_host(id)).then_some((id, former, configured))
    });
    Ok(Relocation(moved.collect()))
}

/// Returns the member and its address if it runs there. Another member may have moved to this address.
async fn answers_at(
    client: ClientBuilder,
    place: (NodeId, SocketAddr),
    timeout: Duration,
) -> Option<(NodeId, SocketAddr)> {
    let (node, address) = place;
    let asked = async {
        let client = client.contact_points([address]).connect().await.ok()?;
        let is_there =
            client.record().member(node).is_some_and(|it| canonical(it.address) == address);
        let answers = is_there && client.status(node).await.is_ok();
        client.close().await;
        answers.then_some(place)
    };
    tokio::time::timeout(timeout, asked).await.ok().flatten()
}
