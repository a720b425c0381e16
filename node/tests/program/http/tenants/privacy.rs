//! A client with a certificate learns nothing about the tables in which it has no role.

use std::path::Path;
use std::process::Command;

use quoit_client::{Client, ClientBuilder, Context, ReadError, TableError, with_sources};
use quoit_sandbox::{Signal, Up, fails, succeeds, until_async};

use super::run;
use crate::cluster;

pub(super) fn command_of(up: &Up, directory: &Path, line: &str) -> Command {
    let mut command = up.quoit();
    command.arg("--client").arg(directory).args(line.split(' '));
    command
}

pub(super) async fn connect(directory: &Path) -> Client {
    let builder = ClientBuilder::from_directory(directory).expect("it was just issued");
    builder.connect().await.expect("the node is up")
}

fn names(client: &Client) -> Vec<String> {
    client.record().tables.iter().map(|table| table.name.clone()).collect()
}

#[tokio::test]
async fn no_command_and_no_record_shows_a_tenant_the_tables_of_another() {
    let up = cluster().nodes(1).start();
    for line in [
        "tables create books-merger --key patient:S --max-bytes 30G",
        "index create books-merger by-diagnosis --partition diagnosis:S",
        "buckets create books-covers",
        "volume create books-disk --size 1G",
        "access quota books-* --max-rate 7777",
        "tables create games-scores",
    ] {
        run(&up, line);
    }
    let games = up.issue_client("games", &["--role", "admin", "--table", "games-*"]);
    for line in [
        "tables",
        "tables --json",
        "buckets",
        "index list",
        "volume list",
        "get games-none k",
        "tables create games-more",
        "ring",
        "status",
        "jobs",
        "snapshot list",
        "access list",
    ] {
        let output = command_of(&up, &games, line).output().expect("it starts");
        let shown = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        for secret in ["books", "patient", "diagnosis", "7777", "7,777"] {
            assert!(!shown.contains(secret), "{line}: {shown}");
        }
    }
    assert!(succeeds(&mut command_of(&up, &games, "tables")).contains("games-scores"));
    fails(&mut command_of(&up, &games, "get games-none k"), 2, "it has games-scores");
    // The answer does not depend on whether the table exists.
    for name in ["books-merger", "books-none"] {
        let refusal = format!("games may not read table {name}: its role there is none");
        fails(&mut command_of(&up, &games, &format!("get {name} k")), 5, &refusal);
    }

    let client = connect(&games).await;
    assert_eq!(names(&client), ["games-scores", "games-more"]);
    let monitor = up.issue_client("grafana", &["--role", "monitor"]);
    assert_eq!(names(&connect(&monitor).await).len(), 5);
}

#[tokio::test]
async fn a_running_client_finds_the_tables_of_its_new_role_and_loses_those_of_its_former_one() {
    let up = cluster().nodes(1).start();
    for name in ["first", "second", "third"] {
        run(&up, &format!("tables create {name}"));
    }
    let client =
        connect(&up.issue_client("shop", &["--role", "read-write", "--table", "first"])).await;
    let first = client.table("first").await.expect("it has the role");
    let refusal = client.table("second").await.map(drop);
    assert!(matches!(refusal, Err(TableError::Record(ReadError::Forbidden { .. }))), "{refusal:?}");

    // A reload gives the record no new version.
    up.edit_config("n1", |text| {
        format!("{text}\n[[access.clients]]\nname = \"shop\"\nrole = \"read-write\"\ntables = [\"first\", \"second\"]\n")
    });
    up.signal("n1", Signal::HUP);
    until_async("the client has the table", async || names(&client) == ["first", "second"]).await;

    run(&up, "access grant shop --role read-write --table third");
    let refusal = first.put("k", "v", &Context::none()).await.expect_err("the role is gone");
    assert!(with_sources(&refusal).contains("its role there is none"), "{refusal:?}");
    let third = client.table("third").await.expect("it has the role");
    third.put("k", "v", &Context::none()).await.expect("it may write");
    assert_eq!(names(&client), ["third"]);
}
