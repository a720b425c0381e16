//! A node without a file, and the defaults that follow its cgroup.

use super::*;

const LIMITED: Resources =
    Resources { memory_bytes: Some(1 << 30), host_bytes: None, has_cpu_quota: true };

/// Loads the settings of a node that joins, with further variables.
fn load(more: &[(&str, &str)]) -> Result<Config, ConfigError> {
    let required = [
        ("QUOIT_NODE_ID", "n4"),
        ("QUOIT_NODE_DATA_DIRECTORY", "/data"),
        ("QUOIT_NODE_LISTEN", "127.0.0.1:7104"),
        ("QUOIT_CLUSTER_ID", CLUSTER),
        ("QUOIT_CLUSTER_CONTACTS", "127.0.0.1:7101"),
        ("QUOIT_TLS_AUTHORITY", "/tls/authority.pem"),
        ("QUOIT_TLS_CERTIFICATE", "/tls/node.pem"),
        ("QUOIT_TLS_KEY", "/tls/node.key"),
    ];
    let all =
        required.iter().chain(more).map(|(name, value)| (name.to_string(), value.to_string()));
    Source { file: None, resources: LIMITED }.load(&all.collect())
}

#[test]
fn a_variable_must_not_name_another_cluster_than_the_file() {
    assert!(with(&[("QUOIT_CLUSTER_ID", CLUSTER)]).is_ok());
    let problems = with(&[("QUOIT_CLUSTER_ID", &CLUSTER.replace('0', "1"))]).unwrap_err();
    assert!(problems[0].to_string().contains("the file names another cluster"), "{problems:?}");
}

#[test]
fn a_variable_has_a_list_with_commas() {
    let contacts = |text| load(&[("QUOIT_CLUSTER_CONTACTS", text)]).map(|it| it.cluster.contacts);
    let both = contacts("127.0.0.1:7101,127.0.0.1:7102").unwrap();
    assert_eq!(both.len(), 2);
    assert_eq!(contacts(" 127.0.0.1:7101, 127.0.0.1:7102,\r\n").unwrap(), both);
    for wrong in ["", "127.0.0.1:7101 127.0.0.1:7102", "[\"127.0.0.1:7101\"]"] {
        let error = contacts(wrong).unwrap_err().to_string();
        assert!(error.contains("environment QUOIT_CLUSTER_CONTACTS"), "{error}");
        assert!(wrong.is_empty() || error.contains("commas"), "{error}");
    }
}

#[test]
fn without_a_file_a_missing_setting_is_named_as_a_variable() {
    let source = Source { file: None, resources: LIMITED };
    let error = source.load(&BTreeMap::new()).unwrap_err().to_string();
    assert!(
        error.contains("--config") && error.contains("QUOIT_NODE_DATA_DIRECTORY=data"),
        "{error}"
    );
}

#[test]
fn the_cgroup_gives_defaults_that_settings_override() {
    let chosen = |more| load(more).map(|it| (it.limits.memory.limit, it.storage.poll_us)).unwrap();
    assert_eq!(chosen(&[]), (Some(768 << 20), 0));
    assert_eq!(
        chosen(&[("QUOIT_LIMITS_MEMORY_MIB", "0"), ("QUOIT_STORAGE_POLL_US", "5")]),
        (None, 5)
    );
    assert_eq!(chosen(&[("QUOIT_STORAGE_BLOCK_CACHE_MIB", "600")]), (None, 0));
}
