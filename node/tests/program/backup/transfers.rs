//! Snapshots that are made while transactions move money between two tables.

use std::sync::atomic::{AtomicU64, Ordering};

use quoit_client::{Profile, blocking};
use quoit_sandbox::{LIMIT, succeeds, until};

use super::{args, carry, held};
use crate::cluster;

const TABLES: [&str; 2] = ["checking", "savings"];
const WRITERS: u64 = 4;

/// Moves ever larger amounts between the accounts of one writer, as long as `goes_on`.
fn transfer(client: &blocking::Client, writer: u64, done: &AtomicU64, goes_on: impl Fn() -> bool) {
    let [from, to] = TABLES.map(|name| client.table(name).expect("it was created"));
    // On a busy machine, a hold may last longer than the default timeout.
    let patient = Profile::new().timeout(LIMIT);
    for amount in (1..).take_while(|_| goes_on()) {
        let debit = client.transaction().add(&from, format!("from {writer}"), -amount);
        debit
            .add(&to, format!("to {writer}"), amount)
            .with_profile(&patient)
            .run()
            .expect("a hold fails no call");
        done.fetch_add(1, Ordering::Relaxed);
    }
}

/// The sum of the balances in each table.
fn totals(client: &blocking::Client) -> [i64; 2] {
    let number = |bytes: &[u8]| String::from_utf8_lossy(bytes).parse::<i64>().expect("a number");
    TABLES.map(|table| held(client, table).values().map(|values| number(&values[0].0)).sum())
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_snapshot_made_during_transfers_restores_to_the_right_total() {
    let up = cluster().nodes(4).start();
    for table in TABLES {
        up.run(&["tables", "create", table, "--policy", "register"]);
    }
    let (client, done) = (up.client(), AtomicU64::new(0));
    let mut commands = [
        up.command(&["snapshot", "create", "replicated"]),
        up.command(&["tables", "create", "single", "--policy", "register", "--n", "1"]),
        up.command(&["snapshot", "create", "s"]),
    ];
    std::thread::scope(|scope| {
        // The writers end with this thread, also if it fails.
        let operator = scope.spawn(|| {
            until("transfers are made", || done.load(Ordering::Relaxed) >= 5 * WRITERS);
            for command in &mut commands {
                succeeds(command);
            }
        });
        std::thread::scope(|scope| {
            for writer in 0..WRITERS {
                let (client, done, operator) = (&client, &done, &operator);
                scope.spawn(move || transfer(client, writer, done, || !operator.is_finished()));
            }
        });
    });

    let folders = carry(&up, "s", &up.path("backup"));
    // Three folders lack keys of the table with one replica, which does not concern the other tables.
    up.fails(&args(&["restore"], &folders[1..]), 2, "table single in");
    let each = TABLES.map(|table| args(&["restore", "--table", table], &folders[1..]));
    let replicated = carry(&up, "replicated", &up.path("replicated"));
    let replace = ["restore", "--replace", "--yes"];
    let (of_all, of_three) = (args(&replace, &folders), args(&replace, &replicated[1..]));
    for restores in [&[of_all][..], &[of_three], &each] {
        for table in TABLES {
            up.run(&["tables", "drop", table, "--yes"]);
        }
        restores.iter().for_each(|restore| _ = up.run(restore));
        let [checking, savings] = totals(&up.client());
        assert!(savings > 0 && checking == -savings, "{checking} and {savings}");
    }
    let short = args(&["restore", "--table", "savings"], &folders[..2]);
    up.fails(&short, 2, "table checking in");
    up.fails(&short, 2, "and parts of transactions");
    let manifest = std::fs::read(format!("{}/manifest.json", folders[0])).expect("it was copied");
    let manifest: serde_json::Value = serde_json::from_slice(&manifest).expect("JSON");
    assert_eq!(manifest["manifest"]["format"], 3, "earlier releases must refuse it, and say why");
    up.stop();
}
