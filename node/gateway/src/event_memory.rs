//! The memory for the texts of large events. Each watch renders its own text, and keeps it until its client has read it.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum size of the texts of all large events.
const BYTES_MAX: u32 = 128 << 20;

/// The memory that all watches share for the texts of large events.
#[derive(Debug, Clone)]
pub struct EventMemory(Arc<Semaphore>);

/// A share of [`EventMemory`] for one text.
#[derive(Debug)]
pub struct EventRoom(OwnedSemaphorePermit);

struct KeptText {
    text: Box<str>,
    _room: EventRoom,
}

impl EventMemory {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphore::new(BYTES_MAX as usize)))
    }

    /// Waits until there is room for a text of up to this size. Watches get room in the order in which they have asked.
    pub async fn reserve(&self, bytes: usize) -> EventRoom {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(BYTES_MAX);
        EventRoom(Arc::clone(&self.0).acquire_many_owned(bytes).await.expect("it is never closed"))
    }
}

impl EventRoom {
    /// Frees the room that the text does not need. The rest is free again when the last part of the returned bytes is dropped.
    pub fn fill(mut self, text: String) -> Bytes {
        drop(self.0.split(self.0.num_permits().saturating_sub(text.len())));
        Bytes::from_owner(KeptText { text: text.into(), _room: self })
    }
}

impl AsRef<[u8]> for KeptText {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_text_keeps_its_size_until_its_last_part_is_sent() {
        let memory = EventMemory::new();
        let reserve = |bytes: usize| memory.reserve(bytes).now_or_never();
        let room = reserve(usize::MAX).expect("any event fits the empty memory");
        assert!(reserve(1).is_none());
        let unsent = room.fill("event".to_owned()).slice(3..);
        assert!(reserve(BYTES_MAX as usize - 5).is_some());
        assert!(reserve(BYTES_MAX as usize - 4).is_none());
        drop(unsent);
        assert!(reserve(BYTES_MAX as usize).is_some());
    }
}
