//! Host names, the name of a node, and the shared secret.

use std::collections::BTreeMap;
use std::path::Path;

use quoit_certificates::authority::SharedSecret;
use quoit_ring::NodeId;

use super::{minimal, parse};
use crate::config::Config;

/// The configuration of a container, from variables alone, with these changes. An empty value removes a variable.
fn container(directory: &Path, changes: &[(&str, &str)]) -> Result<Config, String> {
    let variables = [
        ("NODE_NAME", "Quoit-0"),
        ("NODE_DATA_DIRECTORY", "data"),
        ("NODE_ADVERTISE", "quoit-0.quoit:7101"),
        ("TLS_SECRET_FILE", "secret"),
        ("CLUSTER_CONTACTS", "quoit:7101"),
    ];
    let variable = |(name, value): &(&str, &str)| (format!("QUOIT_{name}"), (*value).to_owned());
    let mut variables: BTreeMap<_, _> = variables.iter().chain(changes).map(variable).collect();
    variables.retain(|_, value| !value.is_empty());
    Config::parse("", directory, &variables)
        .map_err(|problems| problems.iter().map(|problem| format!("{problem}\n")).collect())
}

#[test]
fn a_node_needs_only_a_name_an_address_a_secret_and_a_contact() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("secret");
    SharedSecret::create(&file).unwrap();
    let config = container(directory.path(), &[]).unwrap();
    assert_eq!(config.cluster.id, SharedSecret::read(&file).unwrap().cluster());
    assert_eq!((config.node.known_id(), config.node.label().as_str()), (None, "quoit-0"));
    assert_eq!(config.node.listen, config.node.advertise);
    assert!(!config.is_local(), "a name may lead to any host");
    assert_eq!(
        parse(&config.to_toml()).unwrap(),
        Config { overrides: Vec::new(), ..config.clone() }
    );

    let names = config.with_id(NodeId(4)).cluster.names;
    assert_eq!(names.id_of(&"quoit-0".parse().unwrap()), Some(NodeId(4)));
    assert_eq!(names.host_of(NodeId(4)).unwrap().to_string(), "quoit-0.quoit:7101");
}

#[test]
fn a_node_with_a_name_listens_on_the_ip_address_that_it_advertises() {
    let directory = tempfile::tempdir().unwrap();
    SharedSecret::create(&directory.path().join("secret")).unwrap();
    let listen = |changes: &[(&str, &str)]| {
        let changes = [&[("NODE_ADVERTISE", "192.0.2.4:7104")], changes].concat();
        container(directory.path(), &changes).unwrap().node.listen.to_string()
    };
    assert_eq!(listen(&[]), "192.0.2.4:7104");
    assert_eq!(listen(&[("NODE_LISTEN", "0.0.0.0:7101")]), "0.0.0.0:7101");
    assert_eq!(listen(&[("NODE_NAME", ""), ("NODE_ID", "n4")]), "127.0.0.1:7101");
}

#[test]
fn a_secret_in_place_of_its_path_is_not_repeated() {
    let directory = tempfile::tempdir().unwrap();
    SharedSecret::create(&directory.path().join("secret")).unwrap();
    let secret = "0123456789abcdef".repeat(4);
    for setting in ["TLS_SECRET_FILE", "BACKUP_KEY_FILE"] {
        let problems = container(directory.path(), &[(setting, &secret)]).unwrap_err();
        assert!(problems.contains("in place of") && !problems.contains("0123"), "{problems}");
    }
}

#[test]
fn a_request_to_reload_calls_the_node_by_its_name() {
    let directory = tempfile::tempdir().unwrap();
    SharedSecret::create(&directory.path().join("secret")).unwrap();
    let error = crate::reload::request::reload(&container(directory.path(), &[]).unwrap());
    assert!(error.unwrap_err().to_string().starts_with("quoit-0 is not running"));
}

#[test]
fn each_mistake_with_a_name_or_a_secret_is_reported_once() {
    let directory = tempfile::tempdir().unwrap();
    SharedSecret::create(&directory.path().join("secret")).unwrap();
    std::fs::write(directory.path().join("short"), "0123456789abcdef\n").unwrap();
    for (change, because) in [
        (("NODE_ID", "n1"), "takes the place of id"),
        (("NODE_NAME", "db1.example.com"), "letters, digits and inner hyphens"),
        (("CLUSTER_CONTACTS", ""), "a node with a name has it in place of members"),
        (("CLUSTER_CONTACTS", "quoit"), "a host name with a port"),
        (("TLS_KEY", "node.key"), "is not used beside secret_file"),
        (("TLS_SECRET_FILE", "none"), "none does not exist"),
        (("TLS_SECRET_FILE", "short"), "a line of 16 hexadecimal digits"),
        (("HTTP_LISTEN", "quoit-0:0"), "port 0"),
    ] {
        let problems = container(directory.path(), &[change]).unwrap_err();
        assert!(problems.contains(because) && problems.lines().count() == 1, "{problems}");
    }
}

#[test]
fn members_may_have_host_names_which_are_written_back_as_they_were() {
    let text = minimal().replace("address = \"127.0.0.1:", "address = \"DB1.example.com:");
    let config = parse(&text).unwrap();
    assert_eq!(config.node.advertise.to_string(), "db1.example.com:7102");
    assert_eq!(config.cluster.names.host_of(NodeId(2)), Some(&config.node.advertise));
    assert_eq!(parse(&config.to_toml()).unwrap(), config);
}

#[test]
fn data_by_http_at_a_host_name_needs_authentication_unless_the_name_is_localhost() {
    let with_listen =
        |host| parse(&format!("[http]\nlisten = \"{host}:80\"\ndata = true\n{}", minimal()));
    assert!(with_listen("localhost").unwrap().http.listen.ip().is_loopback());
    assert!(
        with_listen("db1").unwrap_err()[0]
            .to_string()
            .contains("db1:80 is reached from other hosts")
    );
}
