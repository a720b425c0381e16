//! The one rule for commands that destroy data, and deletion protection.

use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};

use quoit_client::TableChangeError;
use quoit_sandbox::{Up, describe, has_programs, succeeds};

use super::{on_terminal, words};
use crate::{cluster, shared_cluster};

#[test]
fn without_a_terminal_each_loss_needs_yes_and_names_its_cluster() {
    let up = cluster().nodes(1).start();
    let file = up.path("note.txt");
    fs::write(&file, "text").expect("a temporary file");
    for line in [
        "tables create orders --policy register --feed on --retention 2d --recovery 7d",
        "index create orders by-user --partition /user",
        "tables create items --key id:S",
        "buckets create photos",
        &format!("cp {} quoit://photos/old/note.txt", file.display()),
        "volume create disk --size 1M",
        "volume snapshot disk monday",
        "snapshot create nightly",
    ] {
        up.run(&words(line));
    }
    let id = up.client().inner().record().cluster;
    let cluster = format!("in the cluster {id} (127.0.0.1:{}): ", up.base_port());
    for (line, loss) in [
        (
            "tables alter orders --recovery 1d",
            "the history of the table orders that is older than 1d",
        ),
        ("tables alter orders --feed on --retention 1h", "new events of the table orders"),
        ("delete orders ann --all-items", "all items of the key \"ann\" in the table orders"),
        ("index drop orders by-user", "the index by-user of the table orders"),
        ("tables alter orders --recovery off", "the history of the table orders will be lost"),
        ("tables alter orders --feed discard", "all events of the table orders"),
        (
            "tables alter items --ttl-attribute until",
            "the items of the table items whose attribute",
        ),
        ("rm --recursive quoit://photos/old", "all objects in quoit://photos/old/"),
        ("volume delete disk@monday", "disk@monday will be lost"),
        ("snapshot delete nightly", "the snapshot nightly"),
        ("repair accept-loss --node n1 --all", "n1 "),
        ("tables drop photos", "all objects of the bucket photos"),
        ("tables drop disk", "all volumes, snapshots and clones in the table disk"),
        ("tables drop orders", "all data of the table orders"),
    ] {
        up.fails(&words(line), 2, &format!("nothing was changed {cluster}{loss}"));
        // The loss is still ahead, so the refused command has destroyed nothing.
        up.fails(&words(&format!("{line} --yes")), 0, &format!("{cluster}{loss}"));
    }
}

#[test]
fn a_change_that_loses_nothing_needs_no_yes() {
    let up = shared_cluster();
    for line in [
        "tables create lossless --key id:S --ttl-attribute until",
        "tables alter lossless --recovery off",
        "tables alter lossless --ttl-attribute until",
        "tables alter lossless --no-ttl-attribute",
        "tables create lengthened --feed on --retention 1d --recovery 1d",
        "tables alter lengthened --recovery 2d",
        "tables alter lengthened --feed on --retention 2d",
        "buckets create lossless-bucket",
        "rm --recursive quoit://lossless-bucket/nothing",
    ] {
        up.run(&words(line));
    }
}

#[test]
fn on_a_terminal_only_the_right_word_confirms() {
    if !has_programs("a question on a terminal", &["script"]) {
        return;
    }
    let up = shared_cluster();
    up.run(&words("tables create asked"));
    for (answer, code) in [("yes\n", 2), ("\n", 2), ("asked\n", 0)] {
        assert!(has_table(&up, "asked"));
        let (ended, shown) = answered(&mut on_terminal(&up, "tables drop asked"), answer);
        assert_eq!(ended, Some(code), "{shown}");
        assert!(shown.contains("in the cluster ") && shown.contains("type `asked`"), "{shown}");
    }
    assert!(!has_table(&up, "asked"));
}

#[test]
fn the_nodes_refuse_to_drop_a_protected_table() {
    let up = cluster().nodes(1).start();
    up.run(&words("tables create orders --key id:S"));
    let altered = up.json(&words("tables alter orders --deletion-protection on"));
    assert_eq!(altered["deletion_protection"], true);
    assert!(up.run(&["tables"]).contains("with deletion protection: orders"));
    up.fails(&words("tables drop orders --yes"), 2, "--deletion-protection off");

    // The library has no check of its own.
    let client = up.client();
    let record = client.inner().record();
    let table = record.table("orders").expect("it was not dropped");
    for dropped in [
        client.wait(client.inner().drop_table("orders")),
        client.wait(client.inner().drop_exactly(table)),
    ] {
        let error = dropped.expect_err("the table is protected");
        assert!(matches!(error, TableChangeError::Refused { .. }), "{error}");
        assert!(error.to_string().contains("has deletion protection"), "{error}");
    }

    // Another change of the schema keeps the protection.
    up.run(&words("tables alter orders --ttl-attribute until --yes"));
    up.fails(&words("tables drop orders --yes"), 2, "has deletion protection");
    up.run(&words("tables alter orders --deletion-protection off"));
    up.run(&words("tables drop orders --yes"));
    assert!(!has_table(&up, "orders"));

    up.run(&words("tables create plain"));
    up.fails(&words("tables alter plain --deletion-protection on"), 2, "has no schema");
}

#[test]
fn commands_and_the_dynamodb_api_share_the_protection() {
    if !has_programs("deletion protection by the DynamoDB API", &["curl"]) {
        return;
    }
    let up = cluster().nodes(1).start();
    let call = |operation: &str, more: &str| {
        let mut curl = Command::new("curl");
        curl.args(words("-sS --noproxy * --aws-sigv4 aws:amz:local:dynamodb --user any:any"));
        curl.args(["-H", &format!("X-Amz-Target: DynamoDB_20120810.{operation}")]);
        curl.args(["-H", "Content-Type: application/x-amz-json-1.0"]);
        curl.args(["-d", &format!(r#"{{"TableName": "guarded"{more}}}"#)]);
        succeeds(curl.arg(format!("http://{}", up.http_address(0))))
    };
    up.run(&words("tables create guarded --key id:S"));
    call(
        "UpdateTable",
        r#", "DeletionProtectionEnabled": true, "TableClass": "STANDARD_INFREQUENT_ACCESS""#,
    );
    up.fails(&words("tables drop guarded --yes"), 2, "has deletion protection");

    up.run(&words("tables alter guarded --deletion-protection off"));
    let described = call("DescribeTable", "");
    assert!(described.contains(r#""DeletionProtectionEnabled":false"#), "{described}");
    assert!(described.contains("STANDARD_INFREQUENT_ACCESS"), "{described}");

    up.run(&words("tables alter guarded --deletion-protection on"));
    assert!(call("DeleteTable", "").contains("protected against deletion"));
}

fn has_table(up: &Up, name: &str) -> bool {
    let listed = up.json(&["tables"]);
    listed["tables"].as_array().expect("a list").iter().any(|table| table["table"] == name)
}

/// The exit code of a command that reads this input, and what it has shown.
fn answered(command: &mut Command, input: &str) -> (Option<i32>, String) {
    let mut child =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
    let mut keyboard = child.stdin.take().expect("piped");
    keyboard.write_all(input.as_bytes()).expect("the pipe is open");
    let output = child.wait_with_output().expect("ours");
    (output.status.code(), describe(&output))
}
