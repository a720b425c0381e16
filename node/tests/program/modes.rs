//! File modes do not depend on the umask. Only the program's user can use data, snapshots, exports and keys;
//! everybody can read the files that others need.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::ports::free_base_port;

const PROGRAM: &str = env!("CARGO_BIN_EXE_quoit");

/// The program `quoit`, run with a umask.
fn quoit(umask: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", "umask $0; exec \"$@\"", umask, PROGRAM]);
    command
}

#[track_caller]
fn done(command: &mut Command) {
    let output = command.output().expect("the program runs");
    assert!(output.status.success(), "{output:?}");
}

fn mode(path: &Path) -> u32 {
    fs::symlink_metadata(path).expect("it is there").permissions().mode() & 0o7777
}

/// A directory, and all files and directories below it.
fn all_in(directory: &Path) -> Vec<PathBuf> {
    let mut all = vec![directory.to_owned()];
    for entry in fs::read_dir(directory).expect("it is readable") {
        let path = entry.expect("it is readable").path();
        if path.is_dir() { all.extend(all_in(&path)) } else { all.push(path) }
    }
    all
}

#[test]
fn nodes_can_read_the_certificates_that_are_made_for_them() {
    for umask in ["000", "022", "077"] {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        // The Debian package creates /etc/quoit with this mode, so that new files belong to the group of the nodes.
        let directory = scratch.path();
        fs::set_permissions(directory, fs::Permissions::from_mode(0o2750)).expect("ours");
        let config = directory.join("quoit.toml");
        let members = "[[cluster.members]]\nid = \"n1\"\naddress = \"127.0.0.1:7801\"\n";
        fs::write(&config, format!("[cluster]\n{members}")).expect("ours");
        let ca = || {
            let mut command = quoit(umask);
            command.arg("ca");
            command
        };
        done(ca().args(["members", "--config"]).arg(&config).arg("--dir").arg(directory));
        let issue = ["issue", "--for-client", "shop", "--dir"];
        done(
            ca().args(issue)
                .arg(directory.join("authority"))
                .arg("--out")
                .arg(directory.join("new/shop")),
        );
        done(
            ca().args(["revoke", "--dir"])
                .arg(directory.join("authority"))
                .arg(directory.join("new/shop/client.pem")),
        );
        for (path, expected) in [
            ("n1", 0o2750),
            ("n1/authority.pem", 0o644),
            ("n1/node.pem", 0o644),
            ("n1/node.key", 0o640),
            ("authority", 0o2700),
            ("authority/authority.key", 0o600),
            ("authority/revoked.pem", 0o644),
            ("client", 0o2700),
            ("client/client.key", 0o600),
            ("new", 0o2755),
            ("new/shop", 0o2755),
            ("new/shop/client.pem", 0o644),
            ("new/shop/client.key", 0o600),
        ] {
            let found = mode(&directory.join(path));
            assert_eq!(found, expected, "{path} has {found:o} with the umask {umask}");
        }
    }
}

/// A cluster of one node. It is stopped when this is dropped.
struct Up(Child);

impl Drop for Up {
    fn drop(&mut self) {
        // `quoit up` ignores its standard input, so stop it with a signal.
        let _ = Command::new("kill").args(["-INT", &self.0.id().to_string()]).status();
        let _ = self.0.wait();
    }
}

#[test]
fn data_snapshots_and_exports_are_for_their_own_user() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    let directory = scratch.path().join("data");
    let mut process = quoit("000")
        .args(["up", "--nodes", "1", "--vnodes", "8", "--base-port"])
        .arg(free_base_port().to_string())
        .arg("--dir")
        .arg(&directory)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .expect("the program starts");
    let output = BufReader::new(process.stdout.take().expect("piped"));
    let _up = Up(process);
    let mut lines = output.lines().map_while(Result::ok);
    assert!(lines.any(|line| line.contains("Ctrl-C stops")), "it serves");
    let export = scratch.path().join("export.jsonl");
    let client = || {
        let mut command = quoit("000");
        command.arg("--client").arg(directory.join("client"));
        command
    };
    done(client().args(["tables", "create", "carts"]));
    done(client().args(["put", "carts", "alice", "apples"]));
    done(client().args(["snapshot", "create", "first"]));
    done(client().args(["export", "--table", "carts", "--output"]).arg(&export));
    let snapshot = all_in(&directory).into_iter().any(|path| path.ends_with("snapshots/first"));
    assert!(snapshot, "{:?}", all_in(&directory));
    for path in all_in(&directory).into_iter().chain([export]) {
        let found = mode(&path);
        assert_eq!(found & 0o077, 0, "{} has {found:o}", path.display());
    }
}
