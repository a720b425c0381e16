//! The recipes of the manual for a cluster with one secret, each to its end.

use quoit_sandbox::{Signal, signal};

use super::*;

fn founded() -> Hosts {
    let mut hosts = Hosts { has_issuer: false, ..Hosts::new() };
    let id = hosts.run("ca secret secret").trim().trim_start_matches("cluster ").to_owned();
    hosts
        .variables
        .extend([("QUOIT_CLUSTER_ID", id), ("QUOIT_BACKUP_KEY_FILE", "backup-key".to_owned())]);
    hosts.start(&[0, 1, 2]);
    hosts.json("init --nodes 3 --vnodes 16 --shards 2");
    hosts.run("tables create t");
    until("all replicas take the value", || {
        wanted(hosts.output("put t k value --level all"), |it| it.status.success())
    });
    hosts
}

impl Hosts {
    /// Gives all nodes these secrets, and waits until each has read them.
    fn use_secrets(&self, files: &[&str]) {
        let text = |name: &str| fs::read_to_string(self.path(name)).expect("ours");
        let reloads = |at: &usize| {
            text(&format!("{}/audit.jsonl", NAMES[*at]))
                .matches(r#""reload","outcome":"done""#)
                .count()
        };
        let before = Vec::from_iter(self.running.keys().map(reloads));
        fs::write(self.path("next"), String::from_iter(files.iter().map(|it| text(it))))
            .expect("ours");
        fs::rename(self.path("next"), self.path("secret")).expect("ours");
        for ((at, process), before) in self.running.iter().zip(before) {
            signal(Signal::HUP, process.id());
            until("the node has reloaded", || reloads(at) > before);
        }
    }

    fn issue(&self, out: &str) {
        self.run(&format!("ca issue --for-client shop --role read-write --out {out}"));
        self.run(&format!("get t k --client {out}"));
    }

    fn status_of_token(&self, token: &str) -> u16 {
        let request = crate::http::client::request("GET", "/v1/tables/t/keys/k")
            .header("authorization", format!("Bearer {}", token.trim()));
        self.runtime
            .block_on(crate::http::client::ask(
                ([127, 0, 0, 1], self.port(0) + HTTP_PORT_OFFSET).into(),
                request,
                "",
            ))
            .status
    }

    #[track_caller]
    fn until_status_says(&self, text: &str) {
        until(text, || wanted(describe(&self.output("status")), |it| it.contains(text)));
    }
}

#[test]
fn after_the_secret_is_replaced_nobody_trusts_the_old_one() {
    let hosts = founded();
    let old_token = hosts.json("token create reports --role read-only");
    let [id, old_token] = ["id", "token"].map(|it| old_token[it].as_str().expect("a text"));
    fs::copy(hosts.path("secret"), hosts.path("old")).expect("ours");
    hosts.run("ca secret new");

    hosts.use_secrets(&["old", "new"]);
    hosts.run("get t k --client shop");
    hosts.issue("shop-2");
    hosts.use_secrets(&["new", "old"]);
    hosts.run("get t k --client shop-2");
    hosts.issue("shop-3");
    let new_token = hosts.run("token create reports --role read-only");
    hosts.run(&format!("token delete reports --id {id}"));
    hosts.use_secrets(&["new"]);
    hosts.run("get t k --client shop-3");
    hosts.issue("shop-4");

    assert_eq!([old_token, &new_token].map(|it| hosts.status_of_token(it)), [401, 200]);
    assert_fails(&hosts.output("get t k --client shop-2"), 3, "does not accept this client");
    hosts.until_status_says("no problems");

    let mut thief = Hosts { variables: hosts.variables.clone(), ..Hosts::new() };
    fs::copy(hosts.path("old"), thief.path("secret")).expect("ours");
    thief.start(&[0]);
    let contact = format!("--contact localhost:{}", thief.port(0));
    thief.json(&format!("init --nodes 1 --vnodes 16 {contact}"));
    assert_fails(
        &hosts.output(&format!("tables --client shop-4 {contact}")),
        3,
        "the node's certificate is not accepted",
    );
}

#[test]
fn a_lost_node_is_replaced_by_its_name_and_status_says_what_the_new_one_lacks() {
    let mut hosts = founded();
    assert_eq!(hosts.json("shards")["shards"], 2);
    hosts.wipe(&[2]);
    hosts.variables.remove("QUOIT_BACKUP_KEY_FILE");
    hosts.variables.insert("QUOIT_HTTP_DATA", "false".to_owned());
    hosts.start(&[3]);
    hosts.wait_for(3, "/readyz", "waits to join");
    assert_fails(&hosts.output("replace q-2 q-9"), 2, "no member is called q-9");
    until("q-2 counts as down", || {
        wanted(hosts.output("replace q-2 q-3"), |it| it.status.success())
    });
    hosts.run("plan");
    hosts.run("apply --wait");
    hosts.until_status_says("n4: no data by HTTP");
    hosts.until_status_says("n4: no settings for backups");

    hosts.kill(&[3]);
    hosts.variables.remove("QUOIT_HTTP_DATA");
    hosts.variables.insert("QUOIT_BACKUP_KEY_FILE", "backup-key".to_owned());
    hosts.start(&[3]);
    hosts.until_status_says("no problems");
    hosts.read_all(&hosts.client());
    hosts.run("scrub run --node Q-3");
}
