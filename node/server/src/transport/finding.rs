//! Finds the addresses of members that cannot be reached: by their host names, and at the contacts.
//!
//! A contact may be any member, and one name may stand for all of them. So a contact's address is only probed: the TLS
//! handshake shows which member is there, and that member's dialler then connects as usual. While all members are
//! connected, nothing is resolved and nothing is sent.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quoit_certificates::bearer::Bearer;
use quoit_core::handshake::NamedMember;
use quoit_quic::{NameResolver, ResolveError};
use quoit_ring::{Address, NodeId, canonical};
use tokio::task::JoinSet;

use super::closing::Close;
use super::dialling::connect;
use super::shared::Shared;
use crate::log_target;

/// Pause between two searches, while a member is not connected.
const SEARCH_INTERVAL: Duration = Duration::from_millis(500);
/// Minimum time between two probes of one address. A probe without an answer repeats its packets for nearly as long.
const PROBE_INTERVAL: Duration = Duration::from_secs(3);
/// Maximum number of probes in progress.
const PROBES_MAX: usize = 64;
/// Maximum number of names without an address that are reported.
const UNRESOLVED_SHOWN_MAX: usize = 3;

/// The names by which a node finds and recognises the other members.
#[derive(Debug, Clone, Default)]
pub struct Directory {
    /// Addresses at which any member may answer.
    pub contacts: Vec<Address>,
    /// The addresses of the members that have host names.
    pub hosts: BTreeMap<NodeId, Address>,
    /// The members that have a name.
    pub named: BTreeMap<NodeId, NamedMember>,
    /// Resolves the host names.
    pub resolver: NameResolver,
}

impl Directory {
    /// Whether a certificate proves that its bearer is this member.
    pub(super) fn certifies(&self, bearer: &Bearer, node: NodeId) -> bool {
        match bearer {
            Bearer::Node(certified) => *certified == node,
            Bearer::Named(name) => self.named.get(&node).is_some_and(|it| it.name == *name),
            Bearer::Client(_) => false,
        }
    }
}

/// The end of a lookup or of a probe.
enum Outcome {
    Resolved(Address, Result<Vec<SocketAddr>, ResolveError>),
    /// The bearer of the certificate at an address; `None` if there was no usable answer.
    Probed(SocketAddr, Option<Bearer>),
}

/// The search for all members that are not connected.
pub(super) struct Finder {
    shared: Arc<Shared>,
    tasks: JoinSet<Outcome>,
    resolving: BTreeSet<Address>,
    /// The addresses that were probed within [`PROBE_INTERVAL`].
    probed: BTreeMap<SocketAddr, Instant>,
    unresolved: BTreeMap<Address, ResolveError>,
}

impl Finder {
    /// Searches until the endpoint closes.
    pub(super) async fn run(shared: Arc<Shared>) {
        let (resolving, probed, unresolved) = Default::default();
        let mut finder = Self { shared, tasks: JoinSet::new(), resolving, probed, unresolved };
        let mut directory = finder.shared.directory.subscribe();
        let mut searches = tokio::time::interval(SEARCH_INTERVAL);
        searches.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        while !finder.shared.is_closing() {
            tokio::select! {
                _ = searches.tick() => finder.search(),
                Ok(()) = directory.changed() => finder.search(),
                Some(ended) = finder.tasks.join_next() => {
                    match ended.expect("lookups and probes do not panic") {
                        Outcome::Resolved(name, result) => finder.on_resolved(&name, result),
                        Outcome::Probed(address, bearer) => finder.on_probed(address, bearer.as_ref()),
                    }
                }
            }
        }
    }

    /// Begins to resolve all names that may lead to a missing member.
    fn search(&mut self) {
        self.probed.retain(|_, at| at.elapsed() < PROBE_INTERVAL);
        let missing = self.shared.missing_members();
        let directory = self.shared.directory.borrow();
        let hosts = directory.hosts.iter().filter(|(node, _)| missing.contains(node));
        let contacts = directory.contacts.iter().filter(|_| !missing.is_empty());
        let names: BTreeSet<&Address> = hosts.map(|(_, host)| host).chain(contacts).collect();
        self.unresolved.retain(|name, _| names.contains(name));
        for name in names {
            if self.resolving.insert(name.clone()) {
                let (name, resolver) = (name.clone(), directory.resolver.clone());
                self.tasks.spawn(async move {
                    let result = resolver.resolve(&name).await;
                    Outcome::Resolved(name, result)
                });
            }
        }
        let shown = self.unresolved.values().take(UNRESOLVED_SHOWN_MAX);
        self.shared.unresolved.send_replace(shown.map(ToString::to_string).collect());
    }

    fn on_resolved(&mut self, name: &Address, result: Result<Vec<SocketAddr>, ResolveError>) {
        self.resolving.remove(name);
        let addresses: Vec<SocketAddr> = match result {
            Ok(addresses) => addresses.into_iter().map(canonical).collect(),
            Err(error) => {
                if self.unresolved.insert(name.clone(), error.clone()).is_none() {
                    tracing::warn!(target: log_target::TRANSPORT_DIALLING, "{error}; trying again");
                }
                return;
            }
        };
        self.unresolved.remove(name);
        let directory = self.shared.directory.borrow();
        for (node, _) in directory.hosts.iter().filter(|(_, host)| *host == name) {
            self.shared.on_found(*node, &addresses);
        }
        if !directory.contacts.contains(name) {
            return;
        }
        for address in addresses.into_iter().filter(|it| !self.shared.is_occupied(*it)) {
            let has_room = self.tasks.len() < self.resolving.len() + PROBES_MAX;
            if has_room && !self.probed.contains_key(&address) {
                self.probed.insert(address, Instant::now());
                self.tasks.spawn(probe(Arc::clone(&self.shared), address));
            }
        }
    }

    fn on_probed(&self, address: SocketAddr, bearer: Option<&Bearer>) {
        let Some(bearer) = bearer else { return };
        let mut missing = self.shared.missing_members();
        missing.retain(|node| self.shared.directory.borrow().certifies(bearer, *node));
        missing.into_iter().for_each(|node| self.shared.on_found(node, &[address]));
    }
}

async fn probe(shared: Arc<Shared>, address: SocketAddr) -> Outcome {
    let bearer = connect(&shared, address).await.ok().map(|(connection, bearer)| {
        Close::Probed.close(&connection, "only the certificate was of interest");
        bearer
    });
    Outcome::Probed(address, bearer)
}
