//! The memory for sending and receiving objects. Each transfer has room for the chunk at hand. A transfer whose client is fast also
//! works ahead, while the pool has room to spare.

use std::time::{Duration, Instant};

use quoit_protocol::share::Tenant;

use crate::pool::Share;
use crate::{Refusal, Requester};

pub(crate) const CHUNK_BYTES: usize = 1 << 20;
/// The chunk at hand, and the end of the one before.
const BASE_BYTES: usize = 2 * CHUNK_BYTES;
/// Maximum number of further chunks.
const AHEAD_MAX: usize = 6;
/// A client that takes longer for a chunk gains little from further ones.
const CHUNK_TIME_MAX: Duration = Duration::from_millis(250);
/// How long a transfer waits for its memory.
const WAIT: Duration = Duration::from_secs(20);
/// The places that a large transfer takes if its bucket has a limited rate. A small one takes one.
const LARGE_PLACES: usize = 4;

/// The memory of one transfer. It is free again when this value is dropped.
#[derive(Debug)]
pub struct Transfer {
    pub(crate) share: Share,
    _place: Option<Share>,
    /// What the bucket must still be able to take after the share has grown.
    spare: usize,
    ahead: usize,
    ahead_max: usize,
    /// The bytes since the last whole chunk, and the time that the client has taken for them.
    bytes: usize,
    waited: Duration,
}

impl Requester {
    /// Reserves the memory for sending or receiving an object, of this size if that is known. Find the request's bucket first.
    pub async fn transfer(&self, bytes: Option<u64>) -> Result<Transfer, Refusal> {
        let pools = self.pools();
        let mut bytes = bytes.and_then(|it| usize::try_from(it).ok()).unwrap_or(usize::MAX);
        let (pool, places) = if bytes > BASE_BYTES {
            (&pools.transfers, LARGE_PLACES)
        } else {
            (&pools.small_transfers, 1)
        };
        let mut place = None;
        if let Some(bucket) = self.limited_table() {
            place = pools.throttled_transfers.take(self.holder(Some(Tenant::of(bucket))), places);
            if place.is_none() {
                // This counts the refusal.
                self.refusal(&pools.throttled_transfers);
                return Err(Refusal::TooManyTransfers);
            }
            // Further chunks would only wait for the rate.
            bytes = bytes.min(BASE_BYTES + CHUNK_BYTES);
        }
        let bucket = self.first_table().map(Tenant::of);
        let share = self.wait_for(pool, bucket, bytes.min(BASE_BYTES), WAIT).await?;
        self.exempt_answer();
        Ok(Transfer { _place: place, ..Transfer::new(share, pool.capacity, bytes) })
    }
}

impl Transfer {
    fn new(share: Share, capacity: usize, bytes: usize) -> Self {
        let ahead_max = bytes.saturating_sub(BASE_BYTES).div_ceil(CHUNK_BYTES).min(AHEAD_MAX);
        let mut transfer = Self {
            share,
            _place: None,
            spare: capacity / 4,
            ahead: 0,
            ahead_max,
            bytes: 0,
            waited: Duration::ZERO,
        };
        transfer.speed_up();
        transfer
    }

    /// The number of chunks that may be in memory beside the one at hand.
    pub fn ahead(&self) -> usize {
        // A small object has room as a whole.
        if self.ahead_max == 0 { 1 } else { self.ahead }
    }

    /// Notes that the transfer has waited from `since` on for its client to send or to take these bytes. Returns [`Transfer::ahead`].
    pub fn pace(&mut self, bytes: usize, since: Instant) -> usize {
        self.bytes += bytes;
        self.waited += since.elapsed();
        if self.bytes >= CHUNK_BYTES {
            self.bytes %= CHUNK_BYTES;
            if std::mem::take(&mut self.waited) < CHUNK_TIME_MAX {
                self.speed_up();
            } else {
                // The chunks that are in memory leave one at a time.
                self.ahead = self.ahead.saturating_sub(1);
                self.share.shrink(BASE_BYTES + self.ahead * CHUNK_BYTES);
            }
        }
        self.ahead()
    }

    fn speed_up(&mut self) {
        if self.ahead < self.ahead_max
            && self.share.grow(BASE_BYTES + self.ahead_max * CHUNK_BYTES, self.spare)
        {
            self.ahead = self.ahead_max;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pool::{Holder, Pool};

    #[test]
    fn slow_transfers_give_back_all_but_the_chunk_at_hand() {
        let pool = Pool::new("transfers", 512 << 20);
        let bucket = Holder { tenant: Tenant::of("app"), part: Some(Tenant::of("films")) };
        let begin = || Some(Transfer::new(pool.take(bucket, BASE_BYTES)?, pool.capacity, 1 << 30));
        let mut all = Vec::from_iter(std::iter::from_fn(begin));
        assert_eq!((all.len(), all[0].ahead(), all[79].ahead()), (80, AHEAD_MAX, 0));
        for _ in 0..AHEAD_MAX {
            all.iter_mut().for_each(|it| _ = it.pace(CHUNK_BYTES, Instant::now() - CHUNK_TIME_MAX));
        }
        all.extend(std::iter::from_fn(begin));
        assert_eq!(all.len(), 128);
        all.truncate(1);
        assert_eq!(all[0].pace(CHUNK_BYTES, Instant::now() + WAIT), AHEAD_MAX);
    }
}
