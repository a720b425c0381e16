//! `contacts` in place of the initial members.

use super::*;

/// The shortest valid configuration of a node that joins an existing cluster.
fn joining() -> String {
    format!(
        r#"[node]
id = "n4"
data_directory = "data"
listen = "127.0.0.1:7104"
rack = "r4"
capacity = 2

[tls]
authority = "authority.pem"
certificate = "node.pem"
key = "node.key"

[cluster]
id = "{CLUSTER}"
contacts = ["127.0.0.1:7101", "127.0.0.1:7102"]
"#
    )
}

/// Checks that the configuration with `from` replaced by `to` has exactly this problem.
#[track_caller]
fn refused(from: &str, to: &str, expected: &str) {
    let text = joining();
    assert!(text.contains(from), "{from}");
    let problems = parse(&text.replacen(from, to, 1)).expect_err("must be refused");
    let told: Vec<_> = problems.iter().map(Problem::to_string).collect();
    assert_eq!(told, [expected]);
}

#[test]
fn a_joining_node_knows_contacts_and_itself() {
    let config = parse(&joining()).unwrap();
    let own = Member {
        id: NodeId(4),
        address: "127.0.0.1:7104".parse().unwrap(),
        zone: Zone { datacenter: "local".into(), rack: "r4".into() },
        capacity: 2,
    };
    assert_eq!(config.cluster.members, [own]);
    let contacts =
        ["127.0.0.1:7101", "127.0.0.1:7102"].map(|at| at.parse::<quoit_ring::Address>().unwrap());
    assert_eq!(config.cluster.contacts, contacts);
    assert_eq!(parse(&config.to_toml()).unwrap(), config);
}

#[test]
fn a_joining_node_may_write_its_zone_as_one_name() {
    let text = joining().replace("rack = \"r4\"", "zone = \"dc2/r4\"");
    let config = parse(&text).unwrap();
    assert_eq!(config.cluster.members[0].zone.to_string(), "dc2/r4");
    assert_eq!(parse(&config.to_toml()).unwrap(), config);
    refused(
        "rack = \"r4\"",
        "datacenter = \"dc2\"\nzone = \"dc2/r4\"",
        "line 6: node.zone: takes the place of datacenter and rack: remove these, or zone",
    );
}

#[test]
fn a_cluster_with_a_contact_on_another_host_is_not_local() {
    assert!(parse(&joining()).unwrap().is_local());
    let remote = joining().replace("127.0.0.1:7102", "192.0.2.2:7102");
    assert!(!parse(&remote).unwrap().is_local());
}

#[test]
fn contacts_and_settings_of_a_new_cluster_exclude_each_other() {
    let because = "has no effect beside contacts: remove it";
    for (key, line) in [("vnodes", "vnodes = 8"), ("replication", "replication = 1")] {
        let expected = format!(
            "line 15: cluster.{key}: {because}; `quoit init` has the options of a new cluster"
        );
        refused("contacts =", &format!("{line}\ncontacts ="), &expected);
    }
    let both = format!("{}\n[[cluster.members]]\nid = \"n4\"\n", joining());
    let told = parse(&both).unwrap_err();
    assert_eq!(told.len(), 1);
    assert!(told[0].to_string().contains(&format!("cluster.members: {because}")), "{}", told[0]);
}

#[test]
fn a_joining_node_must_name_its_own_address() {
    refused(
        "listen = \"127.0.0.1:7104\"\n",
        "",
        "line 14: cluster.contacts: needs [node] listen, this host's own address, such as listen = \
         \"192.0.2.4:7101\"",
    );
}

#[test]
fn contacts_are_addresses_of_members() {
    refused(
        "\"127.0.0.1:7101\", \"127.0.0.1:7102\"",
        "",
        "line 15: cluster.contacts: has 0 addresses: write 1 to 4096",
    );
    refused(
        "127.0.0.1:7101",
        "0.0.0.0:7101",
        "line 15: cluster.contacts: \"0.0.0.0:7101\" is no address of a member",
    );
    refused(
        "127.0.0.1:7101",
        "n1",
        "line 15: cluster.contacts: \"n1\" is not an IP address or a host name with a port, such as \
         \"192.0.2.1:7101\" or \"db1:7101\"",
    );
    refused(
        "[\"127.0.0.1:7101\", \"127.0.0.1:7102\"]",
        "\"127.0.0.1:7101\"",
        "line 15: cluster.contacts: write a list of texts, such as [\"192.0.2.1:7101\", \
         \"192.0.2.2:7101\"]",
    );
}

#[test]
fn the_zone_of_an_initial_member_is_in_the_list_of_members() {
    for place in ["rack = \"r9\"", "zone = \"local/r9\""] {
        wrong(
            "listen = \"127.0.0.1:7102\"",
            &format!("listen = \"127.0.0.1:7102\"\n{place}"),
            "line 15: cluster.members: has the datacenter, rack and capacity of each initial member: \
             write them there, and not in [node]",
        );
    }
}
