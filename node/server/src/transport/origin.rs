//! The other side of a connection, and which messages it may send.

use std::net::SocketAddr;

use quoit_core::event::ConnectionId;
use quoit_core::peer::{KIND_GOSSIP, KIND_OPEN, PeerMessage};
use quoit_protocol::ClientRequest;
use quoit_protocol::frame::Frame;
use quoit_ring::NodeId;

use super::closing::Fault;
use super::inbox::Inbound;

/// The sender of the frames on a connection.
#[derive(Debug, Clone, Copy)]
pub(super) enum Origin {
    Client {
        connection: ConnectionId,
    },
    Peer {
        node: NodeId,
        /// The address at which the peer listens, as it says itself.
        address: SocketAddr,
        /// Whether this node opened the connection. If so, the peer may only send answers on it; otherwise
        /// only requests. Gossip may come on both.
        dialled: bool,
    },
}

impl Origin {
    /// Decodes a frame. `None` for a frame without a message. Fails if the sender may not send this message
    /// here.
    pub(super) fn inbound(&self, frame: Frame) -> Result<Option<Box<Inbound>>, Fault> {
        match *self {
            Self::Client { connection } => {
                let message = ClientRequest::read(&frame).map_err(Fault::garbage)?;
                Ok(Some(Box::new(Inbound::Client { connection, request: frame.request, message })))
            }
            Self::Peer { address, .. } if frame.kind == KIND_GOSSIP => {
                Ok(Some(Box::new(Inbound::Gossip { from: address, body: frame.body })))
            }
            Self::Peer { .. } if frame.kind == KIND_OPEN => Ok(None),
            Self::Peer { node, dialled, .. } => {
                let message = PeerMessage::read(&frame).map_err(Fault::garbage)?;
                if matches!(message, PeerMessage::Hello(_) | PeerMessage::Welcome(_)) {
                    return Err(Fault::garbage("a handshake message came after the handshake"));
                }
                if message.is_answer() != dialled {
                    return Err(Fault::garbage("a message came on the wrong connection"));
                }
                Ok(Some(Box::new(Inbound::Peer { from: node, request: frame.request, message })))
            }
        }
    }
}
