use super::*;

fn tally(primaries: u64, fallbacks: u64, required: u8) -> Tally {
    let list = (1..=primaries)
        .map(|node| Preference::Primary(NodeId(node)))
        .chain((1..=fallbacks).map(|node| Preference::Fallback(NodeId(primaries + node))));
    Tally::strict(list, required)
}

#[test]
fn a_fallback_never_counts_towards_a_strict_quorum() {
    let mut tally = tally(3, 2, 2);
    tally.count(NodeId(1));
    tally.count(NodeId(4));
    tally.count(NodeId(5));
    assert!(!tally.is_reached());
    tally.count(NodeId(2));
    assert!(tally.is_reached());
}

#[test]
fn in_a_sloppy_quorum_fallbacks_count_and_are_asked_in_their_order() {
    let list = [Preference::Primary(NodeId(1)), Preference::Primary(NodeId(2))];
    let fallbacks = [Preference::Fallback(NodeId(3)), Preference::Fallback(NodeId(4))];
    let mut tally = Tally::sloppy(list.into_iter().chain(fallbacks), 2);
    assert_eq!(tally.unasked_fallback(), Some(NodeId(3)));
    tally.refuse(NodeId(3));
    assert_eq!(tally.unasked_fallback(), Some(NodeId(4)));
    assert!(tally.is_fallback(NodeId(4)) && !tally.is_fallback(NodeId(1)));
    tally.count(NodeId(4));
    tally.refuse(NodeId(1));
    assert!(!tally.is_reached() && tally.can_be_reached());
    tally.count(NodeId(2));
    assert!(tally.is_reached());
}

#[test]
fn a_primary_and_its_fallback_count_once() {
    let list = [1, 2].map(|node| Preference::Primary(NodeId(node)));
    let fallbacks = [3, 4].map(|node| Preference::Fallback(NodeId(node)));
    let mut tally = Tally::sloppy(list.into_iter().chain(fallbacks), 2);
    tally.stand_in(NodeId(3), NodeId(1));
    tally.count(NodeId(3));
    tally.count(NodeId(1));
    assert_eq!(tally.counted(), 1);
    assert!(tally.has_fallback_answered(NodeId(1)) && !tally.may_fallback_answer(NodeId(2)));
    tally.refuse(NodeId(2));
    assert!(tally.can_be_reached());
    tally.stand_in(NodeId(4), NodeId(2));
    tally.ask(NodeId(4));
    assert!(tally.may_fallback_answer(NodeId(2)) && !tally.is_reached());
    tally.count(NodeId(4));
    assert!(tally.is_reached());
}

#[test]
fn a_replica_counts_once() {
    let mut tally = tally(3, 0, 2);
    assert!(tally.count(NodeId(1)));
    assert!(!tally.count(NodeId(1)));
    assert_eq!(tally.counted(), 1);
}

#[test]
fn a_replica_that_is_lost_does_not_count_any_more() {
    let mut tally = tally(3, 0, 2);
    tally.count(NodeId(1));
    tally.lose(NodeId(1));
    tally.count(NodeId(2));
    assert!(!tally.is_reached() && tally.can_be_reached());
    tally.lose(NodeId(3));
    assert!(!tally.can_be_reached());
}

#[test]
fn after_too_many_refusals_the_quorum_cannot_be_reached() {
    let mut tally = tally(3, 0, 2);
    tally.refuse(NodeId(1));
    assert!(tally.can_be_reached());
    tally.refuse(NodeId(2));
    assert!(!tally.can_be_reached());
}

/// Both lists of a table with this N. Node 0 is the source, and node N the learner.
fn lists(replication: u8) -> JointLists {
    let old: Vec<NodeId> = (0..u64::from(replication)).map(NodeId).collect();
    let mut new = old.clone();
    new[0] = NodeId(u64::from(replication));
    JointLists { old, new }
}

/// The configurations of a virtual node of which one seat moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Configuration {
    Old,
    Joint,
    /// After the move has finished.
    New,
    /// After the move was abandoned.
    Abandoned,
}

impl Configuration {
    fn tally(self, lists: &JointLists, required: u8) -> Tally {
        let strict = |list: &[NodeId]| {
            Tally::strict(list.iter().map(|node| Preference::Primary(*node)), required)
        };
        match self {
            Self::Old | Self::Abandoned => strict(&lists.old),
            Self::New => strict(&lists.new),
            Self::Joint => Tally::joint(lists, required, required),
        }
    }

    /// All sets of answers that are enough.
    fn quorums(self, lists: &JointLists, required: u8) -> Vec<Quorum> {
        let learner = 1_u32 << lists.old.len();
        let mut quorums = Vec::new();
        for data in 0..2 * learner {
            for learns in [false, true] {
                let mut tally = self.tally(lists, required);
                let is_possible = nodes(data).into_iter().all(|node| tally.count(node))
                    && (!learns || tally.learn(nodes(learner)[0]));
                if is_possible && tally.is_reached() {
                    let answered = if learns { data | learner } else { data };
                    quorums.push(Quorum { answered, data });
                }
            }
        }
        quorums
    }
}

/// Replicas that have answered a request, as sets of bits.
#[derive(Debug)]
struct Quorum {
    answered: u32,
    /// Those that have stored the write, or have returned data.
    data: u32,
}

fn nodes(set: u32) -> Vec<NodeId> {
    (0..u32::BITS).filter(|bit| set & (1 << bit) != 0).map(|bit| NodeId(u64::from(bit))).collect()
}

/// Checks that reads under one configuration return what was acknowledged under another, in a table with these levels.
#[track_caller]
fn check(
    lists: &JointLists,
    (written, write_level): (Configuration, u8),
    (read, read_level): (Configuration, u8),
    is_read_later: bool,
) {
    let (source, learner) = (1, 1_u32 << lists.old.len());
    let reads = read.quorums(lists, read_level);
    assert!(!reads.is_empty());
    for write in written.quorums(lists, write_level) {
        if write.answered != write.data {
            // Writes do not count a learner without the write.
            continue;
        }
        let mut holders = write.data;
        let mut refusing = if is_read_later { 0 } else { write.data };
        match (written, read) {
            // The learner has copied everything from the source before it got the seat.
            (Configuration::Old, Configuration::New) if holders & source != 0 => holders |= learner,
            // The source has followed the joint configuration before the learner copied its data.
            (Configuration::New, Configuration::Old) => refusing |= source,
            _ => {}
        }
        let misses = |read: &&Quorum| read.answered & refusing == 0 && read.data & holders == 0;
        let missing = reads.iter().find(misses);
        assert!(missing.is_none(), "{written:?} {write:?}, {read:?} {missing:?} of {lists:?}");
    }
}

/// A replica that has followed a configuration refuses requests under earlier ones. So if a write was acknowledged, a
/// later read returns it, whichever configurations the two coordinators follow.
#[test]
fn every_read_meets_every_acknowledged_write_while_a_seat_moves() {
    use Configuration::{Abandoned, Joint, New, Old};
    for replication in 1..=5 {
        let lists = lists(replication);
        for write_level in 1..=replication {
            for read_level in replication - write_level + 1..=replication {
                for history in [[Old, Joint, New], [Old, Joint, Abandoned]] {
                    for (at, written) in history.into_iter().enumerate() {
                        for (until, read) in history.into_iter().enumerate() {
                            let (write, read) = ((written, write_level), (read, read_level));
                            check(&lists, write, read, until >= at);
                        }
                    }
                }
            }
        }
    }
}

#[test]
fn in_a_joint_configuration_nodes_count_in_the_list_in_which_fewer_of_them_are() {
    let lists = lists(3);
    for set in 0..16 {
        let nodes = nodes(set);
        let mut tally = Tally::joint(&lists, 2, 2);
        assert!(nodes.iter().all(|node| tally.count(*node)));
        assert_eq!(tally.counted(), tally.count_nodes(nodes.iter().copied()));
        assert_eq!(tally.is_reached(), tally.count_nodes(nodes.iter().copied()) >= 2);
    }
}

#[test]
fn in_a_joint_configuration_the_staying_owners_come_first_and_the_learner_last() {
    let tally = Tally::joint(&lists(3), 2, 2);
    assert_eq!(tally.nodes().collect::<Vec<_>>(), [1, 2, 0, 3].map(NodeId));
    assert_eq!(tally.old_list().collect::<Vec<_>>(), [1, 2, 0].map(NodeId));
    assert_eq!([1, 2, 0, 3].map(|node| tally.rank(NodeId(node))), [0, 0, 1, 2]);
    assert!(tally.is_learner(NodeId(3)) && !tally.is_learner(NodeId(4)));
}

#[test]
fn a_joint_configuration_of_three_replicas_survives_the_loss_of_any_node() {
    // Node 0 is the source, and node 3 the learner.
    let lost = [
        (0b0001, true),
        (0b0010, true),
        (0b1000, true),
        (0b1001, true),
        (0b1010, false),
        (0b0110, false),
    ];
    for (set, is_served) in lost {
        let mut tally = Tally::joint(&lists(3), 2, 2);
        nodes(set).into_iter().for_each(|node| tally.refuse(node));
        assert_eq!(tally.can_be_reached(), is_served, "{set:b}");
    }
}

#[test]
fn a_read_that_needs_more_data_gets_it_from_the_old_list() {
    let mut tally = Tally::joint(&lists(3), 2, 2);
    tally.count(NodeId(1));
    tally.count(NodeId(2));
    assert!(tally.is_reached() && !tally.needs_more_requests());
    tally.require_more();
    tally.refuse(NodeId(3));
    assert!(!tally.is_reached() && tally.needs_more_requests() && tally.can_be_reached());
    tally.count(NodeId(0));
    assert!(tally.is_reached());
}

#[test]
fn a_learner_without_data_counts_in_the_new_list_only() {
    let mut tally = Tally::joint(&lists(1), 1, 1);
    assert!(!tally.learn(NodeId(0)), "this is the source");
    assert!(tally.learn(NodeId(1)));
    assert!(!tally.is_reached() && !tally.is_reached_in_old_list());
    tally.count(NodeId(0));
    assert!(tally.is_reached() && tally.is_reached_in_old_list());
    assert!(!tally.has_counted(NodeId(1)), "it holds nothing");
}
