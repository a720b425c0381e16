//! Starts of one node, with what its disk holds and what its peers remember.

use super::*;

const MEMBERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const WALL: WallTime = WallTime(1_700_000_000_000);

/// A node whose saves and eras are durable immediately.
struct Node {
    continuity: Continuity,
    time: Instant,
    /// The document on the disk.
    saved: Option<ContinuityState>,
    eras: u32,
}

impl Node {
    fn start(state: Option<ContinuityState>, starts: u64, sequence: u64) -> Self {
        let continuity =
            Continuity::new(NodeId(1), 77, starts, state.clone(), sequence, Instant(0));
        let mut node = Self { continuity, time: Instant(0), saved: state, eras: 0 };
        node.run_steps();
        node
    }

    /// A confirmed node after its second start, with a commit log that ends at `sequence`.
    fn confirmed(sequence: u64) -> Self {
        let mut node = Self::start(None, 2, sequence);
        node.hear(2, None);
        node.hear(3, None);
        assert!(node.continuity.is_confirmed());
        node.continuity.on_durable(sequence);
        node
    }

    /// The next start of the same disk.
    fn restart(&self, sequence: u64) -> Self {
        Self::start(self.saved.clone(), self.continuity.starts + 1, sequence)
    }

    fn run_steps(&mut self) {
        while let Some(step) =
            self.continuity.step(&MEMBERS, Now { instant: self.time, wall: WALL })
        {
            match step {
                Step::Save(bytes) => {
                    self.saved = ContinuityState::read(Some(&bytes)).expect("just written");
                    self.continuity.on_saved(&Ok(()), self.time);
                }
                Step::AwaitDisks => {}
                Step::BeginEra { .. } => {
                    self.eras += 1;
                    self.continuity.on_era_begun(&Ok(()), self.time);
                }
            }
        }
    }

    fn hear(&mut self, from: u64, remembered: Option<Life>) {
        self.continuity.on_ping(NodeId(from), None, remembered, self.time);
        self.run_steps();
    }

    fn hear_of(&mut self, from: u64, life: Life) -> bool {
        let has_lost = self.continuity.on_ping(NodeId(from), Some(life), None, self.time);
        self.run_steps();
        has_lost
    }

    fn wait(&mut self, milliseconds: u64) {
        self.time = self.time.plus_ms(milliseconds);
        self.run_steps();
    }

    fn life(&self) -> Life {
        self.continuity.life().expect("it is confirmed")
    }
}

fn life(incarnation: u64, starts: u64, sequence: u64) -> Life {
    Life { incarnation, starts, sequence }
}

#[test]
fn a_new_node_of_a_new_cluster_takes_the_incarnation_of_its_data_directory() {
    let mut node = Node::start(None, 1, 0);
    node.hear(2, None);
    assert!(!node.continuity.is_confirmed(), "the third member may still answer");
    assert_eq!((node.continuity.life(), node.continuity.votes_as()), (None, None));
    node.hear(3, None);
    assert_eq!((node.life(), node.continuity.votes_as()), (life(77, 1, 0), Some(0)));
    assert_eq!(node.saved.map(|saved| (saved.incarnation, saved.unconfirmed)), Some((77, None)));
}

#[test]
fn answers_of_half_of_the_members_are_enough_after_a_while() {
    let mut node = Node::start(None, 1, 0);
    node.wait(10 * LISTEN_MS);
    assert!(!node.continuity.is_confirmed(), "nobody has answered");
    node.hear(2, None);
    assert!(node.continuity.is_confirmed());
    let mut node = Node::start(None, 1, 0);
    node.hear(2, None);
    assert_eq!(node.continuity.next_deadline(), Some(Instant(0).plus_ms(LISTEN_MS)));
    node.wait(LISTEN_MS);
    assert!(node.continuity.is_confirmed());
    assert_eq!(node.continuity.next_deadline(), None);
}

#[test]
fn a_node_without_other_members_is_confirmed_without_answers() {
    let mut continuity = Continuity::new(NodeId(1), 77, 1, None, 0, Instant(0));
    let now = Now { instant: Instant(0), wall: WALL };
    for _ in 0..2 {
        let step = continuity.step(&MEMBERS[..1], now);
        assert!(matches!(step, Some(Step::Save(_))));
        continuity.on_saved(&Ok(()), Instant(0));
    }
    assert!(continuity.is_confirmed());
}

#[test]
fn members_without_virtual_nodes_are_not_awaited() {
    let owned_by = |owners: &[u64]| {
        let mut node = Node::start(None, 1, 0);
        let owners = owners.iter().copied().map(NodeId).collect();
        node.continuity.on_owners(owners, BTreeSet::new());
        node.run_steps();
        node
    };
    assert!(owned_by(&[1]).continuity.is_confirmed(), "no other member owns anything");
    let mut node = owned_by(&[1, 2]);
    node.hear(3, None);
    node.wait(10 * LISTEN_MS);
    assert!(!node.continuity.is_confirmed());
    node.hear(2, None);
    assert!(node.continuity.is_confirmed());
    // A node that owns nothing itself needs half of the owners.
    let mut node = owned_by(&[2]);
    node.wait(10 * LISTEN_MS);
    assert!(!node.continuity.is_confirmed());
    // What other members remember shows a loss nevertheless.
    let mut node = owned_by(&[1, 2]);
    node.hear(3, Some(life(77, 2, 100)));
    node.hear(2, None);
    assert_eq!(node.eras, 1);
}

#[test]
fn a_restart_does_not_look_like_a_loss() {
    let mut node = Node::confirmed(100);
    for _ in 0..5 {
        let reported = node.life();
        node = node.restart(reported.sequence);
        node.hear(2, Some(reported));
        node.hear(3, Some(reported));
        assert_eq!((node.eras, node.life().incarnation), (0, 77));
        node.continuity.on_durable(reported.sequence + 10);
    }
}

#[test]
fn a_wiped_disk_is_detected_if_one_member_remembers_the_node() {
    let reported = Node::confirmed(100).life();
    let mut node = Node::start(None, 1, 0);
    node.hear(2, None);
    node.hear(3, Some(reported));
    assert_eq!(node.eras, 1);
    assert_eq!(node.life().incarnation, WALL.0, "greater than all earlier ones");
    assert_eq!(node.continuity.votes_as(), Some(WALL.0));
    // The next start does not detect the same loss again.
    let reported = node.life();
    let mut node = node.restart(5);
    node.hear(2, Some(life(77, 2, 100)));
    node.hear(3, Some(reported));
    assert_eq!((node.eras, node.life().incarnation), (0, WALL.0));
    assert_eq!(node.continuity.votes_as(), Some(WALL.0));
}

#[test]
fn an_older_copy_is_detected_by_its_starts_or_its_log() {
    for later in [life(77, 4, 100), life(77, 2, 101)] {
        let copy = Node::confirmed(100);
        let mut node = copy.restart(100);
        node.hear(2, Some(life(77, 2, 100)));
        node.hear(3, Some(later));
        assert_eq!(node.eras, 1, "{later:?}");
        assert!(node.life().incarnation > 77);
    }
}

#[test]
fn unconfirmed_starts_do_not_hide_a_loss() {
    let mut node = Node::confirmed(100);
    // The old copy is started several times without answers, and its log grows.
    for sequence in [110, 900, 2_000] {
        node = node.restart(sequence);
        node.wait(5_000);
        assert!(!node.continuity.is_confirmed());
    }
    node = node.restart(3_000);
    node.hear(2, Some(life(77, 4, 800)));
    node.hear(3, None);
    assert_eq!(node.eras, 1);
}

#[test]
fn a_loss_is_detected_from_a_late_answer_too() {
    let mut node = Node::confirmed(100).restart(100);
    node.hear(2, Some(life(77, 2, 100)));
    node.wait(LISTEN_MS);
    assert_eq!(node.life(), life(77, 3, 0));
    node.continuity.on_durable(120);
    node.hear(2, Some(life(77, 3, 120)));
    assert_eq!(node.eras, 0, "the peer remembers this start");
    node.hear(3, Some(life(77, 3, 500)));
    assert_eq!(node.eras, 1);
    assert!(node.life().incarnation > 77);
}

#[test]
fn a_cluster_record_with_a_later_incarnation_shows_a_loss() {
    let mut node = Node::confirmed(100).restart(100);
    node.continuity.on_named(78);
    node.hear(2, None);
    node.hear(3, None);
    assert_eq!(node.eras, 1);
    assert!(node.life().incarnation > 78);
}

#[test]
fn a_failed_save_or_era_is_tried_again() {
    let mut continuity = Continuity::new(NodeId(1), 77, 1, None, 0, Instant(0));
    let mut now = Now { instant: Instant(0), wall: WALL };
    assert!(matches!(continuity.step(&MEMBERS, now), Some(Step::Save(_))));
    continuity.on_saved(&Err("full".to_owned()), now.instant);
    for peer in [2, 3] {
        continuity.on_ping(NodeId(peer), None, Some(life(1, 2, 3)), now.instant);
    }
    assert_eq!(continuity.step(&MEMBERS, now), None, "the disk is full");
    now.instant = continuity.next_deadline().expect("it tries again");
    assert!(matches!(continuity.step(&MEMBERS, now), Some(Step::Save(_))));
    continuity.on_saved(&Ok(()), now.instant);
    assert!(matches!(continuity.step(&MEMBERS, now), Some(Step::BeginEra { .. })));
    continuity.on_era_begun(&Err("full".to_owned()), now.instant);
    now.instant = continuity.next_deadline().expect("it tries again");
    let mut eras = 0;
    while let Some(step) = continuity.step(&MEMBERS, now) {
        match step {
            Step::Save(_) => drop(continuity.on_saved(&Ok(()), now.instant)),
            Step::BeginEra { .. } => {
                eras += 1;
                continuity.on_era_begun(&Ok(()), now.instant);
            }
            Step::AwaitDisks => panic!("the node has its disk"),
        }
    }
    assert!(eras == 1 && continuity.is_confirmed());
}

#[test]
fn lives_of_peers_are_saved_at_once_after_a_start_and_at_intervals_otherwise() {
    let mut node = Node::confirmed(100);
    let saved = |node: &Node| node.saved.clone().expect("saved").peers;
    node.hear_of(2, life(5, 1, 10));
    assert_eq!(saved(&node), [(NodeId(2), life(5, 1, 10))]);
    node.hear_of(2, life(5, 1, 20));
    node.wait(SAVE_EVERY_MS / 2);
    node.hear_of(2, life(5, 1, 30));
    assert_eq!(saved(&node), [(NodeId(2), life(5, 1, 10))]);
    node.wait(SAVE_EVERY_MS / 2);
    assert_eq!(saved(&node), [(NodeId(2), life(5, 1, 30))]);
    node.hear_of(2, life(5, 2, 30));
    assert_eq!(saved(&node), [(NodeId(2), life(5, 2, 30))]);
    assert!(node.hear_of(2, life(6, 1, 3)), "the peer has lost data");
    assert!(!node.hear_of(2, life(5, 9, 9)), "an outdated report");
    assert_eq!(saved(&node), [(NodeId(2), life(6, 1, 3))]);
    assert_eq!(node.restart(100).continuity.life_of(NodeId(2)), Some(life(6, 1, 3)));
}

#[test]
fn what_a_node_writes_after_its_start_does_not_hide_an_older_copy_of_its_disk() {
    // The log held 500 records once. Only the member that is down knows that.
    let mut node = Node::confirmed(100).restart(100);
    node.hear(2, Some(life(77, 2, 100)));
    node.wait(LISTEN_MS);
    assert!(node.continuity.is_confirmed());
    node.continuity.on_durable(600);
    node.hear(3, Some(life(77, 2, 500)));
    assert_eq!(node.eras, 1);
    assert!(node.life().incarnation > 77);
    node.hear(3, Some(life(77, 2, 500)));
    assert_eq!(node.eras, 1, "the loss is known now");
}

/// Starts node 1 while the members 4 to 6, in another datacenter, cannot be reached. Returns whether the answers of its
/// neighbours are enough in the end.
fn is_confirmed_by_neighbours(state: Option<ContinuityState>) -> bool {
    let members: Vec<NodeId> = (1..=6).map(NodeId).collect();
    let mut continuity = Continuity::new(NodeId(1), 77, 3, state, 100, Instant(0));
    let near = members[..3].iter().copied().collect();
    continuity.on_owners(members.iter().copied().collect(), near);
    for neighbour in [2, 3] {
        continuity.on_ping(NodeId(neighbour), None, None, Instant(0));
    }
    for at_ms in [0, LISTEN_MS, FAR_LISTEN_MS] {
        assert!(!continuity.is_confirmed(), "two of the five others have answered");
        let now = Now { instant: Instant(0).plus_ms(at_ms), wall: WALL };
        while let Some(step) = continuity.step(&members, now) {
            assert!(matches!(step, Step::Save(_)), "nobody remembers more");
            continuity.on_saved(&Ok(()), now.instant);
        }
    }
    continuity.is_confirmed()
}

#[test]
fn the_neighbours_are_enough_after_a_while_unless_the_disk_is_new() {
    assert!(is_confirmed_by_neighbours(Node::confirmed(100).saved));
    assert!(!is_confirmed_by_neighbours(None));
}

#[test]
fn a_node_that_must_be_new_takes_no_incarnation_if_a_member_remembers_it() {
    for (remembered, stage) in [(None, Stage::Confirmed), (Some(life(5, 2, 9)), Stage::LacksDisks)]
    {
        let mut node = Node::start(None, 1, 0);
        node.continuity.must_be_new = true;
        node.wait(10 * LISTEN_MS);
        node.hear(2, remembered);
        assert_eq!((node.continuity.stage, node.eras), (stage, 0));
        assert_eq!(node.continuity.life().is_some(), remembered.is_none());
    }
}
