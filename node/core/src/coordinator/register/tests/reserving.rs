//! Keys that the replicas have reserved for this node, because it changes them repeatedly.

use super::*;

impl Coordinator {
    /// Begins a round for one request. All earlier messages that have not arrived are lost.
    fn begin_alone(&mut self, task: RegisterTask) {
        for (node, _) in self.asked() {
            self.take(node);
        }
        self.begin([task]);
    }

    /// Adds one to a counter. Returns the number of steps that this has taken, and the sum.
    fn add(&mut self, majority: [NodeId; 2]) -> (usize, String) {
        self.begin_alone(add_one());
        let mut steps = 0;
        while self.waits_for().is_some() {
            self.serve(majority);
            steps += 1;
        }
        let sum = value_of(&changed(self.response(0))).expect("it has a sum").to_owned();
        (steps, sum)
    }

    /// The latest time until which a replica has reserved the key.
    fn reserved_until(&self) -> Option<HybridTime> {
        self.replicas.values().filter_map(|replica| replica.reserved).map(|end| end.time).max()
    }

    /// A key with the value "2" that is reserved for this node. The replica C has missed that.
    fn reserved() -> Self {
        let mut key = Self::holding(&state(10, "-1"));
        for sum in ["0", "1", "2"] {
            assert!(key.reserved_until().is_none(), "too few changes");
            assert_eq!(key.add([OWN, B]), (2, sum.to_owned()));
        }
        assert!(key.reserved_until().is_some());
        key
    }

    /// Another coordinator changes the value to this one, at B and C, under a ballot after the reservation.
    fn take_over(&mut self, text: &str) {
        let time = self.reserved_until().expect("it is reserved").plus_ms(1);
        let dot = Dot { time, actor: Actor(7) };
        let version = Version::new(dot, new_value(text).content, None);
        let state = self.replica(B).set.after(version, &[]);
        [B, C].into_iter().for_each(|node| self.replica(node).set = state.clone());
    }
}

#[test]
fn changes_of_a_reserved_key_take_one_step() {
    let mut key = Coordinator::reserved();
    for (majority, sum) in [([OWN, B], "3"), ([B, C], "4"), ([OWN, C], "5")] {
        assert_eq!(key.add(majority), (1, sum.to_owned()));
        key.bench.at_ms += 1_000;
    }
    // A plain write keeps the reservation.
    key.begin_alone(write("8"));
    key.serve([OWN, B]);
    assert!(matches!(key.response(0), ClientResponse::Written(_)));
    assert_eq!(key.add([OWN, B]), (1, "9".to_owned()));
}

#[test]
fn the_attempts_of_one_change_reserve_no_key() {
    let mut key = Coordinator::holding(&state(10, "0"));
    key.begin([add_one()]);
    for _ in 0..3 {
        key.serve([OWN, B]);
        let rival = key.other_ballot();
        [OWN, B, C].into_iter().for_each(|node| key.replica(node).promised = Some(rival));
        key.serve([OWN, B]);
        key.wait();
    }
    key.serve([OWN, B]);
    key.serve([OWN, B]);
    assert_eq!((value_of(&changed(key.response(0))), key.reserved_until()), (Some("1"), None));
}

#[test]
fn a_reservation_ends_with_its_time_with_the_record_and_with_a_round_that_fails() {
    let mut key = Coordinator::reserved();
    key.bench.at_ms += 11_000;
    assert_eq!(key.add([OWN, B]).0, 2);

    let mut key = Coordinator::reserved();
    key.bench.follow(ClusterRecord { epoch: Epoch(9), ..record() });
    assert_eq!(key.add([OWN, B]).0, 2);

    let mut key = Coordinator::reserved();
    key.begin_alone(add_one());
    key.wait();
    assert!(failure(key.response(0)).unknown);
    key.begin_alone(add_one());
    assert_eq!(key.waits_for(), Some(Step::Promises));
}

#[test]
fn a_false_condition_writes_nothing_and_keeps_the_reservation() {
    let mut key = Coordinator::reserved();
    let before = key.replica(B).set.clone();
    key.begin_alone(replace("7", "8"));
    assert_eq!(key.waits_for(), Some(Step::Promises));
    key.serve([OWN, B]);
    assert!(!changed(key.response(0)).is_done);
    assert_eq!(key.replica(B).set, before);
    assert_eq!(key.add([OWN, B]), (1, "3".to_owned()));
}

#[test]
fn a_change_that_another_coordinator_has_made_since_is_not_lost() {
    let mut key = Coordinator::reserved();
    key.take_over("7");
    key.begin_alone(add_one());
    key.serve([B, C]);
    assert_eq!(key.waits_for(), Some(Step::Pause));
    key.wait();
    key.serve([B, C]);
    key.serve([B, C]);
    assert_eq!(value_of(&changed(key.response(0))), Some("8"));
}

/// A client asks for a change of the value that another coordinator has just written.
#[test]
fn a_condition_of_a_reserved_key_is_false_only_once_a_majority_agrees() {
    let mut key = Coordinator::reserved();
    key.take_over("free");
    key.begin_alone(replace("free", "ann"));
    while key.waits_for().is_some() {
        match key.waits_for() {
            Some(Step::Pause) => key.wait(),
            _ => key.serve([B, C]),
        }
    }
    assert!(changed(key.response(0)).is_done);
}
