//! Exit code 0 is true, and stored bytes never control a terminal.

use std::os::unix::fs::symlink;
use std::{fs, io};

use quoit_sandbox::{fails, has_programs, succeeds, until};

use super::{on_terminal, words};
use crate::{cluster, shared_cluster};

#[test]
fn a_revocation_that_has_not_reached_the_cluster_fails() {
    let launcher = cluster().nodes(1);
    let up = launcher.start();
    let shop = up.issue_client("shop", &["--role", "admin"]);
    up.stop();
    let revoke = |option: &str| {
        let mut command = launcher.command(&["ca", "revoke", option, "--dir"]);
        command.arg(&launcher.directory).arg(shop.join("client.pem"));
        command
    };
    let output = revoke("--timeout-ms=100").output().expect("it runs");
    assert_eq!((output.status.code(), &output.stdout[..]), (Some(3), &b""[..]));
    assert!(succeeds(&mut revoke("--file-only")).starts_with("listed "));

    let up = launcher.start();
    assert!(succeeds(&mut revoke("--timeout-ms=30000")).starts_with("revoked "));
    fails(up.quoit().arg("--client").arg(&shop).arg("tables"), 3, "Revoked");
}

#[test]
fn a_change_of_the_time_to_live_fails_if_a_member_has_not_confirmed_it() {
    let up = cluster().start();
    up.run(&words("tables create sessions --ttl 1h"));
    up.kill("n3");
    until("the other members decide", || {
        let output = up.command(&words("tables alter sessions --w all")).output();
        output.expect("it runs").status.success()
    });
    let output = up.command(&words("tables alter sessions --ttl none --json")).output();
    let output = output.expect("it runs");
    assert_eq!(output.status.code(), Some(4), "{output:?}");
    let answer: serde_json::Value = serde_json::from_slice(&output.stdout).expect("one document");
    assert_eq!(answer["unconfirmed"].to_string(), r#"["n3"]"#);
    up.fails(&words("tables alter sessions --ttl 2h --n 2"), 4, "n3 may still give new values");
}

#[test]
fn a_copy_follows_linked_folders_and_fails_if_it_leaves_something_out() {
    let up = shared_cluster();
    up.run(&words("buckets create linked"));
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let (source, elsewhere) = (scratch.path().join("source"), scratch.path().join("elsewhere"));
    for folder in [&source, &elsewhere] {
        fs::create_dir(folder).expect("ours");
        fs::write(folder.join("file"), "text").expect("ours");
    }
    symlink(&elsewhere, source.join("link")).expect("ours");
    let copy = ["cp", "-r", source.to_str().expect("it has a plain name"), "quoit://linked/"];
    assert_eq!(up.json(&copy)["copied"], 2);
    assert_eq!(up.run(&words("cp quoit://linked/link/file -")), "text");

    symlink(&source, elsewhere.join("back")).expect("ours");
    symlink("..", source.join("up")).expect("ours");
    symlink("nowhere", source.join("dangling")).expect("ours");
    fs::write(source.join("new"), "new").expect("ours");
    up.fails(&copy, 2, "3 files not copied");
    assert_eq!(up.run(&words("ls -r quoit://linked/")).lines().count(), 3);

    // The verdict comes after the report, which nobody reads here.
    let (reader, writer) = io::pipe().expect("a pipe");
    drop(reader);
    fails(up.command(&copy).arg("--json").stdout(writer), 2, "3 files not copied");
}

#[test]
fn a_command_of_the_authority_fails_if_its_result_cannot_be_written() {
    let launcher = cluster();
    for line in ["ca secret secret", "ca secret secret --json", "ca init --dir authority"] {
        let full =
            fs::File::options().write(true).open("/dev/full").expect("Linux has this device");
        let mut command = launcher.quoit();
        command.current_dir(launcher.scratch()).args(words(line)).stdout(full);
        fails(&mut command, 4, "the output cannot be written");
    }
}

#[test]
fn keys_and_values_are_text_on_a_terminal() {
    const KEY: &str = "ann\nadmin\x1b[2J";
    const VALUE: &str = "{\"user\":\"u\",\"x\":\"\u{9b}2J\"}";
    let up = shared_cluster();
    up.run(&words("tables create controls --policy register"));
    up.run(&words("index create controls by-user --local --sort /user"));
    up.run(&words("buckets create controls-bucket"));
    up.run(&["put", "controls", KEY, "\x1b]0;title\x07"]);
    up.run(&["put", "controls", "plain", VALUE, "--sort", KEY]);
    up.run(&["put", "controls", "plain", "\x1b[2J"]);
    let file = up.path("controls.txt");
    fs::write(&file, "\x1b[2J").expect("a temporary file");
    up.run(&["cp", file.to_str().expect("it has a plain name"), "quoit://controls-bucket/file"]);

    // Programs get values unchanged, and one line for each key.
    assert_eq!(up.run(&words("get controls plain")), "\x1b[2J");
    assert_eq!(up.run(&words("keys controls --prefix ann")), "ann\\u000aadmin\x1b[2J\n");
    if !has_programs("results on a terminal", &["script"]) {
        return;
    }
    for (line, expected) in [
        ("keys controls", "ann\\u000aadmin\\u001b[2J\r\n"),
        ("get controls plain", "\\u001b[2J\r\n"),
        ("scan controls plain", "\t\\u001b[2J\r\n"),
        ("scan controls plain", "ann\\u000aadmin\\u001b[2J\t"),
        ("export controls", "\\u001b]0;title\\u0007"),
        ("index query controls by-user plain", "plain\tann\\u000aadmin\\u001b[2J\t"),
        ("cp quoit://controls-bucket/file -", "\\u001b[2J"),
    ] {
        let shown = succeeds(&mut on_terminal(&up, &format!("{line} 2>/dev/null")));
        assert!(shown.contains(expected), "{line}: {shown:?}");
        assert!(!shown.contains(['\x1b', '\x07', '\u{9b}']), "{line}: {shown:?}");
    }
}
