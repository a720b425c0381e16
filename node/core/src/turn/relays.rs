//! Sends one request to several replicas. Between datacenters that count separately, a write crosses only once: the
//! coordinator sends it to one replica of the other datacenter, the **relay**, which hands it on to its neighbours. Each
//! replica answers the coordinator itself, so answers are counted as always.
//!
//! A relay may fail before it has handed a request on. So the coordinator remembers the request until the replicas behind
//! the relay have answered. After [`ANSWER_MS`], or when the connection to the relay is lost, the coordinator sends it to
//! them itself. A replica may then get the request twice, which does no harm: it merges the same set again.
//!
//! Traced requests are not relayed, because a trace shows the time that each replica has taken.

use std::collections::BTreeMap;

use quoit_ring::{ClusterRecord, NodeId, REPLICAS_MAX};

use super::Turn;
use crate::event::Effect;
use crate::messages::operation::OperationId;
use crate::messages::peer::{PeerHead, Relay, Relayed, RelayedRequest};
use crate::replica::ReplicaRequest;
use crate::time::Instant;

/// How long the replicas behind a relay have to answer, in milliseconds.
const ANSWER_MS: u64 = 1_000;
/// Maximum number of replicas behind relays whose answers are awaited. Beyond it, requests are sent directly.
const UNANSWERED_MAX: usize = 16_384;
/// Maximum size of the remembered requests, in bytes. Beyond it, requests are sent directly.
const BYTES_MAX: usize = 64 << 20;

/// The requests that this node has sent to relays, and that some replicas behind these have not answered.
#[derive(Default)]
pub(crate) struct Relays {
    /// In the order in which they were sent, which is also the order in which the time for their answers ends.
    crossings: BTreeMap<u64, Crossing>,
    /// For each awaited answer, by node and request number, the key of its request in `crossings`.
    unanswered: BTreeMap<(NodeId, u64), u64>,
    /// The last key in `crossings`.
    last: u64,
    /// Size of the remembered requests, in bytes.
    bytes: usize,
}

/// A request that was sent to a relay.
struct Crossing {
    request: RelayedRequest,
    /// The relay, and the number of its own request.
    relay: (NodeId, u64),
    /// The replicas behind the relay that have not answered, each with the number of its request.
    others: Vec<(NodeId, u64)>,
    answer_by: Instant,
    /// When the coordinator stops waiting for any answer.
    deadline: Instant,
}

/// A request for a replica that has not answered by way of a relay.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Unanswered {
    pub(crate) to: NodeId,
    pub(crate) number: u64,
    pub(crate) request: RelayedRequest,
    /// When the coordinator stops waiting for the answer.
    pub(crate) deadline: Instant,
}

impl Relays {
    /// Whether a request to this number of replicas behind a relay can be remembered.
    fn has_room(&self, others: usize, request: &RelayedRequest) -> bool {
        self.unanswered.len() + others <= UNANSWERED_MAX
            && self.bytes + request.size_bytes() <= BYTES_MAX
    }

    /// Remembers a request that is sent to a relay.
    fn remember(
        &mut self,
        relay: (NodeId, u64),
        others: Vec<(NodeId, u64)>,
        request: RelayedRequest,
        now: Instant,
    ) {
        self.last += 1;
        self.bytes += request.size_bytes();
        self.unanswered.extend(others.iter().map(|asked| (*asked, self.last)));
        let deadline = now.plus_ms(u64::from(request.head().deadline_ms));
        let answer_by = now.plus_ms(ANSWER_MS);
        self.crossings.insert(self.last, Crossing { request, relay, others, answer_by, deadline });
    }

    fn forget(&mut self, key: u64) -> Option<Crossing> {
        let crossing = self.crossings.remove(&key)?;
        self.bytes -= crossing.request.size_bytes();
        for asked in &crossing.others {
            self.unanswered.remove(asked);
        }
        Some(crossing)
    }

    /// A replica has answered a request. Returns whether the request had reached it by way of a relay.
    pub(crate) fn on_answer(&mut self, from: NodeId, number: u64) -> bool {
        let Some(key) = self.unanswered.remove(&(from, number)) else { return false };
        if let Some(crossing) = self.crossings.get_mut(&key) {
            crossing.others.retain(|asked| *asked != (from, number));
            if crossing.others.is_empty() {
                self.forget(key);
            }
        }
        true
    }

    /// The connection to a peer is lost. Returns the requests that it may not have handed on. Its own answers are no longer
    /// awaited, because they would not count.
    pub(crate) fn on_peer_lost(&mut self, node: NodeId) -> Vec<Unanswered> {
        let awaited = self.unanswered.range((node, 0)..=(node, u64::MAX));
        for (from, number) in awaited.map(|(asked, _)| *asked).collect::<Vec<_>>() {
            self.on_answer(from, number);
        }
        let relayed = self.crossings.iter().filter(|(_, crossing)| crossing.relay.0 == node);
        let relayed: Vec<u64> = relayed.map(|(key, _)| *key).collect();
        relayed
            .into_iter()
            .filter_map(|key| self.forget(key))
            .flat_map(Crossing::repeated)
            .collect()
    }

    /// When the time for the next answers ends.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.crossings.first_key_value().map(|(_, crossing)| crossing.answer_by)
    }

    /// Returns the requests whose replicas have not answered in time.
    pub(crate) fn on_deadline(&mut self, now: Instant) -> Vec<Unanswered> {
        let mut late = Vec::new();
        while let Some((key, crossing)) = self.crossings.first_key_value()
            && crossing.answer_by <= now
        {
            let key = *key;
            late.extend(self.forget(key).into_iter().flat_map(Crossing::repeated));
        }
        late
    }
}

impl Crossing {
    /// The requests that the coordinator sends itself.
    fn repeated(self) -> impl Iterator<Item = Unanswered> {
        let Self { request, others, deadline, .. } = self;
        let unanswered =
            move |(to, number)| Unanswered { to, number, request: request.clone(), deadline };
        others.into_iter().map(unanswered)
    }
}

impl RelayedRequest {
    /// The relayed form of a request; `None` if such a request is never relayed.
    fn of(request: &ReplicaRequest) -> Option<Self> {
        match request {
            _ if request.head().trace.is_some() => None,
            ReplicaRequest::Merge(merge) => Some(Self::Merge(merge.clone())),
            ReplicaRequest::Accept(accept) => Some(Self::Accept(accept.clone())),
            ReplicaRequest::Read(_)
            | ReplicaRequest::Page(..)
            | ReplicaRequest::Rows(_)
            | ReplicaRequest::DeadRun(_)
            | ReplicaRequest::EmptyVnodes(_)
            | ReplicaRequest::Promise(_) => None,
        }
    }

    fn head(&self) -> &PeerHead {
        match self {
            Self::Merge(merge) => &merge.head,
            Self::Accept(accept) => &accept.head,
        }
    }

    fn head_mut(&mut self) -> &mut PeerHead {
        match self {
            Self::Merge(merge) => &mut merge.head,
            Self::Accept(accept) => &mut accept.head,
        }
    }

    /// About how many bytes the request takes in memory.
    fn size_bytes(&self) -> usize {
        let (key, set, values) = match self {
            Self::Merge(merge) => (&merge.key, &merge.set, &merge.values),
            Self::Accept(accept) => (&accept.key, &accept.set, &accept.values),
        };
        let values: usize = values.iter().map(|(.., bytes)| bytes.len()).sum();
        size_of::<Self>() + key.partition.len() + key.sort.len() + set.len() + values
    }
}

/// Sends a request to several replicas, to each under a number of its own. If the request is a write, and datacenters
/// count separately, it crosses once to each other datacenter.
pub(crate) fn ask_all(to: &[(NodeId, u64)], request: ReplicaRequest, turn: &mut Turn<'_>) {
    let is_separate = turn.cluster.consensus.current().is_some_and(ClusterRecord::is_separate);
    let relayed = if is_separate { RelayedRequest::of(&request) } else { None };
    let left = relayed.map(|relayed| ask_relays(to, &relayed, turn));
    let Some((&(last, last_number), others)) = left.as_deref().unwrap_or(to).split_last() else {
        return;
    };
    // The last replica gets the request itself, which saves one copy.
    for &(node, number) in others {
        turn.ask(node, number, request.clone());
    }
    turn.ask(last, last_number, request);
}

/// Sends a request once to each other datacenter in which several replicas are to get it. Returns the replicas that
/// are left.
fn ask_relays(
    to: &[(NodeId, u64)],
    request: &RelayedRequest,
    turn: &mut Turn<'_>,
) -> Vec<(NodeId, u64)> {
    let Some(record) = turn.cluster.consensus.current() else { return to.to_vec() };
    let mut datacenters: BTreeMap<Option<&str>, Vec<(NodeId, u64)>> = BTreeMap::new();
    for &(node, number) in to {
        datacenters.entry(record.datacenter(node)).or_default().push((node, number));
    }
    let mut left = datacenters.remove(&record.datacenter(turn.own())).unwrap_or_default();
    let far: Vec<Vec<(NodeId, u64)>> = datacenters.into_values().collect();
    for mut asked in far {
        let others = asked.len() - 1;
        if others == 0 || !turn.outbox.pending.relays.has_room(others, request) {
            left.extend(asked);
            continue;
        }
        let (operation, _) = OperationId::of_request(asked[0].1);
        let nodes = asked.iter().map(|(node, _)| *node);
        let first = turn.by_responsiveness(nodes, operation.number())[0];
        asked.sort_by_key(|(node, _)| *node != first);
        let (relay, number) = asked.remove(0);
        let now = turn.instant();
        // Only the relay counts as asked. If it hangs, the replicas behind it must not seem slow.
        turn.outbox.pending.silences.on_asked(relay, now);
        let relays = &mut turn.outbox.pending.relays;
        relays.remember((relay, number), asked.clone(), request.clone(), now);
        let message = Box::new(Relay { request: request.clone(), others: asked }).into();
        turn.outbox.push(Effect::ToPeer { to: relay, request: number, message });
    }
    left
}

/// Sends replicas the requests that they have not answered by way of a relay.
pub(crate) fn ask_unanswered(unanswered: Vec<Unanswered>, turn: &mut Turn<'_>) {
    for Unanswered { to, number, mut request, deadline } in unanswered {
        let left_ms = deadline.ms_since(turn.instant());
        if left_ms > 0 {
            // The deadline in a request is a duration, and a part of it has passed since the first attempt.
            request.head_mut().deadline_ms = u32::try_from(left_ms).unwrap_or(u32::MAX);
            turn.observer.counters.repeated_relays += 1;
            turn.ask(to, number, request.into());
        }
    }
}

/// Hands a coordinator's request on to other replicas in the datacenter of this node.
pub(crate) fn hand_on(
    coordinator: NodeId,
    request: &RelayedRequest,
    others: Vec<(NodeId, u64)>,
    turn: &mut Turn<'_>,
) {
    let own = turn.own();
    let record = turn.cluster.consensus.current().filter(|record| record.is_separate());
    let Some(record) = record.filter(|_| request.head().deadline_ms > 0) else { return };
    // The list comes from a peer. Whatever it names, the request goes only to a bounded number of neighbours.
    let is_neighbour = |(node, _): &(NodeId, u64)| {
        ![own, coordinator].contains(node)
            && record.member(*node).is_some()
            && record.datacenter(*node) == record.datacenter(own)
    };
    for (to, number) in others.into_iter().filter(is_neighbour).take(REPLICAS_MAX) {
        let message = Relayed { coordinator, number, request: request.clone() };
        let message = Box::new(message).into();
        turn.outbox.push(Effect::ToPeer { to, request: 0, message });
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quoit_protocol::{Key, TraceId};
    use quoit_ring::layout::separated;
    use quoit_ring::{
        ClusterId, ConfigurationNumber, HybridTime, Member, RingKey, TableId, VnodeCount,
        VnodeIndex, assignment,
    };

    use super::*;
    use crate::messages::peer::{PeerMerge, PeerMessage};
    use crate::turn::bench::{Bench, OWN, member};

    const RELAY: NodeId = NodeId(4);
    const OTHERS: [NodeId; 2] = [NodeId(5), NodeId(6)];

    fn request(value_bytes: usize, deadline_ms: u32) -> RelayedRequest {
        let head = PeerHead {
            table: TableId(1),
            vnode: VnodeIndex(0),
            configuration: ConfigurationNumber(1),
            time: HybridTime::ZERO,
            deadline_ms,
            trace: None,
        };
        RelayedRequest::Merge(PeerMerge {
            head,
            key: Key { partition: Bytes::from_static(b"k"), sort: Bytes::new() },
            set: Bytes::from(vec![0; value_bytes]),
            rebuild: false,
            values: Vec::new(),
            stands_in_for: None,
            floor: None,
        })
    }

    /// Remembers a request under these numbers, each for one of the three replicas.
    fn remember(relays: &mut Relays, number: u64, now: Instant) {
        let others = OTHERS.map(|node| (node, number + node.0)).to_vec();
        relays.remember((RELAY, number + RELAY.0), others, request(10, 5_000), now);
    }

    fn receivers(unanswered: &[Unanswered]) -> Vec<(NodeId, u64)> {
        unanswered.iter().map(|it| (it.to, it.number)).collect()
    }

    #[test]
    fn a_request_is_forgotten_once_all_replicas_behind_the_relay_have_answered() {
        let mut relays = Relays::default();
        remember(&mut relays, 0, Instant(0));
        assert!(!relays.on_answer(RELAY, 4), "the relay was asked directly");
        assert!(!relays.on_answer(OTHERS[0], 6), "the number is that of another request");
        assert!(relays.on_answer(OTHERS[0], 5) && !relays.on_answer(OTHERS[0], 5));
        assert_eq!(relays.next_deadline(), Some(Instant(0).plus_ms(ANSWER_MS)));
        assert!(relays.on_answer(OTHERS[1], 6));
        assert_eq!((relays.next_deadline(), relays.bytes), (None, 0));
        assert!(relays.unanswered.is_empty());
    }

    #[test]
    fn replicas_that_have_not_answered_in_time_are_returned_once() {
        let mut relays = Relays::default();
        remember(&mut relays, 0, Instant(0));
        remember(&mut relays, 10, Instant(0).plus_ms(500));
        relays.on_answer(OTHERS[0], 5);
        assert_eq!(relays.on_deadline(Instant(0).plus_ms(999)), []);
        let late = relays.on_deadline(Instant(0).plus_ms(1_000));
        assert_eq!(receivers(&late), [(OTHERS[1], 6)]);
        assert_eq!(late[0].deadline, Instant(0).plus_ms(5_000));
        let late = relays.on_deadline(Instant(0).plus_ms(2_000));
        assert_eq!(receivers(&late), [(OTHERS[0], 15), (OTHERS[1], 16)]);
        assert_eq!((relays.next_deadline(), relays.bytes), (None, 0));
    }

    #[test]
    fn the_loss_of_a_relay_returns_what_it_may_not_have_handed_on() {
        let mut relays = Relays::default();
        remember(&mut relays, 0, Instant(0));
        assert_eq!(relays.on_peer_lost(OTHERS[0]), []);
        assert_eq!(receivers(&relays.on_peer_lost(RELAY)), [(OTHERS[1], 6)]);
        assert_eq!((relays.next_deadline(), relays.bytes), (None, 0));
    }

    #[test]
    fn a_traced_write_is_not_relayed() {
        let RelayedRequest::Merge(mut merge) = request(1, 1) else { unreachable!("just made") };
        assert!(RelayedRequest::of(&ReplicaRequest::Merge(merge.clone())).is_some());
        merge.head.trace = Some(TraceId(1, 2));
        assert_eq!(RelayedRequest::of(&ReplicaRequest::Merge(merge)), None);
    }

    #[test]
    fn the_memory_of_requests_has_a_limit_in_number_and_in_size() {
        let mut relays = Relays::default();
        let small = request(0, 5_000);
        for number in 0..UNANSWERED_MAX as u64 {
            assert!(relays.has_room(1, &small));
            relays.remember((RELAY, 0), vec![(OTHERS[0], number)], small.clone(), Instant(0));
        }
        assert!(!relays.has_room(1, &small));
        relays.on_answer(OTHERS[0], 0);
        assert!(relays.has_room(1, &small) && !relays.has_room(2, &small));

        let mut relays = Relays::default();
        relays.remember((RELAY, 0), vec![(OTHERS[0], 1)], request(BYTES_MAX / 2, 1), Instant(0));
        assert!(relays.has_room(1, &small) && !relays.has_room(1, &request(BYTES_MAX / 2, 1)));
    }

    /// A coordinator that is alone in its datacenter. Nodes 1 to 3 are in another one.
    fn coordinator() -> Bench {
        let mut members: Vec<Member> = (1..=4).map(member).collect();
        for member in members.iter_mut().filter(|member| member.id != OWN) {
            member.zone.datacenter = "far".to_owned();
        }
        let vnodes = VnodeCount::new(1).expect("a power of two");
        let record = assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members);
        Bench::new(separated(record.expect("four members"), 3).expect("two datacenters"))
    }

    #[test]
    fn a_write_that_cannot_be_remembered_is_sent_to_each_replica() {
        let mut bench = coordinator();
        let write = ReplicaRequest::from(request(10, 5_000));
        let replicas: Vec<(NodeId, u64)> = (1..=3).map(|id| (NodeId(id), id)).collect();
        bench.call(|_, turn| ask_all(&replicas, write.clone(), turn));
        let sent = bench.sent();
        assert!(matches!(sent[..], [(_, _, PeerMessage::Relay(_))]), "{sent:?}");
        bench.pending.relays.bytes = BYTES_MAX;
        bench.call(|_, turn| ask_all(&replicas, write.clone(), turn));
        let sent = bench.sent();
        assert!(sent.iter().all(|(.., message)| matches!(message, PeerMessage::Merge(_))));
        let asked: Vec<(NodeId, u64)> = sent.iter().map(|(to, number, _)| (*to, *number)).collect();
        assert_eq!(asked, replicas);
    }
}
