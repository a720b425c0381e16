//! One direction of one link: decides for each packet whether it is lost, delayed, duplicated or
//! damaged, and holds the delayed packets.
//!
//! The queue has no clock and no socket. The caller passes the time and sends the packets that are due.
//! Random choices come from a seed. If the queue is full, further packets are lost, as in a router.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use fastrand::Rng;

/// Maximum number of packets in a queue, and of their bytes. Further packets are lost.
const PACKETS_MAX: usize = 4_096;
const BYTES_MAX: usize = 8 << 20;
/// Maximum delay between a packet and its duplicate.
const COPY_LATER_MAX: Duration = Duration::from_millis(20);

/// What a link does to packets in one direction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Conditions {
    /// Whether all packets are lost.
    pub(crate) is_cut: bool,
    pub(crate) lost_percent: u8,
    /// Every packet is delayed by `delay` plus a random part of `jitter`. Packets keep their order.
    pub(crate) delay: Duration,
    pub(crate) jitter: Duration,
    /// Percentage of packets that are delayed by up to `late` more, so that later packets overtake them.
    pub(crate) late_percent: u8,
    pub(crate) late: Duration,
    /// Percentage of packets that are duplicated.
    pub(crate) doubled_percent: u8,
    /// Percentage of packets in which one bit is flipped.
    pub(crate) damaged_percent: u8,
}

/// Number of packets by what happened to them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) taken: u64,
    pub(crate) lost: u64,
    pub(crate) delayed: u64,
    pub(crate) passed_by_others: u64,
    pub(crate) doubled: u64,
    pub(crate) damaged: u64,
    /// Packets that were lost because the queue was full.
    pub(crate) overflowed: u64,
}

impl Counts {
    /// The counts without `taken`: they change only if a packet was disturbed.
    pub(crate) fn disturbed(&self) -> Self {
        Self { taken: 0, ..*self }
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.taken += other.taken;
        self.lost += other.lost;
        self.delayed += other.delayed;
        self.passed_by_others += other.passed_by_others;
        self.doubled += other.doubled;
        self.damaged += other.damaged;
        self.overflowed += other.overflowed;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { taken, lost, delayed, passed_by_others, doubled, damaged, overflowed } = self;
        write!(
            f,
            "of {taken} packets so far {lost} were lost, {delayed} held back, {passed_by_others} late, \
             {doubled} doubled, {damaged} damaged"
        )?;
        if *overflowed > 0 {
            write!(f, ", {overflowed} too many")?;
        }
        Ok(())
    }
}

/// The queue of one direction.
#[derive(Debug)]
pub(super) struct Queue<E> {
    pub(super) conditions: Conditions,
    pub(super) counts: Counts,
    random: Rng,
    /// The delayed packets and their destinations, by the time at which they leave and by a serial number. Packets that are due
    /// at the same time leave in the order of this number.
    under_way: BTreeMap<(Instant, u64), (Vec<u8>, E)>,
    /// Size of all delayed packets.
    bytes: usize,
    number_next: u64,
    /// When the last packet leaves that no later one may overtake.
    last_due: Option<Instant>,
}

impl<E: Clone> Queue<E> {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            conditions: Conditions::default(),
            counts: Counts::default(),
            random: Rng::with_seed(seed),
            under_way: BTreeMap::new(),
            bytes: 0,
            number_next: 0,
            last_due: None,
        }
    }

    /// Accepts a packet. Returns whether the caller must send it at once and unchanged. Otherwise it is
    /// lost, or in the queue.
    pub(super) fn accept(&mut self, packet: &[u8], destination: &E, now: Instant) -> bool {
        self.counts.taken += 1;
        let conditions = self.conditions;
        if conditions.is_cut || self.happens(conditions.lost_percent) {
            self.counts.lost += 1;
            return false;
        }
        if conditions == Conditions::default() && self.last_due.is_none_or(|last| last < now) {
            return true;
        }
        let mut bytes = packet.to_vec();
        if self.happens(conditions.damaged_percent) && !bytes.is_empty() {
            let at = self.random.usize(..bytes.len());
            bytes[at] ^= 1 << self.random.u8(..8);
            self.counts.damaged += 1;
        }
        // A packet never leaves before an earlier one, even if its random delay is shorter. Only late
        // packets, below, may be overtaken.
        let in_order_due = now + conditions.delay + self.up_to(conditions.jitter);
        let in_order_due = self.last_due.map_or(in_order_due, |last| last.max(in_order_due));
        let due = if self.happens(conditions.late_percent) {
            self.counts.passed_by_others += 1;
            in_order_due + self.up_to(conditions.late)
        } else {
            self.last_due = Some(in_order_due);
            in_order_due
        };
        self.counts.delayed += u64::from(due > now);
        if self.happens(conditions.doubled_percent) {
            self.counts.doubled += 1;
            let later = due + self.up_to(COPY_LATER_MAX);
            self.put(later, bytes.clone(), destination.clone());
        }
        self.put(due, bytes, destination.clone());
        false
    }

    /// Removes the next packet if it is due.
    pub(super) fn pop_due(&mut self, now: Instant) -> Option<(Vec<u8>, E)> {
        if self.next_due()? > now {
            return None;
        }
        let (_, (bytes, destination)) = self.under_way.pop_first()?;
        self.bytes -= bytes.len();
        Some((bytes, destination))
    }

    /// When the next packet is due.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.under_way.keys().next().map(|(due, _)| *due)
    }

    fn put(&mut self, due: Instant, bytes: Vec<u8>, destination: E) {
        if self.under_way.len() >= PACKETS_MAX || self.bytes + bytes.len() > BYTES_MAX {
            self.counts.overflowed += 1;
            return;
        }
        self.bytes += bytes.len();
        self.under_way.insert((due, self.number_next), (bytes, destination));
        self.number_next += 1;
    }

    /// Draws whether an event of this probability happens.
    fn happens(&mut self, percent: u8) -> bool {
        percent > 0 && self.random.u8(..100) < percent
    }

    /// A random duration from 0 to `most`.
    fn up_to(&mut self, most: Duration) -> Duration {
        most.mul_f64(self.random.f64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Sends one numbered packet each millisecond. Returns the numbers in the order of arrival, each
    /// with the time that the packet took in milliseconds.
    fn sent(conditions: Conditions, count: u16) -> (Vec<(u16, u128)>, Counts) {
        let mut queue = Queue::new(7);
        queue.conditions = conditions;
        let began = Instant::now();
        let mut received = Vec::new();
        for at in 0..u32::from(count) + 1_000 {
            let now = began + MS * at;
            if at < count.into() && queue.accept(&at.to_be_bytes(), &(), now) {
                received.push((at as u16, 0));
            }
            while let Some((bytes, ())) = queue.pop_due(now) {
                let number = u32::from_be_bytes(bytes.try_into().expect("four bytes"));
                let took = now.saturating_duration_since(began + MS * number).as_millis();
                received.push((number as u16, took));
            }
        }
        assert_eq!((queue.bytes, queue.next_due()), (0, None), "all have left");
        (received, queue.counts)
    }

    fn in_order(received: &[(u16, u128)]) -> bool {
        received.windows(2).all(|pair| pair[0].0 < pair[1].0)
    }

    #[test]
    fn a_link_without_conditions_does_not_delay_packets() {
        let (received, counts) = sent(Conditions::default(), 100);
        assert_eq!(received, (0..100).map(|number| (number, 0)).collect::<Vec<_>>());
        assert_eq!(counts, Counts { taken: 100, ..Counts::default() });
    }

    #[test]
    fn delayed_packets_keep_their_order() {
        let conditions = Conditions { delay: 50 * MS, jitter: 30 * MS, ..Conditions::default() };
        let (received, _) = sent(conditions, 200);
        assert_eq!(received.len(), 200);
        assert!(in_order(&received));
        assert!(received.iter().all(|(_, took)| (50..=81).contains(took)), "{received:?}");
        assert!(received.iter().any(|(_, took)| *took >= 65), "{received:?}");
    }

    #[test]
    fn later_packets_overtake_late_ones_and_none_is_lost() {
        let conditions = Conditions { late_percent: 20, late: 40 * MS, ..Conditions::default() };
        let (mut received, counts) = sent(conditions, 200);
        assert!(!in_order(&received));
        assert!((20..=60).contains(&counts.passed_by_others), "{counts:?}");
        received.sort_unstable();
        assert!(in_order(&received) && received.len() == 200);
        assert!(received.iter().all(|(_, took)| *took <= 41), "{received:?}");
    }

    #[test]
    fn the_requested_share_of_packets_is_lost_and_a_cut_loses_all() {
        let lossy = Conditions { lost_percent: 30, ..Conditions::default() };
        let (received, counts) = sent(lossy, 1_000);
        assert_eq!(received.len() as u64 + counts.lost, 1_000);
        assert!((240..=360).contains(&counts.lost), "{counts:?}");
        let cut = Conditions { is_cut: true, ..Conditions::default() };
        assert_eq!(sent(cut, 100).0, []);
    }

    #[test]
    fn duplicated_packets_arrive_twice_and_damaged_ones_differ_in_one_bit() {
        let doubling = Conditions { doubled_percent: 100, ..Conditions::default() };
        let (received, counts) = sent(doubling, 100);
        assert_eq!((received.len(), counts.doubled), (200, 100));
        let mut queue = Queue::new(1);
        queue.conditions = Conditions { damaged_percent: 100, ..Conditions::default() };
        let now = Instant::now();
        assert!(!queue.accept(&[0; 100], &(), now));
        let (bytes, ()) = queue.pop_due(now).expect("it is not lost");
        assert_eq!(bytes.iter().map(|byte| byte.count_ones()).sum::<u32>(), 1);
    }

    #[test]
    fn packets_are_lost_if_the_queue_is_full() {
        let mut queue = Queue::new(1);
        queue.conditions = Conditions { delay: MS, ..Conditions::default() };
        let now = Instant::now();
        for _ in 0..PACKETS_MAX + 10 {
            assert!(!queue.accept(&[0; 100], &(), now));
        }
        assert_eq!((queue.under_way.len(), queue.counts.overflowed), (PACKETS_MAX, 10));
        let mut queue = Queue::new(1);
        queue.conditions = Conditions { delay: MS, ..Conditions::default() };
        for _ in 0..200 {
            queue.accept(&[0; 64 << 10], &(), now);
        }
        assert!(queue.bytes <= BYTES_MAX && queue.counts.overflowed > 0);
    }

    #[test]
    fn packets_after_a_heal_do_not_overtake_delayed_ones() {
        let mut queue = Queue::new(1);
        queue.conditions = Conditions { delay: 50 * MS, ..Conditions::default() };
        let now = Instant::now();
        assert!(!queue.accept(&[1], &(), now));
        queue.conditions = Conditions::default();
        assert!(!queue.accept(&[2], &(), now + MS));
        assert_eq!(queue.pop_due(now + 49 * MS), None);
        let received = [queue.pop_due(now + 50 * MS), queue.pop_due(now + 50 * MS)];
        assert_eq!(received, [Some((vec![1], ())), Some((vec![2], ()))]);
        assert!(queue.accept(&[3], &(), now + 51 * MS));
    }
}
