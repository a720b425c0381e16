//! Roles, tokens and revocations in the cluster record.

use super::*;

const ADMIN: &str = "data/client";
const KEY: &str = "/v1/tables/carts/keys/one";

impl Cluster {
    fn with_carts(self) -> Self {
        self.until_done("tables create carts --n 1");
        self.does(ADMIN, "put carts one apple");
        self.issue("data", "shop --role read-write", "shop");
        self.issue("data", "thief --role admin", "thief");
        // The first rule needs connections between all members.
        self.until_done("access forget --default");
        self
    }

    #[track_caller]
    pub(super) fn until_done(&self, words: &str) {
        let mut command = self.command_of(ADMIN, words);
        until(&format!("`{words}` succeeds"), || {
            wanted(command.output().expect("the program runs"), |it| it.status.success())
        });
    }

    fn revocation(&self, certificate: &str) -> String {
        format!(
            "ca revoke --dir {} {}",
            self.path("data").display(),
            self.path(certificate).display()
        )
    }

    /// Starts a node, and waits until it listens for HTTP.
    pub(super) fn serve_http(&self, number: usize) -> Process {
        let node = self.env("QUOIT_HTTP_DATA", "true").serve(&format!("n{number}"));
        until("the node listens", || TcpStream::connect(self.http_address(number - 1)));
        node
    }

    /// The status of the first answer that a starting node does not put off.
    fn first_verdict(&self, number: u16, method: &str, token: &str) -> u16 {
        until("the node knows the rules", || {
            wanted(self.http_of(number, method, KEY, token, "").0, |status| *status != 503)
        })
    }

    #[track_caller]
    fn refuses_thief(&self, number: u16) {
        let builder = ClientBuilder::from_directory(self.path("thief")).expect("it is ours");
        let builder =
            builder.contact_points([([127, 0, 0, 1], self.base_port() + number - 1).into()]);
        let error = with_sources(&blocking::connect(builder).expect_err("it is revoked"));
        assert!(error.contains("Revoked"), "n{number}: {error}");
    }
}

#[test]
fn a_change_holds_on_open_connections_in_all_datacenters_when_its_command_ends() {
    change_rules(&Cluster(cluster().datacenters(3).with_authority().start()).with_carts());
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_change_holds_at_the_ports_of_all_shards() {
    let cluster = Cluster(cluster().datacenters(3).with_authority().start()).with_carts();
    cluster.fails("shop", "shards 2 --yes", 5, "admin is needed");
    cluster.does(ADMIN, "shards 2 --yes");
    change_rules(&cluster);
}

/// Changes roles and revokes certificates while a client is connected.
fn change_rules(cluster: &Cluster) {
    let shop = ClientBuilder::from_directory(cluster.path("shop")).expect("it is ours");
    let shop = blocking::connect(shop).expect("it may connect");
    let carts = shop.table("carts").expect("it may read");
    let written = || (0..12).filter(|key| carts.replace(format!("k{key}"), "fig").is_ok()).count();
    assert_eq!(written(), 12);
    cluster.fails("shop", "access grant shop --role admin", 5, "admin is needed");
    cluster.fails("shop", "access list", 5, "admin is needed");
    cluster.fails(ADMIN, "access grant shop --role admin --table a,b", 2, "no table can be called");
    cluster.fails(ADMIN, "access forget shop", 2, "no roles of");
    for (words, expected) in [
        ("access grant shop --role read-only", 0),
        ("access grant shop --role read-write --table carts --add", 12),
        ("access deny shop", 0),
        ("access forget shop", 12),
    ] {
        cluster.does(ADMIN, words);
        assert_eq!(written(), expected, "{words}");
    }
    cluster.does(ADMIN, "access default read-only");
    assert_eq!(["GET", "PUT"].map(|method| cluster.http(method, KEY, "", "").0), [200, 403]);

    // The certificate of --client may be the revoked one.
    cluster.does("shop", &(cluster.revocation("shop/client.pem") + " --strict"));
    assert!(carts.get("one").is_err());
    cluster.fails("shop", "get carts one", 3, "certificate: Revoked");
    let rules: serde_json::Value =
        serde_json::from_str(&cluster.does(ADMIN, "access list --json")).expect("JSON");
    cluster.does(
        ADMIN,
        &format!(
            "access forget --serial {}",
            rules["revoked"][0]["serial"].as_str().expect("text")
        ),
    );
    cluster.does("shop", "get carts one");
    cluster.fails("thief", "access deny thief", 0, "has given up the role admin");
    let is_audited = |line: serde_json::Value| {
        line["who"] == "admin" && line["target"] == "grant shop read-only"
    };
    assert!((1..=3).flat_map(|node| cluster.audit(node)).any(is_audited));

    // Nobody talks to a node whose certificate is revoked, until it has a new one.
    cluster.does(ADMIN, &cluster.revocation("data/n1/node.pem"));
    cluster.fails(ADMIN, "get carts one --r all --timeout-ms 1000", 3, "replicas");
    assert_eq!(cluster.http_of(2, "GET", KEY, "", "").0, 200);
    // The others still decide, although the member that is asked first is cut off.
    cluster.fails(ADMIN, "access deny shop", 4, "decided, but n1 may");
}

#[test]
fn a_node_that_was_away_or_has_lost_its_disk_gets_the_rules_before_it_serves() {
    let cluster = Cluster(cluster().start()).with_carts();
    let [old, new] = ["old", "new"]
        .map(|name| cluster.does(ADMIN, &format!("token create {name} --role read-only")));
    let (old, new) = (old.trim(), new.trim());
    assert_eq!(["", old].map(|token| cluster.first_verdict(3, "GET", token)), [401, 200]);
    cluster.does(ADMIN, "snapshot create first");
    let manifest = cluster.node(1).join("data/snapshots/first/manifest.json");
    assert!(!fs::read_to_string(manifest).expect("it was made").contains(old));
    let parts =
        (1..=3).map(|node| format!(" {}/data/snapshots/first", cluster.node(node).display()));
    cluster.fails(
        ADMIN,
        &format!("restore --merge --yes{}", parts.collect::<String>()),
        0,
        "are not restored",
    );

    cluster.kill("n3");
    let behind = "n3 may still use the old rules";
    cluster.fails(ADMIN, "token delete old", 4, behind);
    cluster.fails(ADMIN, &cluster.revocation("thief/client.pem"), 4, behind);
    for is_wiped in [false, true] {
        if is_wiped {
            fs::remove_dir_all(cluster.node(3).join("data")).expect("ours");
        }
        let _node = cluster.serve_http(3);
        assert_eq!([old, new].map(|token| cluster.first_verdict(3, "PUT", token)), [401, 403]);
        cluster.refuses_thief(3);
    }

    // Alone, a node cannot find out what it has missed.
    cluster.kill("n1");
    cluster.kill("n2");
    let _node = cluster.serve_http(3);
    cluster.until_done("status");
    cluster.fails(ADMIN, "access default admin", 3, "does not know the cluster's access rules");
    assert_eq!(cluster.http_of(3, "GET", KEY, new, "").0, 503);
    cluster.fails(ADMIN, "recover --lost n1,n2 --yes", 0, "latest revocations");
    assert_eq!([old, new].map(|token| cluster.first_verdict(3, "PUT", token)), [401, 403]);
    cluster.refuses_thief(3);
}

#[test]
fn imported_rules_hold_on_a_node_that_joins_without_any_files() {
    let (cluster, token) = (Cluster(cluster().start()).with_carts(), "a-token-for-the-shop");
    cluster.does(ADMIN, &(cluster.revocation("thief/client.pem") + " --file-only"));
    fs::write(cluster.path("data/tokens"), format!("{token} shop role=admin\n")).expect("ours");
    cluster
        .configure("[tls]", "revoked = '../revoked.pem'")
        .configure("[http]", "token_file = '../tokens'");
    cluster.configure("[[access.clients]]", "name = 'shop'\nrole = 'read-only'\n");
    cluster.reload();
    cluster.fails(ADMIN, "token create shop --role admin", 2, "shop has a role already");
    cluster.fails(ADMIN, "access import", 0, "1 client, 1 token and 1 revocation");

    cluster.add_node(4);
    let _node = cluster.serve_http(4);
    until("n4 is staged", || cluster.does(ADMIN, "plan").contains("n4 joins"));
    assert_eq!(cluster.http_of(4, "GET", KEY, "", "").0, 503, "it is no member yet");
    cluster.does(ADMIN, "apply --yes");
    assert_eq!(["", token].map(|token| cluster.first_verdict(4, "PUT", token)), [401, 403]);
    cluster.refuses_thief(4);
    assert!(!cluster.does(ADMIN, "status").contains("differ"));

    cluster.fails(ADMIN, "token delete shop", 4, "http.token_file of n1, n2 and n3");
    assert_eq!(["", token].map(|token| cluster.first_verdict(4, "PUT", token)), [401, 401]);
    cluster.does(ADMIN, "access grant local --role read-only");
    assert_eq!(["", token].map(|token| cluster.first_verdict(4, "PUT", token)), [403, 401]);
}
