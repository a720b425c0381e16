//! Advice on the number of replicas, and on their places.

use std::fs;

use quoit_sandbox::{Up, until, wanted};

use super::{
    advised, commands_in, join, problems, run, start_joining, wait_for_problem, wait_until_well,
};
use crate::cluster;

fn replicas(up: &Up) -> Vec<u64> {
    let tables = up.json(&["tables"])["tables"].as_array().expect("a list").clone();
    tables.iter().map(|table| table["n"].as_u64().expect("a number")).collect()
}

fn put_into_first_rack(up: &Up, node: &str) {
    let zone = up.client().inner().record().members[0].zone.clone();
    run(up, &format!("alter {node} --zone {}/{}", zone.datacenter, zone.rack));
}

/// Runs `plan` and `apply` as often as the status advises them, until it has no problem.
fn spread_until_well(up: &Up) {
    until("no problem is left", || {
        let problems = problems(up);
        if let Some(plan) = commands_in(&problems, "plan").first() {
            run(up, plan);
            // On the way, a rack may hold more fragments, which `apply` asks to accept.
            run(up, &format!("{} --wait --force", commands_in(&problems, "apply")[0]));
        }
        wanted(problems, |it| it.contains("no problems"))
    });
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_sloppy_table_keeps_its_n_and_a_cancelled_growth_is_made_up_for() {
    let launcher = cluster().vnodes(16);
    let up = launcher.nodes(1).start();
    run(&up, "tables create notes --sloppy");
    // They grow one after the other, which leaves time to cancel.
    let names = Vec::from_iter((0..8).map(|number| format!("carts-{number}")));
    names.iter().for_each(|name| _ = run(&up, &format!("tables create {name}")));
    up.stop();

    let up = launcher.nodes(3).start();
    until("a growth is cancelled", || {
        up.command(&["cancel"]).output().expect("it runs");
        wanted(problems(&up), |it| it.contains("their addition was cancelled"))
    });
    run(&up, &advised(&up, "tables alter notes").replace("--n N", "--n 1"));
    // Until the cancelled change has been turned back, commands say to wait.
    run(&up, "apply --wait --yes");
    let problems = wait_for_problem(&up, "their addition was cancelled");
    let raise = &commands_in(&problems, "tables alter")[0];
    names.iter().for_each(|name| _ = run(&up, &raise.replace("TABLE", name)));
    run(&up, &format!("{} --wait --yes", commands_in(&problems, "apply")[0]));
    wait_until_well(&up);
    assert_eq!(replicas(&up), [1, 3, 3, 3, 3, 3, 3, 3, 3]);
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn replicas_are_spread_over_the_racks() {
    let up = cluster().nodes(4).vnodes(16).start();
    run(&up, "tables create carts");
    put_into_first_rack(&up, "n2");
    up.kill("n4");
    run(&up, "apply --yes");
    run(&up, "cancel");
    let _node = up.serve("n4");
    wait_for_problem(&up, "could be spread better");
    spread_until_well(&up);
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_coded_bucket_gets_its_holders_back_and_a_further_rack() {
    let up = cluster().nodes(6).vnodes(16).start();
    let (file, content) = (up.path("file"), "0123456789".repeat(30_000));
    fs::write(&file, &content).expect("written");
    run(&up, "buckets create archive --code 4+2");
    run(&up, &format!("cp {} quoit://archive/file", file.display()));
    let holders = ["n4", "n5", "n6"];
    holders.iter().for_each(|node| _ = up.kill(node));
    wait_for_problem(&up, "holders of their fragments are down -> start them again");
    let _holders = holders.map(|node| up.serve(node));
    wait_until_well(&up);

    for node in ["n2", "n3"] {
        put_into_first_rack(&up, node);
    }
    run(&up, "apply --wait --force");
    wait_for_problem(&up, "add members in further racks");
    let _node = join(&up, 7);
    spread_until_well(&up);
    fs::remove_file(&file).expect("ours");
    run(&up, &format!("cp quoit://archive/file {}", file.display()));
    assert!(fs::read_to_string(file).expect("copied") == content);
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_level_that_a_lost_datacenter_has_taken_with_it_is_lowered() {
    let up = cluster().nodes(6).datacenters(2).vnodes(16).start();
    let voters = up.client().inner().record().voters.clone();
    let (lost, replicas) = match 2 * voters.iter().filter(|it| it.0 <= 3).count() > voters.len() {
        true => (["n4", "n5", "n6"], "dc1=2,dc2=3"),
        false => (["n1", "n2", "n3"], "dc1=3,dc2=2"),
    };
    run(&up, &format!("tables create carts --n {replicas} --w three"));
    up.add_node(7);
    up.configure_node("n7", "[node]", "datacenter = 'dc3'");
    let successor = start_joining(&up, 7);
    lost.iter().for_each(|node| _ = up.kill(node));
    run(&up, &advised(&up, "remove"));
    successor.kill();
    run(&up, "apply --yes");
    run(&up, &advised(&up, "tables alter carts"));
    until("a write succeeds", || {
        up.command(&["put", "carts", "ann", "pears"]).output().expect("it runs").status.success()
    });
    let _successor = up.serve("n7");
    wait_until_well(&up);
}
