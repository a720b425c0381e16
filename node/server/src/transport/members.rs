//! The members that this node dials, and the addresses at which each one may be. A member that has moved has
//! one address in the cluster record and may have another in the configuration.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use quoit_ring::{NodeId, canonical};
use tokio::sync::{Notify, oneshot, watch};

/// Maximum number of addresses that are kept for a member from its host names and from contacts.
const FOUND_MAX: usize = 16;

/// What the dialler of a new member needs: the id, the addresses, the signal that the member is reachable, and
/// a receiver whose sender is dropped when the member is removed.
pub(super) type ToDial =
    (NodeId, watch::Receiver<Vec<SocketAddr>>, Arc<Notify>, oneshot::Receiver<()>);

/// All members except this node.
#[derive(Default)]
pub(super) struct Members(BTreeMap<NodeId, Member>);

/// A member with a running dialler.
struct Member {
    addresses: watch::Sender<Vec<SocketAddr>>,
    /// Where the member's host name or a contact has led most recently, newest first.
    found: Vec<SocketAddr>,
    /// Signalled when the member has connected to this node or was found elsewhere, so it may be reachable.
    reachable: Arc<Notify>,
    /// Dropping it ends the dialler.
    _dialling: oneshot::Sender<()>,
}

impl Members {
    /// Replaces the list of members. A member is listed once for each of its addresses. Returns the members
    /// that are new and need a dialler.
    pub(super) fn set(&mut self, wanted: &[(NodeId, SocketAddr)], own: NodeId) -> Vec<ToDial> {
        let mut members = BTreeMap::<NodeId, Vec<SocketAddr>>::new();
        for &(node, address) in wanted.iter().filter(|(node, _)| *node != own) {
            let (addresses, address) = (members.entry(node).or_default(), canonical(address));
            // A member whose host name has never resolved has no address yet.
            if !addresses.contains(&address) && !address.ip().is_unspecified() {
                addresses.push(address);
            }
        }
        self.0.retain(|node, _| members.contains_key(node));
        let mut to_dial = Vec::new();
        for (node, addresses) in members {
            if let Some(member) = self.0.get(&node) {
                member.addresses.send_if_modified(|known| {
                    let has_changed = *known != addresses;
                    *known = addresses;
                    has_changed
                });
                continue;
            }
            let (dialling, removed) = oneshot::channel();
            let reachable = Arc::new(Notify::new());
            let (addresses, watched) = watch::channel(addresses);
            let member = Member {
                addresses,
                found: Vec::new(),
                reachable: Arc::clone(&reachable),
                _dialling: dialling,
            };
            self.0.insert(node, member);
            to_dial.push((node, watched, reachable, removed));
        }
        to_dial
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = NodeId> {
        self.0.keys().copied()
    }

    /// Notes further addresses of a member, and wakes its dialler if one of them is new.
    pub(super) fn on_found(&mut self, node: NodeId, addresses: &[SocketAddr]) {
        let Some(member) = self.0.get_mut(&node) else { return };
        let addresses = &addresses[..addresses.len().min(FOUND_MAX / 2)];
        if addresses.iter().all(|address| member.found.contains(address)) {
            return;
        }
        // Earlier results stay for a while: a stale host name must not displace what a contact has shown.
        member.found.retain(|address| !addresses.contains(address));
        member.found.splice(..0, addresses.iter().copied());
        member.found.truncate(FOUND_MAX);
        member.reachable.notify_waiters();
    }

    /// The addresses of [`Members::on_found`], newest first.
    pub(super) fn found(&self, node: NodeId) -> Vec<SocketAddr> {
        self.0.get(&node).map_or_else(Vec::new, |member| member.found.clone())
    }

    /// Forgets the addresses of [`Members::on_found`], except the one at which the member has answered.
    pub(super) fn on_connected(&mut self, node: NodeId, address: SocketAddr) {
        self.0.entry(node).and_modify(|member| member.found.retain(|it| *it == address));
    }

    pub(super) fn has(&self, node: NodeId) -> bool {
        self.0.contains_key(&node)
    }

    /// Whether a node is a member, and this address is none of its own.
    pub(super) fn is_elsewhere(&self, node: NodeId, address: SocketAddr) -> bool {
        self.0.get(&node).is_some_and(|member| !member.addresses.borrow().contains(&address))
    }

    /// The member that may be at an address.
    pub(super) fn at(&self, address: SocketAddr) -> Option<NodeId> {
        let is_there = |member: &Member| member.addresses.borrow().contains(&canonical(address));
        self.0.iter().find(|(_, member)| is_there(member)).map(|(node, _)| *node)
    }

    /// Wakes the dialler of a member that is reachable, so that it does not wait for its next attempt.
    pub(super) fn on_reachable(&self, node: NodeId) {
        if let Some(member) = self.0.get(&node) {
            member.reachable.notify_waiters();
        }
    }

    /// Removes all members, which ends their diallers.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}
