//! The directory of `quoit dev`.
//!
//! ```text
//! DIR/dev.lock           is made first, and marks the directory
//! DIR/quoit.toml         is written last; beside it node.{pem,key}, authority.pem, data/
//! DIR/client/client.toml and client.{pem,key}, authority.pem
//! ```
//!
//! The authority's key is not kept, so no further node can join.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use quoit_certificates::authority::{
    AUTHORITY_CERTIFICATE, AUTHORITY_DAYS, Authority, CLIENT_CONFIGURATION, NODE_CONFIGURATION,
    Subject, client_configuration, hand_out_secret,
};
use quoit_ring::{ClusterId, NodeId};
use tempfile::TempDir;

use super::DevError;
use crate::config::Config;
use crate::up::UpError;
use crate::up::error::failed;
use crate::up::prepare::{load_config, lock, prepare_credentials, write_whole};

const LOCK: &str = "dev.lock";

/// A directory that this process has locked.
pub(super) struct Folder {
    path: PathBuf,
    _lock: File,
    /// Deletes the directory at the end, unless the user has named it.
    _temporary: Option<TempDir>,
}

impl Folder {
    /// Opens the named directory, or else makes a temporary one.
    pub(super) fn open(named: Option<PathBuf>) -> Result<Self, DevError> {
        let (path, temporary) = match named {
            Some(path) => (std::path::absolute(&path).map_err(failed("found", &path))?, None),
            None => {
                let made = TempDir::with_prefix("quoit-dev-");
                let made = made.map_err(failed("written", &std::env::temp_dir()))?;
                (made.path().to_owned(), Some(made))
            }
        };
        fs::create_dir_all(&path).map_err(failed("made", &path))?;
        let mut entries = fs::read_dir(&path).map_err(failed("read", &path))?;
        if entries.next().is_some() && !path.join(LOCK).exists() {
            return Err(DevError::Foreign(path));
        }
        match lock(&path, LOCK) {
            Ok(lock) => Ok(Self { path, _lock: lock, _temporary: temporary }),
            Err(UpError::Busy(path)) => Err(DevError::Busy(path)),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) fn config_path(&self) -> PathBuf {
        self.path.join(NODE_CONFIGURATION)
    }

    pub(super) fn client_directory(&self) -> PathBuf {
        self.path.join("client")
    }

    /// The node's settings. Creates the files at the first start, and gives the node a UDP port that is free.
    pub(super) fn config(&self) -> Result<Config, UpError> {
        let (path, client) = (self.config_path(), self.client_directory());
        let cluster = if path.exists() {
            let config = load_config(&path)?;
            // A node with another address first waits for an answer at its former one.
            if UdpSocket::bind(config.node.listen.unresolved()).is_ok() {
                return Ok(config);
            }
            config.cluster.id
        } else {
            self.issue_certificates()?
        };
        let free = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|it| it.local_addr());
        let address = free.map_err(failed("given a UDP port", &path))?;
        write_whole(
            &client.join(CLIENT_CONFIGURATION),
            &client_configuration(cluster, &[address]),
        )?;
        write_whole(&path, &config_text(cluster, address))?;
        Ok(load_config(&path)?)
    }

    fn issue_certificates(&self) -> Result<ClusterId, UpError> {
        self.clear()?;
        let (scratch, now) = (self.path.join("authority"), SystemTime::now());
        let authority = Authority::create(&scratch, AUTHORITY_DAYS, now)?;
        prepare_credentials(&self.path, &authority, &Subject::Node(NodeId(1)), "node", now)?;
        prepare_credentials(
            &self.client_directory(),
            &authority,
            &Subject::admin(),
            "client",
            now,
        )?;
        hand_out_secret(&scratch, &self.path)?;
        fs::remove_dir_all(&scratch).map_err(failed("removed", &scratch))?;
        Ok(authority.cluster())
    }

    /// Removes the credentials of an interrupted first start. They are those of an authority that is gone.
    fn clear(&self) -> Result<(), UpError> {
        let remove = |name: &str, remove: fn(&Path) -> std::io::Result<()>| {
            let path = self.path.join(name);
            if path.exists() { remove(&path).map_err(failed("removed", &path)) } else { Ok(()) }
        };
        remove("authority", |path| fs::remove_dir_all(path))?;
        remove("client", |path| fs::remove_dir_all(path))?;
        remove("node.pem", |path| fs::remove_file(path))?;
        remove(AUTHORITY_CERTIFICATE, |path| fs::remove_file(path))
    }
}

fn config_text(cluster: ClusterId, address: SocketAddr) -> String {
    format!(
        r#"# Made by `quoit dev`, whose options set the addresses of HTTP and S3.

[node]
id = "n1"
data_directory = "data"
listen = "{address}"

[http]
listen = "127.0.0.1:8000"
data = true

# With --listen, the default would be to refuse all clients.
[access]
default_role = "admin"

[tls]
authority = "{AUTHORITY_CERTIFICATE}"
certificate = "node.pem"
key = "node.key"

[storage]
segment_mib = 1
memtable_mib = 8
block_cache_mib = 8
row_cache_mib = 8
head_cache_mib = 1
poll_us = 0

[log]
level = "warn"

[cluster]
id = "{cluster}"
contacts = ["{address}"]
"#
    )
}

#[cfg(test)]
mod tests {
    use quoit_protocol::rights::Role;

    use super::*;

    #[test]
    fn a_node_that_other_hosts_reach_does_not_get_the_defaults_of_a_server() {
        let folder = Folder::open(None).unwrap();
        let mut config = folder.config().unwrap();
        config.http.listen = (Ipv4Addr::UNSPECIFIED, 8000).into();
        assert_eq!(config.access.rules(config.is_local()).default_role(), Role::Admin);
    }
}
