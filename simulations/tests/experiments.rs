//! The experiments agree with theory. This is a program of its own, because the faulty copy of `quoit-planted` cannot build
//! the tests in `runs`.

use clap::ValueEnum;
use quoit_simulations::experiments::table::{Cell, Table};
use quoit_simulations::experiments::{Experiment, Setting};

fn make(experiment: Experiment, sizes: &[usize]) -> Table {
    let setting = Setting { sizes: sizes.to_vec(), seed: 1, seconds: &|| 0.0 };
    experiment.make(&setting).expect("sizes in range")
}

/// The value of a cell, by the name of its column.
fn cell(table: &Table, row: usize, column: &str) -> f64 {
    let at = table.columns.iter().position(|name| *name == column).expect("a column");
    table.rows[row][at].value().expect("it was measured")
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn members_share_the_ring_evenly_and_racks_are_kept() {
    let table = make(Experiment::Balance, &[3, 50, 1_000]);
    for row in 0..3 {
        assert!(cell(&table, row, "quoit") <= 1.02, "{table}");
        assert!(cell(&table, row, "racks violated") == 0.0, "{table}");
        assert!(cell(&table, row, "quoit") <= cell(&table, row, "256 tokens"), "{table}");
    }
    // Sixteen random tokens are as uneven as theory predicts, within a third.
    let ratio = cell(&table, 2, "16 tokens") / cell(&table, 2, "16 tokens, theory");
    assert!((0.66..1.5).contains(&ratio), "{table}");
}

#[test]
fn little_more_data_moves_than_necessary() {
    let table = make(Experiment::Movement, &[30, 200]);
    for row in 0..2 {
        assert!(cell(&table, row, "join") <= 1.05, "{table}");
        assert!(cell(&table, row, "leave") <= 1.05, "{table}");
        assert!((0.95..=1.05).contains(&cell(&table, row, "double")), "{table}");
        assert!(cell(&table, row, "bounded loads, join") > 1.05, "{table}");
    }
}

#[test]
fn plans_of_membership_changes_move_little_and_keep_the_ring_even() {
    let table = make(Experiment::Membership, &[30, 200]);
    for row in 0..2 {
        for column in ["join", "leave", "double"] {
            assert!(cell(&table, row, column) <= 1.05, "{column}: {table}");
        }
        assert!(cell(&table, row, "fullest") <= 1.02, "{table}");
        assert!(cell(&table, row, "fullest, first seats") <= 1.1, "{table}");
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn gossip_informs_all_members_in_a_few_rounds() {
    let table = make(Experiment::Convergence, &[3, 20]);
    for row in 0..2 {
        for column in ["all meet", "a fact", "a newcomer"] {
            assert!(cell(&table, row, column) <= 20.0, "{column}: {table}");
        }
        assert!((4.0..=20.0).contains(&cell(&table, row, "a death")), "{table}");
    }
}

#[test]
fn a_removed_member_is_replaced_by_all_others_at_once() {
    let table = make(Experiment::Scale, &[5, 100]);
    assert!(cell(&table, 1, "taken out, h") < 0.05 * cell(&table, 1, "comes back, h"), "{table}");
    assert!(
        cell(&table, 1, "taken out, h") < 4.0 * cell(&table, 1, "taken out, best, h"),
        "{table}"
    );
}

#[test]
fn requests_fail_as_often_as_the_formula_says_and_never_if_one_rack_fails() {
    let table = make(Experiment::Availability, &[10, 100]);
    for row in 0..2 {
        assert!(cell(&table, row, "a rack down") == 0.0, "{table}");
        let ratio = cell(&table, row, "10 % down") / cell(&table, row, "theory  ");
        assert!((0.7..1.4).contains(&ratio), "{table}");
    }
}

#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn a_large_cluster_is_as_available_as_theory_says_and_meets_the_limit_of_gossip_first() {
    let table = make(Experiment::Fleet, &[600]);
    // A member is down for p = 0.144 % of the time, so 3p² of the requests lack a majority. 131 s a year go to vanished coordinators.
    let ratio = (1.0 - cell(&table, 0, "available, %") / 100.0) / (6.2e-6 + 4.2e-6);
    assert!((0.8..1.3).contains(&ratio), "{table}");
    assert!(
        table.notes[0].contains("NOT SUPPORTED. First limit: 120.0 % of the ids that gossip"),
        "{table}"
    );
}

#[test]
fn a_number_of_members_out_of_range_is_an_error() {
    for experiment in Experiment::value_variants() {
        for size in [0, 1, 1_000_000] {
            let setting = Setting { sizes: vec![size], seed: 1, seconds: &|| 0.0 };
            let error = experiment.make(&setting).expect_err("out of range").to_string();
            assert!(error.starts_with(&format!("{size} members: ")), "{error}");
        }
    }
}

#[test]
fn a_table_is_written_as_csv_and_as_a_plot() {
    let table = Table {
        title: "t".to_owned(),
        columns: vec!["n", "a", "b"],
        plotted: vec![1, 2],
        axis: "x",
        rows: vec![
            vec![Cell::Count(3), Cell::Number(1.0, 2), Cell::Nothing],
            vec![Cell::Count(300), Cell::Number(1.5, 2), Cell::Count(2)],
        ],
        notes: Vec::new(),
    };
    assert_eq!(table.csv(), "n,a,b\n3,1.00,\n300,1.50,2\n");
    let plot = table.svg().expect("it is drawn");
    assert!(plot.starts_with("<svg") && plot.contains("polyline"), "{plot}");
    assert!(Table { rows: Vec::new(), ..table }.svg().is_err());
}

/// Invariant 58, for the formula. The scripted tests of the simulated cluster have the time of a refill.
#[test]
#[ignore = "slow: .ci/deep scenarios"]
fn drawn_failures_lose_data_as_often_as_calculated() {
    let table = make(Experiment::Durability, &[9]);
    for ratio in &table.rows[0][1..] {
        assert!(ratio.value().is_some_and(|it| (0.85..=1.15).contains(&it)), "{table}");
    }
}
