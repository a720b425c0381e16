//! Advice on hosts that are set up wrongly, or that do not answer.

use std::process::Command;

use quoit_sandbox::{Signal, succeeds};

use super::{join, run, serve_until_staged, wait_for_problem, wait_until_well};
use crate::cluster;

#[test]
#[ignore = "slow: .ci/deep stories"]
fn the_copy_of_a_running_node_is_stopped_and_joins_under_a_name_of_its_own() {
    let up = cluster().vnodes(16).start();
    run(&up, "tables create carts");
    up.kill("n3");
    succeeds(Command::new("cp").arg("-a").args(["n3", "copy"]).current_dir(&up.directory));
    let _node = up.serve("n3");
    wait_until_well(&up);

    up.edit_config("copy", |text| {
        let addresses = |index| {
            let peers = format!("127.0.0.1:{}", usize::from(up.base_port()) + index);
            [peers, up.http_address(index).to_string(), up.s3_address(index).to_string()]
        };
        let pairs = addresses(2).into_iter().zip(addresses(4));
        pairs.fold(text.to_owned(), |text, (old, new)| text.replacen(&old, &new, 1))
    });
    let copy = up.serve("copy");
    wait_for_problem(&up, "a new node needs a name of its own");
    run(&up, "put carts ann pears --w all");
    copy.kill();
    wait_until_well(&up);

    let _new = join(&up, 4);
    run(&up, "apply --wait --yes");
    wait_until_well(&up);
    assert_eq!(run(&up, "get carts ann --r all"), "pears");
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_new_member_gets_the_sections_of_the_others() {
    let up = cluster().vnodes(16).start();
    up.add_node(4);
    let node = serve_until_staged(&up, 4);
    run(&up, "apply --wait --yes");
    wait_for_problem(&up, "copy the section [http] and its files from n1");
    wait_for_problem(&up, "copy the section [s3] and its files from n1");

    let model = std::fs::read_to_string(up.config("n1")).expect("ours");
    let sections = model.split("\n[").filter(|it| it.starts_with("http]") || it.starts_with("s3]"));
    let copied = String::from_iter(sections.map(|it| format!("\n[{it}")))
        .replace(&up.http_address(0).to_string(), &up.http_address(3).to_string())
        .replace(&up.s3_address(0).to_string(), &up.s3_address(3).to_string());
    up.edit_config("n4", |text| format!("{text}{copied}"));
    node.stop();
    let _node = up.serve("n4");
    wait_until_well(&up);
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_host_that_stands_still_is_named_until_it_runs_again() {
    let up = cluster().vnodes(16).start();
    up.signal("n2", Signal::STOP);
    wait_for_problem(&up, "if it runs, check that UDP reaches its address");
    up.signal("n2", Signal::CONT);
    wait_until_well(&up);
}
