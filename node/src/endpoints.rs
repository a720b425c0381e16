//! Connects the gateway and its endpoints to the server. These packages do not know each other.

use quoit_ring::{Epoch, Member};
use quoit_server::event_loop::RecordFollower;

use crate::http::GatewayIdentity;

/// Passes the changes of the cluster record from the event loop to the gateway's client.
pub(crate) struct GatewayFollower(pub(crate) GatewayIdentity);

impl RecordFollower for GatewayFollower {
    fn set_members(&self, members: &[Member]) {
        self.0.set_members(members);
    }

    fn set_epoch(&self, epoch: Epoch) {
        self.0.set_epoch(epoch);
    }

    fn on_revocation(&self) {
        // The revoked certificate may be that of a node to which the gateway is connected.
        self.0.reconnect();
    }
}
