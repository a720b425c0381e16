//! `quoit serve --check` for the configuration that all instances of `quoit@.service` share: one file for all
//! members, which does not say for which node it is.
//!
//! The systemd unit sets environment variables with each node's id and files. A person who runs the check has no such
//! variables. Therefore the file is read once for each node of this host, with the variables that the unit would set.

use std::collections::BTreeMap;
use std::path::Path;

use quoit_ring::{ClusterId, NodeId};

use super::document::Document;
use super::{Config, ConfigError, read};

/// The directory in which `quoit@.service` keeps the data of all nodes.
const STATE_DIRECTORY: &str = "/var/lib/quoit";

impl Config {
    /// The configurations of all nodes of this host, if they share the file; `None` if the file or the environment
    /// contains the node's id. A node belongs to this host if its certificate is in the directory with its name
    /// beside the file.
    ///
    /// # Errors
    /// See [`ConfigError`]. Mistakes in the file are reported even if no node has a certificate here.
    pub fn load_instances(
        path: &Path,
        environment: &BTreeMap<String, String>,
    ) -> Result<Option<Vec<Self>>, ConfigError> {
        let Some(cluster) = shared_by(path, environment)? else { return Ok(None) };
        let directory = match path.parent() {
            Some(directory) if !directory.as_os_str().is_empty() => directory,
            _ => Path::new("."),
        };
        let nodes: Vec<NodeId> = match cluster {
            Cluster::New => Self::load_members(path)?.iter().map(|(node, _)| *node).collect(),
            Cluster::Existing => nodes_in(directory),
        };
        let has_certificate =
            |node: &&NodeId| directory.join(node.to_string()).join("node.pem").exists();
        let here: Vec<NodeId> = nodes.iter().filter(has_certificate).copied().collect();
        if here.is_empty() {
            if cluster == Cluster::Existing {
                // The file is for the only node of a host, and lacks the node's id.
                return Ok(None);
            }
            if let Some(first) = nodes.first() {
                let mut variables = variables_of(*first, environment);
                // Any id will do: otherwise it would be read from the authority's certificate, which is missing too.
                variables
                    .entry("QUOIT_CLUSTER_ID".to_owned())
                    .or_insert_with(|| ClusterId(0).to_string());
                Self::load(path, &variables)?;
            }
            let (path, directory) = (path.to_owned(), directory.to_owned());
            return Err(ConfigError::NoCertificates { path, directory });
        }
        let mut configs = Vec::new();
        for node in here {
            let mut config = Self::load(path, &variables_of(node, environment))?;
            // Do not report the variables that only the unit would set.
            config.overrides.retain(|name| environment.contains_key(name));
            configs.push(config);
        }
        Ok(Some(configs))
    }
}

/// What a shared file says about the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cluster {
    /// The file lists the initial members of a new cluster.
    New,
    /// The file has contacts in an existing cluster.
    Existing,
}

/// What a file says about the cluster, if neither the file nor the environment says which node it is for; otherwise
/// `None`.
fn shared_by(
    path: &Path,
    environment: &BTreeMap<String, String>,
) -> Result<Option<Cluster>, ConfigError> {
    let text = read(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
    let mut document = Document::parse(&text, environment)
        .map_err(|problem| ConfigError::Wrong { path: path.to_owned(), problems: vec![problem] })?;
    let cluster = document.section("cluster", |section| {
        let contacts = section.has("contacts").then_some(Cluster::Existing);
        if section.file_has("members") { Some(Cluster::New) } else { contacts }
    });
    let names_node = document.section("node", |section| section.has("id") || section.has("name"));
    let names_files = document.section("tls", |section| {
        ["authority", "certificate", "key", "secret_file"].iter().any(|key| section.has(key))
    });
    Ok(cluster.filter(|_| !names_node && !names_files))
}

/// The nodes after which directories are named, ascending.
fn nodes_in(directory: &Path) -> Vec<NodeId> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let mut nodes: Vec<NodeId> =
        entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    nodes.sort_unstable();
    nodes
}

/// `environment` with the variables that `quoit@.service` sets for a node.
fn variables_of(node: NodeId, environment: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut variables = environment.clone();
    variables.extend(
        [
            ("QUOIT_NODE_ID", node.to_string()),
            ("QUOIT_NODE_DATA_DIRECTORY", format!("{STATE_DIRECTORY}/{node}")),
            ("QUOIT_TLS_AUTHORITY", format!("{node}/authority.pem")),
            ("QUOIT_TLS_CERTIFICATE", format!("{node}/node.pem")),
            ("QUOIT_TLS_KEY", format!("{node}/node.key")),
        ]
        .map(|(name, value)| (name.to_owned(), value)),
    );
    variables
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_shared_file_with_contacts_is_for_the_nodes_with_certificates_beside_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("quoit.toml");
        let text = "[node]\nlisten = \"127.0.0.1:7104\"\n[cluster]\nid = \
            \"00112233445566778899aabbccddeeff\"\ncontacts = [\"127.0.0.1:7101\"]\n";
        fs::write(&path, text).unwrap();
        let load = || Config::load_instances(&path, &BTreeMap::new()).unwrap();
        assert_eq!(load(), None);
        for node in ["n12", "n4"] {
            fs::create_dir(directory.path().join(node)).unwrap();
            fs::write(directory.path().join(node).join("node.pem"), "").unwrap();
        }
        fs::create_dir(directory.path().join("n5")).unwrap();
        let ids: Vec<_> = load().unwrap().iter().map(|config| config.node.id).collect();
        assert_eq!(ids, [NodeId(4), NodeId(12)]);
    }
}
