//! Transactions through the library and through `quoit transact`. All checks share one cluster, and each has keys of its own.

#![allow(clippy::unwrap_used, reason = "the checks are parts of one test")]

mod command;
mod files;
mod library;

use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use quoit_client::transaction::TransactionId;
use quoit_client::{ClientBuilder, HybridTime, Profile, TableId, WallTime, blocking};
use quoit_sandbox::LIMIT;

use crate::cluster;

#[test]
fn transactions_take_effect_wholly_and_once_or_are_refused_with_their_reason() {
    let up = cluster().start();
    up.run(&["tables", "create", "accounts", "--policy", "register"]);
    up.run(&["tables", "create", "users", "--policy", "register"]);
    up.run(&["tables", "create", "stock", "--key", "id:N"]);
    up.run(&["tables", "create", "plain"]);
    up.run(&["tables", "create", "carts", "--policy", "siblings"]);
    let clerk = up.issue_client("clerk", &["--role", "read-write", "--table", "accounts"]);

    let client = connect(&up.client_directory());
    library::all_actions_take_effect_together_or_a_refusal_has_a_reason_for_each(&client);
    library::bad_input_is_refused_before_anything_is_written(&client, &connect(&clerk));
    library::an_id_counts_once_for_the_clients_of_one_name(
        &client,
        &connect(&up.client_directory()),
        &connect(&clerk),
    );
    library::items_are_edited_and_checked(&client);
    library::concurrent_transfers_keep_the_total_that_readers_see(&client);

    files::an_export_has_only_committed_values_and_can_be_restored(&up, &client, up.scratch());

    let files = command::Files { up: &up, directory: PathBuf::from(up.scratch()) };
    command::results_and_reasons_are_shown_in_the_notation_of_their_tables(&files);
    command::bad_input_has_its_exit_code_and_its_reason(&files, &clerk);
    command::a_named_or_repeated_transaction_counts_once(&files, &client);
    up.stop();
}

fn connect(directory: &Path) -> blocking::Client {
    let builder = ClientBuilder::from_directory(directory).expect("it is a client's directory");
    blocking::connect(builder.profile(Profile::new().timeout(LIMIT))).expect("the cluster is up")
}

/// The id of a transaction that was sent just now, and has not arrived.
fn lost_id(number: u32, home: TableId) -> TransactionId {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is right");
    let now = HybridTime::at(WallTime(since.as_millis().try_into().expect("the clock is right")));
    format!("{number:032x}{:016x}{:08x}", now.0, home.0).parse().expect("it has 56 digits")
}
