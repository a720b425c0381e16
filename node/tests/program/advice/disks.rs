//! Advice on disks that are away, full or damaged.

use std::fs;
use std::process::{Command, Stdio};

use quoit_sandbox::{Process, Up, not_tested, succeeds};

use super::{advised, run, wait_for_problem, wait_until_well};
use crate::backup::held;
use crate::damage::{spoil, value_of, write_large};
use crate::directories::add_directories;
use crate::{PROGRAM, cluster};

/// A cluster with 40 keys in the table `notes`, whose node `n1` has a shard in each of the directories `data` and `b`.
fn with_two_disks(replicas: u8) -> Up {
    let launcher = cluster().vnodes(16);
    launcher.start().stop();
    add_directories(&launcher, &["n1"], r#""b""#);
    let up = launcher.start();
    run(&up, "shards 2 --yes");
    wait_until_well(&up);
    run(&up, &format!("tables create notes --n {replicas} --w all"));
    (0..40).for_each(|key| _ = run(&up, &format!("put notes {key} text")));
    up
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_disk_that_is_mounted_or_listed_again_has_lost_nothing() {
    let up = with_two_disks(1);
    let (disk, away) = (up.directory.join("n1/b"), up.path("away"));
    let start_until = |problem: &str| {
        let node = up.serve("n1");
        wait_for_problem(&up, problem);
        node.stop();
    };
    up.kill("n1");
    for (file, advice) in
        [(None, "mount its disk and restart"), (Some("film"), "mount the right disk")]
    {
        fs::rename(&disk, &away).expect("ours");
        fs::create_dir(&disk).expect("ours");
        file.inspect(|it| fs::write(disk.join(it), "").expect("ours"));
        start_until(advice);
        fs::remove_dir_all(&disk).expect("ours");
        fs::rename(&away, &disk).expect("ours");
        start_until("no problems");
    }
    up.edit_config("n1", |text| text.replace(r#"["data", "b"]"#, r#"["data"]"#));
    start_until("list it again");
    up.edit_config("n1", |text| text.replace(r#"["data"]"#, r#"["data", "b"]"#));
    let _node = up.serve("n1");
    wait_until_well(&up);
    assert_eq!(held(&up.client(), "notes").len(), 40);
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_disk_that_is_given_up_is_refilled() {
    for is_listed in [true, false] {
        let up = with_two_disks(3);
        let disk = up.directory.join("n1/b");
        up.kill("n1");
        fs::remove_dir_all(&disk).expect("ours");
        if is_listed {
            fs::create_dir(&disk).expect("ours");
            fs::write(disk.join("film"), "").expect("ours");
        } else {
            up.edit_config("n1", |text| text.replace(r#"["data", "b"]"#, r#"["data"]"#));
        }
        let _node = up.serve("n1");
        let replace = advised(&up, "disks replace");
        if is_listed {
            wait_for_problem(&up, "or empty the directory and run");
            fs::remove_file(disk.join("film")).expect("ours");
        }
        run(&up, &format!("{replace} --yes"));
        wait_until_well(&up);
        (0..40).for_each(|key| assert_eq!(run(&up, &format!("get notes {key} --r all")), "text"));
    }
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_small_disk_is_enlarged_while_its_node_runs() {
    let private = || {
        let mut unshare = Command::new("unshare");
        unshare.args(["--mount", "--propagation", "private"]);
        unshare
    };
    if !private().arg("true").output().is_ok_and(|it| it.status.success()) {
        return not_tested("a small disk", "the right to create namespaces");
    }
    let up = cluster().vnodes(16).start();
    let data = up.directory.join("n3/data");
    up.kill("n3");
    let script = r#"mount -t tmpfs -o size=600M tmpfs "$0" && exec "$@""#;
    let node = Process::spawn(
        (private().args(["sh", "-c", script]).arg(&data).arg(PROGRAM))
            .args(["serve", "--stop-on-stdin-close", "--config"])
            .arg(up.config("n3"))
            .stderr(Stdio::null()),
    );
    wait_for_problem(&up, "enlarge the disk, or add nodes");
    let enlarge = ["--mount", "mount", "-o", "remount,size=4G"];
    succeeds(
        Command::new("nsenter").arg(format!("--target={}", node.id())).args(enlarge).arg(&data),
    );
    wait_until_well(&up);
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_value_that_all_replicas_have_lost_is_given_up_and_a_restart_ends_the_report() {
    let up = cluster().vnodes(16).start();
    let nodes = ["n1", "n2", "n3"];
    run(&up, "tables create t --policy siblings --w all");
    write_large(&up, "t");
    nodes.iter().for_each(|node| spoil(&up, node, value_of(b'a')));
    assert!(!up.command(&["get", "t", "a"]).output().expect("it runs").status.success());
    run(&up, "put t a later --blind");

    run(&up, &format!("{} --yes", advised(&up, "repair accept-loss")));
    up.wait_for_states(&["serving"; 3]);
    assert_eq!(
        (run(&up, "get t a --r all"), run(&up, "get t b").len()),
        ("later".to_owned(), 600_000)
    );
    wait_for_problem(&up, "a restart ends this report");
    run(&up, &advised(&up, "scrub status"));
    let _nodes = nodes.map(|node| {
        up.kill(node);
        up.serve(node)
    });
    wait_until_well(&up);
}
