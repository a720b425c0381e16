//! The room for sending and receiving objects. Transfers are long, so they do not take the memory of other requests.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quoit_ring::TableId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::Refusal;
use crate::body::kib;

/// Maximum number of large transfers. Each has buffers of 8 MiB.
const LARGE_MAX: usize = 48;
/// Maximum size of a small transfer, in bytes, and of the buffers of all of them, in KiB. Small ones never wait for large ones.
const SMALL_BYTES_MAX: u64 = 2 << 20;
const SMALL_KIB_MAX: usize = 128 << 10;
/// Maximum number of large transfers that wait. Each counts among the requests in progress, of which other APIs need some too.
const WAITING_MAX: usize = 64;
/// How long a transfer waits for its memory.
const WAIT: Duration = Duration::from_secs(20);
/// A throttled transfer keeps its room for minutes. So those of buckets with a limited rate also need **points**: from one for the
/// smallest to four for a large one. A bucket never holds more points than it leaves free.
const POINTS_MAX: u64 = 128;
const POINT_BYTES: u64 = SMALL_BYTES_MAX / 4;

/// The room for transfers, as one request may use it.
#[derive(Debug, Clone)]
pub struct Transfers {
    pub(crate) room: Arc<Room>,
    /// The bucket of the request, if its rate is limited.
    pub(crate) limited: Option<TableId>,
}

/// The room of one transfer. It is free again when this value is dropped.
#[derive(Debug)]
pub struct Transfer {
    _memory: OwnedSemaphorePermit,
    _points: Option<Points>,
}

/// What all transfers of a gateway share.
#[derive(Debug)]
pub(crate) struct Room {
    small_kib: Arc<Semaphore>,
    large: Arc<Semaphore>,
    waiting: Semaphore,
    points: Mutex<BTreeMap<TableId, u64>>,
}

#[derive(Debug)]
struct Points {
    room: Arc<Room>,
    bucket: TableId,
    count: u64,
}

impl Transfers {
    /// Reserves the buffers for sending or receiving an object, of this size if that is known. Waits for other transfers to end.
    pub async fn reserve(&self, bytes: Option<u64>) -> Result<Transfer, Refusal> {
        let (room, bytes) = (&self.room, bytes.unwrap_or(u64::MAX));
        let _points = self.limited.map(|bucket| room.take_points(bucket, bytes)).transpose()?;
        let (pool, wanted, _place) = match bytes {
            ..=SMALL_BYTES_MAX => (&room.small_kib, kib(bytes), None),
            _ => (
                &room.large,
                1,
                Some(room.waiting.try_acquire().map_err(|_| Refusal::TooManyBodies)?),
            ),
        };
        let permit = tokio::time::timeout(WAIT, Arc::clone(pool).acquire_many_owned(wanted)).await;
        let _memory = permit.ok().and_then(Result::ok).ok_or(Refusal::TooManyBodies)?;
        Ok(Transfer { _memory, _points })
    }
}

impl Room {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            small_kib: Arc::new(Semaphore::new(SMALL_KIB_MAX)),
            large: Arc::new(Semaphore::new(LARGE_MAX)),
            waiting: Semaphore::new(WAITING_MAX),
            points: Mutex::default(),
        })
    }

    fn take_points(self: &Arc<Self>, bucket: TableId, bytes: u64) -> Result<Points, Refusal> {
        let (mut held, count) =
            (self.points(), bytes.clamp(1, SMALL_BYTES_MAX).div_ceil(POINT_BYTES));
        let own = held.get(&bucket).unwrap_or(&0) + count;
        if own > POINTS_MAX.saturating_sub(held.values().sum::<u64>() + count) {
            return Err(Refusal::TooManyTransfers);
        }
        held.insert(bucket, own);
        Ok(Points { room: Arc::clone(self), bucket, count })
    }

    fn points(&self) -> MutexGuard<'_, BTreeMap<TableId, u64>> {
        self.points.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Points {
    fn drop(&mut self) {
        let mut held = self.room.points();
        if let Some(rest @ 1..) = held.remove(&self.bucket).map(|own| own - self.count) {
            held.insert(self.bucket, rest);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    /// As many transfers as begin without waiting.
    fn fill(room: &Arc<Room>, limited: Option<u32>, bytes: Option<u64>) -> Vec<Transfer> {
        let transfers = Transfers { room: Arc::clone(room), limited: limited.map(TableId) };
        let reserve = || tokio::task::unconstrained(transfers.reserve(bytes));
        std::iter::from_fn(|| reserve().now_or_never()?.ok()).collect()
    }

    #[tokio::test]
    async fn a_small_transfer_never_waits_for_large_ones_of_which_only_some_wait() {
        let transfers = Transfers { room: Room::new(), limited: None };
        let mut running = fill(&transfers.room, None, None);
        assert_eq!(running.len(), LARGE_MAX);
        let mut waiting =
            Vec::from_iter((0..WAITING_MAX).map(|_| Box::pin(transfers.reserve(Some(1 << 30)))));
        assert!(waiting.iter_mut().all(|it| it.now_or_never().is_none()));
        assert!(matches!(transfers.reserve(None).await, Err(Refusal::TooManyBodies)));
        assert!(transfers.reserve(Some(2)).await.is_ok());
        running.pop();
        assert!(waiting.swap_remove(0).await.is_ok());
    }

    #[tokio::test]
    async fn a_bucket_with_a_limited_rate_leaves_room_for_others() {
        let room = Room::new();
        let large = [Some(1), Some(2), None].map(|bucket| fill(&room, bucket, None));
        assert_eq!(large.map(|it| it.len()), [16, 8, 24]);
        assert_eq!(fill(&room, Some(2), Some(0)).len(), 64);
        assert!(room.points().is_empty());
    }
}
