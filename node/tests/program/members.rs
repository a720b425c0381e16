//! Nodes join a running cluster and leave it: with the commands of an operator, and with `quoit up --nodes`. And most of
//! them are lost for good.

use std::fs;

use quoit_sandbox::{Launcher, fails, http_get, succeeds, until, wanted};

use crate::cluster;

/// Gives three stopped nodes with an authority the files of an earlier release: ids, and a list of members.
pub(crate) fn use_ids(launcher: &Launcher) {
    let entry = |number: u16| {
        let port = launcher.base_port() + number - 1;
        format!("[[cluster.members]]\nid = 'n{number}'\naddress = \"127.0.0.1:{port}\"\n")
    };
    let list = [1, 2, 3].map(entry).concat();
    for node in ["n1", "n2", "n3"] {
        let folder = launcher.directory.join(node);
        for file in ["node.pem", "node.key"] {
            fs::remove_file(folder.join(file)).expect("up made it");
        }
        let mut issue = launcher.command(&["ca", "issue", "--node", node, "--dir"]);
        succeeds(issue.arg(&launcher.directory).arg("--out").arg(folder));
        launcher.edit_config(node, |text| {
            let (before, _) = text.split_once("contacts =").expect("the last setting");
            let before = before.replace("name =", "id =").replace("zone =", "# zone =");
            format!("{before}vnodes = 16\nreplication = 3\n{list}")
        });
    }
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_fourth_node_joins_and_leaves_and_its_id_is_never_used_again() {
    let up = cluster().start();
    up.run(&["tables", "create", "carts"]);
    for cart in 0..50 {
        up.run(&["put", "carts", &format!("cart {cart}"), "apples", "--level", "all"]);
    }
    up.add_node(4);
    let node = up.serve("n4");
    until("the join is staged", || wanted(up.run(&["plan"]), |plan| plan.contains("n4")));
    up.run(&["apply", "--wait"]);
    up.wait_for_states(&["serving", "serving", "serving", "serving"]);
    assert_eq!(up.run(&["keys", "carts"]).lines().count(), 50);

    up.run(&["leave", "n4"]);
    up.run(&["apply", "--wait"]);
    until("n4 has left", || {
        wanted(http_get(up.http_address(3), "/readyz")?, |it| it.body.contains("has left"))
    });
    node.stop();
    assert_eq!(up.run(&["keys", "carts"]).lines().count(), 50);

    let _node = up.serve("n4");
    until("the name gets another id", || wanted(up.run(&["plan"]), |it| it.contains("n5 joins")));
    up.stop();
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_new_node_with_the_sections_of_a_member_replaces_a_lost_one() {
    let up = cluster().start();
    up.run(&["tables", "create", "carts"]);
    up.run(&["put", "carts", "alice", "apples", "--level", "all"]);
    up.kill("n3");
    up.wait_for_states(&["serving", "serving", "down"]);
    up.add_node(4);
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
fn members_with_ids_and_a_list_refill_a_lost_disk_and_take_a_node_with_a_name() {
    let launcher = cluster().with_authority();
    let up = launcher.start();
    up.run(&["tables", "create", "carts"]);
    up.run(&["put", "carts", "alice", "apples", "--level", "all"]);
    up.stop();
    use_ids(&launcher);
    fs::remove_dir_all(launcher.directory.join("n2/data")).expect("the node has stopped");

    let up = launcher.nodes(4).start();
    up.wait_for_states(&["serving"; 4]);
    assert!(fs::read_to_string(up.config("n4")).expect("up made it").contains("name = \"n4\""));
    assert_eq!(up.run(&["get", "carts", "alice", "--level", "all"]).trim(), "apples");
    up.stop();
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
