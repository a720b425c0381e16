//! The room for one kind of request, which follows the speed at which the shard finishes such requests.
//!
//! By Little's law, a request takes as long as the shard needs for all that are in progress. So a pool holds as much as the shard has
//! finished within the time that a request may take.

use std::collections::BTreeMap;

use crate::cluster::ClientRequestId;
use crate::time::Instant;

/// The size of a pool that has finished little or nothing, in units.
const UNITS_MIN: u64 = 64;
/// Number of requests from which on these may be waiting for each other.
const CROWDED_MIN: usize = 8;
/// Number of requests beside which one more is little load.
const STALLED_MIN: usize = 32;
/// The shortest time from which the speed of a pool is estimated.
const MEASURED_MS_MIN: u64 = 50;

/// The requests of one kind that are in progress, and those that were finished lately. In all methods, `wanted_ms` is the time that
/// a request takes when the pool is full.
#[derive(Debug, Default)]
pub(super) struct Pool {
    /// The units of each request that takes room, oldest first.
    running: BTreeMap<(Instant, ClientRequestId), usize>,
    /// Their sum.
    used: usize,
    /// What was finished in the present interval of `wanted_ms`, and in the interval before.
    finished: [Finished; 2],
    interval_began: Option<Instant>,
    /// The time that the last successful request has taken.
    last_ms: u64,
    /// When the first request has come after the pool was idle.
    busy_since: Instant,
}

/// The requests that have succeeded in an interval.
#[derive(Debug, Default, Clone, Copy)]
struct Finished {
    units: u64,
    /// The sum of the times that these units have taken.
    unit_ms: u64,
    /// The time that the quickest one has taken.
    quickest_ms: Option<u64>,
}

impl Pool {
    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    /// Whether a request may begin that should take at most `allowed_ms`. One that is larger than the pool begins once it is alone.
    pub(super) fn has_room(
        &self,
        units: usize,
        allowed_ms: u64,
        wanted_ms: u64,
        now: Instant,
    ) -> bool {
        let needed = (self.used + units) as u64;
        // On very weak machines, even the smallest pool is too much for a short time limit.
        let least = UNITS_MIN * allowed_ms.max(1) / self.last_ms.max(allowed_ms).max(1);
        if self.used == 0 || needed <= least {
            return true;
        }
        // All requests may be waiting for one key. If a further one overtakes them, they give up their room.
        let newest = self.running.last_key_value().filter(|_| self.running.len() >= STALLED_MIN);
        if newest.is_some_and(|((since, _), _)| since.plus_ms(wanted_ms) < now) {
            return true;
        }
        // The units of the earlier interval count as if they were spread evenly.
        let ([present, before], began) = self.intervals(wanted_ms, now);
        let lately = present.units + before.units * (wanted_ms - now.ms_since(began)) / wanted_ms;
        // A pool that was idle has done that in less time.
        let within_ms = now.ms_since(self.busy_since).clamp(MEASURED_MS_MIN, wanted_ms);
        // Requests that began together also end together. They were the work of their whole time, however short the interval is.
        let mean_ms = (present.unit_ms + before.unit_ms) / (present.units + before.units).max(1);
        needed <= lately * wanted_ms.min(allowed_ms) / within_ms.max(mean_ms)
    }

    /// The time of the quickest request that was finished lately, if the pool is crowded.
    pub(super) fn quickest_ms(&self, wanted_ms: u64, now: Instant) -> Option<u64> {
        let (finished, _) = self.intervals(wanted_ms, now);
        finished
            .iter()
            .filter_map(|it| it.quickest_ms)
            .min()
            .filter(|_| self.running.len() >= CROWDED_MIN)
    }

    pub(super) fn begin(
        &mut self,
        client: ClientRequestId,
        units: usize,
        wanted_ms: u64,
        now: Instant,
    ) {
        if self.running.is_empty()
            && self.intervals(wanted_ms, now).0.iter().all(|it| it.units == 0)
        {
            // The last request may only have waited for a node that has failed. One that hangs would then keep out all others.
            (self.busy_since, self.last_ms) = (now, 0);
        }
        self.running.insert((now, client), units);
        self.used += units;
    }

    /// Returns the room of a request that began at `since`.
    pub(super) fn end(&mut self, client: ClientRequestId, since: Instant) {
        self.used -= self.running.remove(&(since, client)).unwrap_or(0);
    }

    /// Counts a request that began at `since`, and has succeeded.
    pub(super) fn on_done(&mut self, units: usize, since: Instant, wanted_ms: u64, now: Instant) {
        let ([present, before], began) = self.intervals(wanted_ms, now);
        let quickest_ms = Some(now.ms_since(since).min(present.quickest_ms.unwrap_or(u64::MAX)));
        let unit_ms = present.unit_ms + units as u64 * now.ms_since(since);
        self.finished =
            [Finished { units: present.units + units as u64, unit_ms, quickest_ms }, before];
        self.interval_began = Some(began);
        self.last_ms = now.ms_since(since);
        // Much older requests stand in no queue with this one. They wait for a key or a replica, and must not keep out the others.
        while let Some(oldest) = self.running.first_entry()
            && oldest.key().0.plus_ms(wanted_ms) < since
        {
            self.used -= oldest.remove();
        }
    }

    /// The interval that contains `now` and the interval before, and the time between both.
    fn intervals(&self, wanted_ms: u64, now: Instant) -> ([Finished; 2], Instant) {
        let (began, nothing) = (self.interval_began.unwrap_or(now), Finished::default());
        match now.ms_since(began) / wanted_ms {
            0 => (self.finished, began),
            1 => ([nothing, self.finished[0]], began.plus_ms(wanted_ms)),
            _ => ([nothing; 2], now),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::ConnectionId;

    const WANTED_MS: u64 = 750;

    /// Begins requests with a time limit until the pool is full, and returns their number.
    fn fill(pool: &mut Pool, limit_ms: u32, now: Instant) -> u64 {
        let mut count = 0;
        while pool.has_room(1, (limit_ms / 3).into(), WANTED_MS, now) {
            pool.begin((ConnectionId(limit_ms.into()), count), 1, WANTED_MS, now);
            count += 1;
        }
        count
    }

    /// A pool that has finished one request in each of 3,000 ms.
    fn busy_pool() -> Pool {
        let mut pool = Pool::default();
        for now in (0..3_000).map(|ms| Instant(0).plus_ms(ms)) {
            pool.on_done(1, now, WANTED_MS, now);
        }
        pool
    }

    #[test]
    fn a_pool_holds_what_was_finished_lately_and_less_for_a_short_time_limit() {
        let room = |limit_ms, at_ms| fill(&mut busy_pool(), limit_ms, Instant(0).plus_ms(at_ms));
        assert_eq!([room(5_000, 3_000), room(5_000, 3_500), room(5_000, 9_000)], [750, 250, 64]);
        assert_eq!([room(600, 3_000), room(10, 3_000)], [200, 64]);
    }

    #[test]
    fn a_pool_that_was_idle_grows_to_its_speed_in_one_round() {
        let (mut pool, at) = (Pool::default(), |ms| Instant(0).plus_ms(ms));
        for number in 0..fill(&mut pool, 5_000, at(9_000)) {
            pool.end((ConnectionId(5_000), number), at(9_000));
            pool.on_done(1, at(9_000), WANTED_MS, at(9_075));
        }
        assert_eq!(fill(&mut pool, 5_000, at(9_075)), 640);
    }

    #[test]
    fn a_pool_that_was_idle_forgets_a_slow_request() {
        let mut pool = Pool::default();
        pool.on_done(1, Instant(0), WANTED_MS, Instant(0).plus_ms(4_000));
        assert_eq!(fill(&mut pool, 3_000, Instant(0).plus_ms(6_000)), 64);
    }

    #[test]
    fn slow_requests_that_end_together_do_not_make_room_for_as_many() {
        let (mut pool, now) = (Pool::default(), Instant(0).plus_ms(3_000));
        (0..800).for_each(|_| pool.on_done(1, Instant(0), WANTED_MS, now));
        assert_eq!(fill(&mut pool, 5_000, now), 200);
    }

    #[test]
    fn the_smallest_pool_shrinks_if_a_request_has_taken_more_than_a_third_of_the_time_limit() {
        let (mut pool, now) = (Pool::default(), Instant(0).plus_ms(2_000));
        pool.on_done(1, Instant(0), WANTED_MS, now);
        assert_eq!([fill(&mut pool, 3_000, now), fill(&mut pool, 6_000, now)], [32, 32]);
    }

    #[test]
    fn requests_that_much_later_ones_have_overtaken_take_no_room() {
        let (mut pool, at) = (Pool::default(), |ms| Instant(0).plus_ms(ms));
        fill(&mut pool, 5_000, at(0));
        pool.on_done(1, at(700), WANTED_MS, at(750));
        assert_eq!([fill(&mut pool, 5_000, at(750)), fill(&mut pool, 5_000, at(800))], [0, 1]);
        pool.end((ConnectionId(5_000), 0), at(800));
        pool.on_done(1, at(800), WANTED_MS, at(900));
        pool.end((ConnectionId(5_000), 0), at(0));
        assert_eq!(fill(&mut pool, 5_000, at(900)), 64);
    }
}
