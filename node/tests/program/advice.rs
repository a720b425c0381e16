//! Follows the advice of `quoit status` word for word, until no problem is left. Faults that a test cannot give to a real host are in
//! `simulations/cluster/tests/cluster/advice.rs`.

mod disks;
mod hosts;
mod placement;
mod settings;

use std::fs;
use std::process::Stdio;

use quoit_sandbox::{Process, Up, http_get, until, wanted};

use crate::backup::held;
use crate::cluster;
use crate::volumes::server::{FLUSH, READ, Server};

const EIO: u8 = 5;

fn run(up: &Up, line: &str) -> String {
    up.run(&Vec::from_iter(line.split_whitespace()))
}

/// The text of `quoit status`, in one line.
fn problems(up: &Up) -> String {
    let output = up.command(&["status"]).output().expect("it runs");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    Vec::from_iter(text.split_whitespace()).join(" ")
}

/// The advised commands that begin with these words, without the program and the option for its cluster.
fn commands_in(problems: &str, beginning: &str) -> Vec<String> {
    let commands = problems.split('`').skip(1).step_by(2).map(|command| {
        let words = Vec::from_iter(command.split(' ').skip(1));
        words[if words.first() == Some(&"--client") { 2 } else { 0 }..].join(" ")
    });
    commands.filter(|it| it.starts_with(beginning)).collect()
}

/// Waits until the status advises such a command.
fn advised(up: &Up, beginning: &str) -> String {
    let find = || wanted(problems(up), |it| !commands_in(it, beginning).is_empty());
    commands_in(&until(&format!("`{beginning}` is advised"), find), beginning).remove(0)
}

fn wait_for_problem(up: &Up, text: &str) -> String {
    until(text, || wanted(problems(up), |it| it.contains(text)))
}

/// Accepts each loss that the status asks for, until it has no problem. Returns what the commands have announced.
fn accept_until_well(up: &Up) -> String {
    let mut announced = String::new();
    until("no problem is left", || {
        let problems = problems(up);
        for command in commands_in(&problems, "repair accept-loss") {
            let words = Vec::from_iter(command.split(' ').chain(["--yes"]));
            announced +=
                &String::from_utf8_lossy(&up.command(&words).output().expect("it runs").stderr);
        }
        wanted(problems, |it| it.contains("no problems"))
    });
    announced
}

fn wait_until_well(up: &Up) {
    until("no problem is left", || wanted(problems(up), |it| it.contains("no problems")));
}

fn join(up: &Up, number: u16) -> Process {
    up.add_node(number);
    start_joining(up, number)
}

/// Starts a new node with the services of the others, and waits until its join is staged.
fn start_joining(up: &Up, number: u16) -> Process {
    let (name, index) = (format!("n{number}"), usize::from(number) - 1);
    up.edit_config(&name, |text| {
        format!("{text}\n[http]\ndata = true\n[s3]\nlisten = \"{}\"\n", up.s3_address(index))
    });
    serve_until_staged(up, number)
}

fn serve_until_staged(up: &Up, number: u16) -> Process {
    let (node, index) = (up.serve(&format!("n{number}")), usize::from(number) - 1);
    until("the join is staged", || {
        wanted(http_get(up.http_address(index), "/readyz")?, |it| it.body.contains("waits to join"))
    });
    node
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_lower_level_is_advised_while_it_works_and_the_nodes_start_as_advised() {
    let up = cluster().vnodes(16).start();
    run(&up, "tables create carts");
    run(&up, "put carts ann pears --w all");
    for node in ["n2", "n3"] {
        up.kill(node);
    }
    wait_for_problem(&up, "--r one, --w one");
    run(&up, "put carts ben plums --w one");
    assert_eq!(run(&up, "get carts ann --r one"), "pears");

    up.kill("n1");
    let _alone = up.serve("n1");
    assert!(!wait_for_problem(&up, "n1 is starting").contains("--r one"));
    let start = |node: &str| {
        let command =
            advised(&up, "serve --config").replace("FILE", &up.config(node).to_string_lossy());
        Process::spawn(up.quoit().args(command.split(' ')).stderr(Stdio::null()))
    };
    let _others = ["n2", "n3"].map(start);
    wait_until_well(&up);
    assert_eq!(run(&up, "get carts ben --r all"), "plums");
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn an_empty_disk_costs_only_the_table_without_other_replicas() {
    let up = cluster().vnodes(16).start();
    run(&up, "tables create notes --n 1");
    run(&up, "tables create orders --feed on --recovery 1h");
    for key in 0..40 {
        run(&up, &format!("put notes {key} text"));
        run(&up, &format!("put orders {key} paid"));
    }
    let tracking =
        || up.client().table("orders").expect("created").inner().definition().tracking.clone();
    let before = tracking();
    up.kill("n3");
    fs::remove_dir_all(up.directory.join("n3/data")).expect("ours");
    fs::create_dir(up.directory.join("n3/data")).expect("ours");
    let _node = up.serve("n3");
    advised(&up, "repair accept-loss");
    let announced = accept_until_well(&up);
    assert!(
        announced.contains("writes to notes may be lost") && !announced.contains("orders"),
        "{announced}"
    );
    assert!((1..40).contains(&held(&up.client(), "notes").len()));
    assert_eq!((held(&up.client(), "orders").len(), tracking()), (40, before));
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn after_a_lost_majority_the_history_is_readable_and_a_volume_answers_with_errors() {
    let up = cluster().vnodes(16).start();
    run(&up, "tables create orders --feed on --recovery 1h");
    run(&up, "volume create disk --size 8M");
    let server = Server::start(&up, "disk", &["disk"]);
    let mut nbd = server.connect();
    assert_eq!((nbd.write(0, &[7; 8_192]), nbd.ask(FLUSH, 0, 0)), (0, 0));
    // Returns a time after these writes and before the next ones, and the table at that time.
    let write_all = |value: &'static str| {
        let orders = up.client().table("orders").expect("it was created");
        let write = |key: u8| {
            orders.replace(key.to_string(), value).expect("a majority is up").dot.time.wall().0
        };
        let at = quoit_client::WallTime((0..40).map(write).max().expect("there are keys") + 250);
        until("the time has passed", || crate::point_in_time::now() > at);
        (at.utc_text(), held(&up.client(), "orders"))
    };
    let mut moments = Vec::from(["new", "paid", "sent"].map(write_all));
    run(&up, "repair run --wait");
    for node in ["n2", "n3"] {
        up.kill(node);
    }

    assert!(run(&up, &advised(&up, "recover")).contains("--lost"));
    run(&up, "recover --lost n2,n3 --yes");
    let _nodes = [4, 5].map(|number| join(&up, number));
    run(&up, "apply --yes");
    advised(&up, "repair accept-loss");
    let announced = accept_until_well(&up);
    assert!(announced.contains("volumes in disk"), "{announced}");
    run(&up, "apply --wait --yes");

    moments.extend(["returned", "closed"].map(write_all));
    for (number, (at, values)) in moments.iter().enumerate() {
        run(&up, &format!("restore --table orders --at {at} --into past-{number}"));
        assert_eq!(&held(&up.client(), &format!("past-{number}")), values, "{number}");
    }
    let feeds = || {
        up.client()
            .table("orders")
            .expect("created")
            .inner()
            .definition()
            .tracking
            .clone()
            .expect("on")
            .feeds
            .clone()
    };
    until("a new feed runs", || {
        wanted(feeds(), |it| {
            it.len() > 1 && it[it.len() - 1].phase == quoit_ring::tracking::Phase::Active
        })
    });

    until("the old server has ended", || nbd.ask(FLUSH, 0, 0) == EIO);
    server.stop();
    let server = Server::start(&up, "disk", &["disk", "--take-over", "--yes"]);
    let mut nbd = server.connect();
    assert_eq!(
        (nbd.ask(READ, 0, 512), nbd.write(0, &[8; 512]), nbd.ask(READ, 512, 512)),
        (EIO, 0, EIO)
    );
    assert_eq!((nbd.read(0, 512), server.stop()), (vec![8; 512], Some(0)));
    let server = Server::start(&up, "disk", &["disk", "--salvage"]);
    assert_eq!(server.connect().read(0, 1_024), [[8; 512], [7; 512]].concat());
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_plan_that_waits_for_a_member_ends_without_it() {
    let up = cluster().nodes(4).vnodes(16).start();
    run(&up, "tables create carts --policy register");
    run(&up, "put carts ann pears");
    let _node = join(&up, 5);
    up.kill("n4");
    run(&up, "apply --yes");
    run(&up, &advised(&up, "remove n4"));
    run(&up, &format!("{} --yes", advised(&up, "apply")));
    wait_until_well(&up);
    assert_eq!(run(&up, "get carts ann"), "pears");
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_removed_member_that_runs_again_is_kept() {
    let up = cluster().vnodes(16).start();
    run(&up, "tables create notes --n 1");
    (0..40).for_each(|key| _ = run(&up, &format!("put notes {key} text")));
    let _new = join(&up, 4);
    up.kill("n3");
    wait_for_problem(&up, "n3 is down");
    run(&up, "remove n3");
    run(&up, &format!("{} --yes", advised(&up, "apply")));
    advised(&up, "repair accept-loss");
    let _returned = up.serve("n3");
    run(&up, &advised(&up, "cancel"));
    wait_until_well(&up);
    assert_eq!(held(&up.client(), "notes").len(), 40);
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_lost_datacenter_is_removed_and_takes_no_feed_or_history_with_it() {
    let up = cluster().nodes(6).datacenters(2).vnodes(16).start();
    run(&up, "tables create orders --feed on --recovery 1h");
    run(&up, "put orders ann paid");
    run(&up, "tables create carts");
    let client = up.client();
    let tracking =
        || up.client().table("orders").expect("created").inner().definition().tracking.clone();
    let (before, voters) = (tracking(), client.inner().record().voters.clone());
    let has_most = 2 * voters.iter().filter(|it| it.0 <= 3).count() > voters.len();
    for node in if has_most { ["n4", "n5", "n6"] } else { ["n1", "n2", "n3"] } {
        up.kill(node);
    }
    wait_for_problem(&up, "--r local-quorum, --w local-quorum");
    let near = if has_most { "dc1" } else { "dc2" };
    run(&up, &format!("put carts ann pears --w local-quorum --datacenter {near}"));
    run(&up, &advised(&up, "remove"));
    run(&up, &format!("{} --yes", advised(&up, "apply")));
    wait_until_well(&up);
    assert_eq!((run(&up, "get orders ann"), tracking()), ("paid".to_owned(), before));
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_full_table_and_a_full_prefix_get_room() {
    let up = cluster().nodes(1).vnodes(16).start();
    run(&up, "tables create small --max-bytes 1K");
    run(&up, &format!("put small ann {}", "pears".repeat(1_000)));
    run(&up, &advised(&up, "tables alter small").replace("SIZE", "1G"));
    wait_until_well(&up);
    run(&up, "put small ben plums");

    run(&up, "access quota sm* --max-bytes 1K");
    run(&up, &advised(&up, "access quota").replace("SIZE", "1G").replace('\'', ""));
    wait_until_well(&up);
    run(&up, "put small cy figs");
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn events_without_a_majority_are_published_when_the_nodes_run_again() {
    let up = cluster().vnodes(16).start();
    run(&up, "tables create orders --feed on");
    for node in ["n2", "n3"] {
        up.kill(node);
    }
    run(&up, "put orders ann paid --w one");
    wait_for_problem(&up, "the events are stored with their keys, and are published then");
    let _nodes = ["n2", "n3"].map(|node| up.serve(node));
    wait_until_well(&up);
}
