//! Channels beside a connection whose two ends are in one process, such as that of a gateway to its own node. They spare the frames
//! encryption, packets and system calls.
//!
//! The connection stays open, and still decides who the client is and when the link ends. Its two ends find each other by a secret
//! that only they can derive from its keys (RFC 5705).

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;
use quinn::Connection;
use tokio::sync::mpsc;

/// Maximum number of chunks that are under way in one direction.
const CHUNKS_MAX: usize = 8;

type Secret = [u8; 32];
type Offers = BTreeMap<Secret, Arc<Shortcut>>;

/// The ends that no node has accepted yet.
static OFFERS: Mutex<Offers> = Mutex::new(BTreeMap::new());

/// One end of the channels. Each chunk consists of whole frames.
#[derive(Debug)]
pub struct Shortcut {
    /// Chunks to the other end.
    pub sender: mpsc::Sender<Bytes>,
    /// Chunks from the other end.
    pub receiver: mpsc::Receiver<Bytes>,
}

/// A client's offer of a shortcut. Dropping it withdraws an offer that was not accepted.
#[derive(Debug)]
pub struct Offer {
    secret: Secret,
    waiting_end: Weak<Shortcut>,
}

impl Shortcut {
    /// Returns the client's end. Call this before the first frame is sent.
    pub fn offer(connection: &Connection) -> Option<(Offer, Self)> {
        let secret = secret_of(connection)?;
        let (requests, answers) = (mpsc::channel(CHUNKS_MAX), mpsc::channel(CHUNKS_MAX));
        let of_node = Arc::new(Self { sender: answers.0, receiver: requests.1 });
        let offer = Offer { secret, waiting_end: Arc::downgrade(&of_node) };
        offers().insert(secret, of_node);
        Some((offer, Self { sender: requests.0, receiver: answers.1 }))
    }

    /// Returns the node's end, if the client is in this process and has made an offer. Call this after the first frame has come.
    pub fn accept(connection: &Connection) -> Option<Self> {
        let secret = secret_of(connection)?;
        Arc::into_inner(offers().remove(&secret)?)
    }
}

impl Offer {
    /// Whether a node reads the channel. Until then, frames must use the connection.
    pub fn is_accepted(&self) -> bool {
        self.waiting_end.strong_count() == 0
    }
}

impl Drop for Offer {
    fn drop(&mut self) {
        offers().remove(&self.secret);
    }
}

fn offers() -> MutexGuard<'static, Offers> {
    OFFERS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn secret_of(connection: &Connection) -> Option<Secret> {
    let mut secret = Secret::default();
    connection.export_keying_material(&mut secret, b"EXPORTER-quoit-shortcut", &[]).ok()?;
    Some(secret)
}
