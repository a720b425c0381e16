//! Room that all clients share, and of which none can take all: see [`quoit_protocol::share`].

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use quoit_protocol::share::{Tenant, leaves_room};
use tokio::sync::oneshot;

/// A number of places or bytes.
#[derive(Debug)]
pub(crate) struct Pool {
    /// The label in metrics, and the noun in messages.
    pub(crate) name: &'static str,
    pub(crate) capacity: usize,
    state: Mutex<State>,
}

/// For whom room is taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Holder {
    pub(crate) tenant: Tenant,
    /// A part of the work, such as a bucket. It holds no more than it leaves free, so its tenant has room for other parts.
    pub(crate) part: Option<Tenant>,
}

/// Room in a pool of the gateway. It is free again when this value is dropped.
#[derive(Debug)]
pub struct Share {
    pool: Arc<Pool>,
    holder: Holder,
    amount: usize,
}

#[derive(Debug, Default)]
struct State {
    used: usize,
    /// What each tenant and each part holds.
    held: BTreeMap<Tenant, usize>,
    /// The amounts that are waited for, oldest first.
    waiting: BTreeMap<Holder, VecDeque<(usize, oneshot::Sender<Share>)>>,
}

impl Pool {
    pub(crate) fn new(name: &'static str, capacity: usize) -> Arc<Self> {
        Arc::new(Self { name, capacity, state: Mutex::default() })
    }

    /// Takes room if the holder may have it at once.
    pub(crate) fn take(self: &Arc<Self>, holder: Holder, amount: usize) -> Option<Share> {
        let mut state = self.state();
        let fits =
            state.first_waiting(holder).is_none() && state.fits(self.capacity, holder, amount);
        fits.then(|| self.grant(&mut state, holder, amount))
    }

    /// Waits for room. A holder waits only behind its own earlier requests.
    pub(crate) async fn wait(self: &Arc<Self>, holder: Holder, amount: usize) -> Share {
        let (sender, granted) = oneshot::channel();
        self.state().waiting.entry(holder).or_default().push_back((amount, sender));
        self.serve_waiting();
        granted.await.expect("the pool keeps the sender until it has granted the room")
    }

    /// Counts memory that is in use already, whether there is room or not.
    pub(crate) fn overdraw(self: &Arc<Self>, holder: Holder, amount: usize) -> Share {
        self.grant(&mut self.state(), holder, amount)
    }

    /// Whether a tenant holds more than it may. Others may have overdrawn the pool, so a small amount is never too much.
    pub(crate) fn is_overdrawn_by(&self, tenant: Tenant) -> bool {
        let state = self.state();
        !leaves_room(
            state.held_by(tenant),
            self.capacity.saturating_sub(state.used).max(self.capacity / 16),
        )
    }

    fn grant(self: &Arc<Self>, state: &mut State, holder: Holder, amount: usize) -> Share {
        state.change(holder, 0, amount);
        Share { pool: Arc::clone(self), holder, amount }
    }

    /// Gives free room to the holders that wait, first to the tenant that has least.
    fn serve_waiting(self: &Arc<Self>) {
        loop {
            let mut state = self.state();
            let mut holders = Vec::from_iter(state.waiting.keys().copied());
            holders.retain(|it| {
                state
                    .first_waiting(*it)
                    .is_some_and(|amount| state.fits(self.capacity, *it, amount))
            });
            let least = holders.into_iter().min_by_key(|it| {
                (state.held_by(it.tenant), it.part.map(|part| state.held_by(part)))
            });
            let Some(holder) = least else { return };
            let first = state.waiting.get_mut(&holder).and_then(VecDeque::pop_front);
            let (amount, sender) = first.expect("the holder waits");
            let share = self.grant(&mut state, holder, amount);
            // If the request has just ended, the share is dropped here, which needs the lock.
            drop(state);
            _ = sender.send(share);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn held_by(&self, tenant: Tenant) -> usize {
        self.held.get(&tenant).copied().unwrap_or(0)
    }

    fn fits(&self, capacity: usize, holder: Holder, amount: usize) -> bool {
        let Some(free) = capacity.checked_sub(self.used.saturating_add(amount)) else {
            return false;
        };
        let held = self.held_by(holder.tenant) + amount;
        // The last place is for a tenant that has none.
        held == 1
            || leaves_room(held, free)
                && holder.part.is_none_or(|part| self.held_by(part) + amount <= free)
    }

    /// The amount that a holder has waited for longest. Forgets requests that have ended.
    fn first_waiting(&mut self, holder: Holder) -> Option<usize> {
        let queue = self.waiting.get_mut(&holder)?;
        while let Some((amount, sender)) = queue.front() {
            if !sender.is_closed() {
                return Some(*amount);
            }
            queue.pop_front();
        }
        self.waiting.remove(&holder);
        None
    }

    fn change(&mut self, holder: Holder, from: usize, to: usize) {
        self.used = self.used - from + to;
        for key in holder.part.into_iter().chain([holder.tenant]) {
            match self.held_by(key) - from + to {
                0 => self.held.remove(&key),
                held => self.held.insert(key, held),
            };
        }
    }
}

impl Share {
    /// Lets the share grow to this amount, if its holder could take `spare` more. Returns whether the share is that large.
    pub(crate) fn grow(&mut self, amount: usize, spare: usize) -> bool {
        if amount > self.amount {
            let mut state = self.pool.state();
            if !state.fits(self.pool.capacity, self.holder, amount - self.amount + spare) {
                return false;
            }
            state.change(self.holder, self.amount, amount);
            self.amount = amount;
        }
        true
    }

    /// Frees what the share has above this amount.
    pub(crate) fn shrink(&mut self, amount: usize) {
        let mut state = self.pool.state();
        state.change(self.holder, self.amount, amount.min(self.amount));
        self.amount = amount.min(self.amount);
        let is_awaited = !state.waiting.is_empty();
        drop(state);
        if is_awaited {
            self.pool.serve_waiting();
        }
    }

    /// Frees the room that these bytes do not need. The rest is free when the last part of the returned bytes has been sent.
    pub fn fill(mut self, bytes: Bytes) -> Bytes {
        struct Kept {
            bytes: Bytes,
            _share: Share,
        }
        impl AsRef<[u8]> for Kept {
            fn as_ref(&self) -> &[u8] {
                &self.bytes
            }
        }
        self.shrink(bytes.len());
        Bytes::from_owner(Kept { bytes, _share: self })
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.shrink(0);
    }
}

impl From<Tenant> for Holder {
    fn from(tenant: Tenant) -> Self {
        Self { tenant, part: None }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn tenant(name: &str) -> Holder {
        Tenant::of(name).into()
    }

    fn fill(pool: &Arc<Pool>, holder: Holder) -> Vec<Share> {
        std::iter::from_fn(|| pool.take(holder, 1)).collect()
    }

    #[test]
    fn each_tenant_and_each_part_leaves_room_for_the_next() {
        let pool = Pool::new("places", 256);
        let held = ["a", "b", "c", "d", "e"].map(|name| fill(&pool, tenant(name)));
        assert_eq!(held.map(|it| it.len()), [192, 48, 12, 3, 1]);
        let parts =
            [1, 2].map(|part| fill(&pool, Holder { part: Some(Tenant::of(part)), ..tenant("a") }));
        assert_eq!(parts.map(|it| it.len()), [128, 64]);
        assert!(pool.state().held.is_empty());
    }

    #[test]
    fn a_tenant_waits_only_behind_itself_and_free_room_goes_to_the_smaller_one() {
        let pool = Pool::new("places", 16);
        let mut large = fill(&pool, tenant("large"));
        let mut first = Box::pin(pool.wait(tenant("large"), 1));
        assert!((&mut first).now_or_never().is_none());
        let small = fill(&pool, tenant("small"));
        assert_eq!(small.len(), 3);
        assert!(pool.wait(tenant("small"), 9).now_or_never().is_none(), "this request gives up");
        let mut second = Box::pin(pool.wait(tenant("small"), 1));
        assert!((&mut second).now_or_never().is_none());
        large.truncate(10);
        assert!(second.now_or_never().is_some() && (&mut first).now_or_never().is_none());
        drop(small);
        assert!(first.now_or_never().is_some());
    }

    #[test]
    fn an_answer_counts_until_its_last_part_is_sent_and_only_against_its_tenant() {
        let pool = Pool::new("bytes", 64);
        let unsent = pool.overdraw(tenant("a"), 500).fill(vec![0; 100].into()).slice(99..);
        let _small = pool.overdraw(tenant("b"), 8);
        assert_eq!(["a", "b"].map(|it| pool.is_overdrawn_by(Tenant::of(it))), [true, false]);
        drop(unsent);
        assert_eq!(pool.state().used, 8);
    }
}
