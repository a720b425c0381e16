//! Finds the id of a node that has a name: in its data directory, from `quoit init`, or at its contacts.
//! [`quoit_core::enrolment`] makes the decisions.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use quoit_core::enrolment::{EmptyNode, Enrolled, GENESIS_FILE, Reaction, Resumption, resume};
use quoit_gateway::client_builder;
use quoit_ring::{Applicant, ClusterRecord, NodeId, NodeName, ShardCount};
use quoit_server::clock::Clock;
use quoit_server::file_rules::FileRules;
use quoit_server::transport::{Question, WaitingRoom};
use quoit_storage::disk::Disk;
use quoit_storage::small_file::SmallFile;
use tokio::time::{sleep, timeout};

use super::ServeError;
use super::data::{empty_directories, has_record, stored_record};
use super::join::Candidate;
use super::lobby::Notices;
use super::parts::first_shards;
use super::place::Place;
use crate::config::Config;
use crate::credentials::{CHECK_INTERVAL, read_credentials};
use crate::disks::DataDirectories;
use crate::identity::Identity;
use crate::shard_folders::possible_folders;

/// How long a node that was leaving waits for a contact to say whether it has left.
const STANDING_PATIENCE: Duration = Duration::from_secs(5);

/// The node's id, and its first record if the data directory has none.
pub(super) async fn find_id(
    config: &Config,
    name: &NodeName,
    place: Place,
    clock: &Clock,
    notices: &Notices,
) -> Result<(NodeId, Option<ClusterRecord>), ServeError> {
    let mut directories = DataDirectories::find(config.node.directories()).await?;
    let mut stored = None;
    directories.try_each(|_, _, disk| {
        stored = stored.or(Identity::stored_node(Arc::clone(disk))?);
        Ok(())
    })?;
    let with_stored_id = config.clone().with_id(stored.unwrap_or(config.node.id));
    if let (true, Some(node)) = (has_record(&with_stored_id, clock, &mut directories)?, stored) {
        // The start reports what is wrong with a record that cannot be read.
        let Some(record) = stored_record(&directories) else { return Ok((node, None)) };
        let record = latest_record(config, node, record).await?;
        if resume(name, node, &record)? == Resumption::Continue {
            return Ok((node, None));
        }
        tracing::warn!(%node, "this node has left the cluster: emptying its store, to join as a new node");
        empty_directories(&directories)?;
        stored = None;
    }
    let own = &config.cluster.members[0];
    let applicant = Applicant {
        name: name.clone(),
        host: config.node.advertise.if_named(),
        address: place.advertise,
        zone: own.zone.clone(),
        capacity: own.capacity,
    };
    let (_, home) = directories.home();
    let Enrolled { node, record } = enrol(config, applicant, place, clock, home, notices).await?;
    // An earlier start was interrupted before it had made a store.
    let logs =
        || possible_folders().map(|folder| format!("{folder}/log")).chain(["log".to_owned()]);
    let lists = directories.working().flat_map(|(_, disk)| logs().map(|log| disk.list(&log)));
    let has_no_store = || { lists }.all(|it| it.is_ok_and(|it| it.is_empty()));
    if stored.is_some_and(|stored| stored != node) && has_no_store() {
        empty_directories(&directories)?;
    }
    tracing::info!(%name, %node, "this node has got its id");
    Ok((node, Some(*record)))
}

/// The record of a contact, if this node was about to leave by its own: it may have been stopped before it heard that it
/// has left. Without an answer, it starts as a member, and finds out then.
async fn latest_record(
    config: &Config,
    node: NodeId,
    own: ClusterRecord,
) -> Result<ClusterRecord, ServeError> {
    if !own.layout.as_ref().is_some_and(|layout| layout.is_leaving(node)) {
        return Ok(own);
    }
    let builder = client_builder(config.cluster.id, &read_credentials(config)?);
    let asked = async {
        let client = builder.contacts(config.cluster.contacts.clone()).connect().await.ok()?;
        let members = client.members(None).await;
        client.close().await;
        members.ok()?.record
    };
    let theirs = timeout(STANDING_PATIENCE, asked).await.ok().flatten();
    let is_later = |it: &ClusterRecord| it.ring_key == own.ring_key && it.epoch > own.epoch;
    Ok(theirs.filter(is_later).unwrap_or(own))
}

/// Answers `quoit init` and asks the contacts, until one of the two gives this node its id.
async fn enrol(
    config: &Config,
    applicant: Applicant,
    place: Place,
    clock: &Clock,
    disk: &Arc<dyn Disk>,
    notices: &Notices,
) -> Result<Enrolled, ServeError> {
    let file = SmallFile::new(Arc::clone(disk), GENESIS_FILE);
    let genesis = file.load()?.and_then(|loaded| quoit_protocol::decode(&loaded.bytes).ok());
    let node = RefCell::new(EmptyNode::new(config.cluster.id, applicant, genesis));
    loop {
        let tls = read_credentials(config)?;
        let roles = config.access.rules(config.is_local());
        let files = Arc::new(FileRules::new(&config.access, None, false, roles.clone(), &tls, &[]));
        let mut room = WaitingRoom::open(place.listen, config.cluster.id, &tls, roles)?;
        let candidate = Candidate::new(config, &tls, files, clock, notices);
        let renewed = async {
            while read_credentials(config).ok().is_none_or(|present| present == tls) {
                sleep(CHECK_INTERVAL).await;
            }
        };
        let enrolled = tokio::select! {
            founded = answer(&mut room, &node, &file, first_shards(config)) => Some(founded),
            claimed = candidate.claim(&node) => Some(claimed.map_err(ServeError::from)),
            () = renewed => None,
        };
        room.close().await;
        if let Some(enrolled) = enrolled {
            return enrolled;
        }
    }
}

/// Answers `quoit init`, until it tells this node to start.
async fn answer(
    room: &mut WaitingRoom,
    node: &RefCell<EmptyNode>,
    file: &SmallFile,
    shards: ShardCount,
) -> Result<Enrolled, ServeError> {
    loop {
        let Question { request, answer } = room.next().await;
        let mut node = node.borrow_mut();
        let reaction = node.on_request(request);
        if let Reaction::Store(genesis) = &reaction {
            file.save(&rmp_serde::to_vec(genesis).expect("plain data always encodes"))?;
            node.on_stored(ClusterRecord::clone(genesis));
        }
        // An error means that the command has given up. It may be repeated.
        let _ = answer.send(node.vacancy(shards));
        if let Reaction::Start(enrolled) = reaction {
            return Ok(enrolled);
        }
    }
}
