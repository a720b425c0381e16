//! Nodes join a running cluster and leave it: with the commands of an operator, and with `quoit up --nodes`. And most of
//! them are lost for good.

use std::fs;

use quoit_sandbox::{Up, fails, http_get, succeeds, until, wanted};

use crate::cluster;

/// Creates the directory of n4. Its list of contacts begins with its own address.
fn invite(up: &Up) {
    let [own, other] = [3, 0].map(|index| format!("127.0.0.1:{}", up.base_port() + index));
    let mut invite = up.quoit();
    invite.args(["ca", "invite", "--address", &own, "--zone", "local/r4"]);
    invite.args(["--contact", &own, "--contact", &other, "--dir"]).arg(&up.directory);
    assert_eq!(succeeds(invite.arg("--out").arg(up.directory.join("n4"))), "invited n4\n");
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_fourth_node_joins_and_leaves_and_its_id_is_never_used_again() {
    let up = cluster().start();
    up.run(&["tables", "create", "carts"]);
    for cart in 0..50 {
        up.run(&["put", "carts", &format!("cart {cart}"), "apples", "--level", "all"]);
    }
    invite(&up);
    let mut node = up.env("QUOIT_HTTP_DATA", "true").serve("n4");
    until("the join is staged", || wanted(up.run(&["plan"]), |plan| plan.contains("n4")));
    // The node does not serve yet, but its HTTP server reaches the cluster through its contacts.
    let tables = until("n4 lists the tables", || {
        wanted(http_get(up.http_address(3), "/v1/tables")?, |it| it.status == 200)
    });
    assert!(tables.body.contains("carts"));
    up.run(&["apply", "--wait"]);
    up.wait_for_states(&["serving", "serving", "serving", "serving"]);
    assert_eq!(up.run(&["keys", "carts"]).lines().count(), 50);

    up.run(&["leave", "n4"]);
    up.run(&["apply", "--wait"]);
    assert_eq!(node.exit_code(), Some(0));
    assert_eq!(up.run(&["keys", "carts"]).lines().count(), 50);

    // The cluster refuses the id, also if the node's data is gone.
    fs::remove_dir_all(up.directory.join("n4/data")).expect("the node has stopped");
    assert_eq!(up.serve("n4").exit_code(), Some(2));
    up.stop();
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn an_invited_node_with_the_sections_of_a_member_replaces_a_lost_one() {
    let up = cluster().start();
    up.run(&["tables", "create", "carts"]);
    up.run(&["put", "carts", "alice", "apples", "--level", "all"]);
    up.kill("n3");
    up.wait_for_states(&["serving", "serving", "down"]);
    invite(&up);
    up.edit_config("n4", |text| {
        format!("{text}\n[http]\ndata = true\n[s3]\nlisten = \"{}\"\n", up.s3_address(3))
    });
    let _node = up.serve("n4");
    until("the join is staged", || wanted(up.run(&["plan"]), |plan| plan.contains("n4")));
    up.run(&["replace", "n3", "n4"]);
    up.run(&["plan"]);
    up.run(&["apply", "--wait"]);
    until("all is well", || wanted(up.run(&["status"]), |it| it.contains("no problems")));
    until("n4 serves", || {
        wanted(http_get(up.http_address(3), "/v1/tables/carts/keys/alice?r=3")?, |it| {
            it.body == "apples"
        })
    });
}

#[test]
fn up_changes_the_number_of_nodes() {
    let launcher = cluster();
    let directory = &launcher.directory;
    let up = launcher.start();
    up.run(&["tables", "create", "carts"]);
    up.run(&["put", "carts", "alice", "apples", "--level", "all"]);
    up.stop();

    let up = launcher.nodes(4).start();
    up.wait_for_states(&["serving", "serving", "serving", "serving"]);
    assert_eq!(up.run(&["get", "carts", "alice"]).trim(), "apples");
    up.stop();

    let up = launcher.nodes(3).start();
    let is_shown = |row: &str| up.greeting.iter().any(|line| line.starts_with(row));
    assert!(is_shown("n3  ") && !is_shown("n4  "), "n4 has left: {:?}", up.greeting);
    up.wait_for_states(&["serving", "serving", "serving"]);
    assert_eq!(up.run(&["get", "carts", "alice"]).trim(), "apples");
    up.stop();

    // The table needs three replicas.
    let mut shrink = launcher.quoit();
    shrink.args(["up", "--nodes", "2", "--dir"]).arg(directory);
    fails(&mut shrink, 2, "2 members would stay, but the tables need 3");
}

#[test]
fn a_cluster_continues_after_most_of_its_nodes_are_lost_for_good() {
    let up = cluster().start();
    up.run(&["tables", "create", "carts"]);
    up.run(&["put", "carts", "alice", "apples", "--level", "all"]);
    let recover = ["recover", "--lost", "n2,n3"];
    up.fails(&recover, 2, "n2 answers, so it is not lost");
    up.kill("n2");
    up.kill("n3");
    up.wait_for_states(&["serving", "down", "down"]);
    up.fails(&recover, 2, "to confirm, add --yes");
    up.run(&[&recover[..], &["--yes"]].concat());
    // The only node that is left decides about tables and members.
    up.run(&["tables", "create", "lists", "--n", "1"]);
    assert_eq!(up.run(&["get", "carts", "alice", "--level", "one"]).trim(), "apples");
    up.fails(&["plan"], 2, "the tables need 3");
    up.stop();
}
