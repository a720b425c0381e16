//! File modes do not depend on the umask. Only the program's user can use data, snapshots, exports and keys;
//! everybody can read the files that others need.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use quoit_sandbox::succeeds;

use crate::{PROGRAM, cluster};

/// A script that runs its further arguments with the umask in its first.
const WITH_UMASK: &str = "umask $0; exec \"$@\"";

/// The program `quoit`, run with a umask.
fn quoit(umask: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", WITH_UMASK, umask, PROGRAM]);
    command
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
fn everybody_can_read_certificates_and_only_their_owner_can_read_keys() {
    for umask in ["000", "022", "077"] {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        // The Debian package creates /etc/quoit with this mode, so that new files belong to the group of the nodes.
        let directory = scratch.path();
        fs::set_permissions(directory, fs::Permissions::from_mode(0o2750)).expect("ours");
        let ca = || {
            let mut command = quoit(umask);
            command.arg("ca");
            command
        };
        succeeds(ca().args(["init", "--dir", "authority"]).current_dir(directory));
        let node = ["issue", "--node-name", "n1", "--dir", "authority", "--out", "n1"];
        succeeds(ca().args(node).current_dir(directory));
        let issue = ["issue", "--for-client", "shop", "--dir"];
        succeeds(
            ca().args(issue)
                .arg(directory.join("authority"))
                .arg("--out")
                .arg(directory.join("new/shop")),
        );
        succeeds(
            ca().args(["revoke", "--file-only", "--dir"])
                .arg(directory.join("authority"))
                .arg(directory.join("new/shop/client.pem")),
        );
        for (path, expected) in [
            ("n1", 0o2755),
            ("n1/authority.pem", 0o644),
            ("n1/node.pem", 0o644),
            ("n1/node.key", 0o600),
            ("authority/authority.key", 0o600),
            ("authority/revoked.pem", 0o644),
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

#[test]
fn data_snapshots_and_exports_are_for_their_own_user() {
    let up = cluster().nodes(1).through(&["sh", "-c", WITH_UMASK, "000"]).start();
    let export = up.path("export.jsonl");
    up.run(&["tables", "create", "carts"]);
    up.run(&["put", "carts", "alice", "apples"]);
    up.run(&["snapshot", "create", "first"]);
    succeeds(up.command(&["export", "--table", "carts", "--output"]).arg(&export));
    let snapshot = all_in(&up.directory).into_iter().any(|path| path.ends_with("snapshots/first"));
    assert!(snapshot, "{:?}", all_in(&up.directory));
    for path in all_in(&up.directory).into_iter().chain([export]) {
        let found = mode(&path);
        assert_eq!(found & 0o077, 0, "{} has {found:o}", path.display());
    }
}
