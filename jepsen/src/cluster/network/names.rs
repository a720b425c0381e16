//! Host names for the nodes. Each node has a hosts file of its own, and the clients share another one, so each of them can
//! learn of a new address at another time.

use std::fmt::Write as _;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use crate::cluster::program::run_with_input;
use crate::cluster::{ClusterError, file};

/// The hosts files.
#[derive(Debug)]
pub(super) struct Names {
    directory: PathBuf,
}

impl Names {
    /// Creates the files in `directory`, and makes that of the clients the only source of names in the suite's mount
    /// namespace. The files have no names of nodes yet.
    pub(super) async fn install(directory: PathBuf) -> Result<Self, ClusterError> {
        fs::create_dir_all(&directory).map_err(file("made", &directory))?;
        let names = Self { directory };
        names.write(None, &[])?;
        let sources = names.directory.join("nsswitch.conf");
        fs::write(&sources, "hosts: files\n").map_err(file("written", &sources))?;
        bind(&sources, "/etc/nsswitch.conf").await?;
        bind(&names.file(None), "/etc/hosts").await?;
        Ok(names)
    }

    /// The host name of a node.
    pub(super) fn of(at: usize) -> String {
        format!("host{}.quoit.test", at + 1)
    }

    /// The words before a command that make it run with the hosts file of a node, in the same process.
    pub(super) fn command(&self, at: usize) -> [String; 6] {
        let script = r#"mount --bind "$0" /etc/hosts && exec "$@""#;
        ["unshare", "--mount", "sh", "-c", script, &self.file(Some(at)).to_string_lossy()]
            .map(str::to_owned)
    }

    /// Writes the file of one node, or with `None` that of the clients. `addresses` has one address for each node.
    pub(super) fn write(
        &self,
        reader: Option<usize>,
        addresses: &[SocketAddr],
    ) -> Result<(), ClusterError> {
        let mut text = "127.0.0.1 localhost\n".to_owned();
        for (at, address) in addresses.iter().enumerate() {
            let _ = writeln!(text, "{:15} {}", address.ip(), Self::of(at));
        }
        // A mount keeps the file that it was made with, so the file is overwritten in place. It never gets shorter.
        let path = self.file(reader);
        let opened = OpenOptions::new().write(true).create(true).truncate(false).open(&path);
        opened.and_then(|mut it| it.write_all(text.as_bytes())).map_err(file("written", &path))
    }

    fn file(&self, reader: Option<usize>) -> PathBuf {
        self.directory.join(reader.map_or("clients".to_owned(), |at| format!("host{}", at + 1)))
    }
}

async fn bind(source: &Path, target: &str) -> Result<(), ClusterError> {
    run_with_input("mount", &["--bind", &source.to_string_lossy(), target], "").await
}
