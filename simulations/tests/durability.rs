//! Invariant 58, for the formula. The scripted tests of the simulated cluster have the time of a refill.
//! This is a program of its own, because the faulty copy of `quoit-planted` cannot build the tests in `runs`.

use quoit_simulations::experiments::{Experiment, Setting};

#[test]
fn drawn_failures_lose_data_as_often_as_calculated() {
    let setting = Setting { sizes: vec![9], seed: 1, seconds: &|| 0.0 };
    let table = Experiment::Durability.make(&setting).expect("a size in range");
    for ratio in &table.rows[0][1..] {
        assert!(ratio.value().is_some_and(|it| (0.85..=1.15).contains(&it)), "{table}");
    }
}
