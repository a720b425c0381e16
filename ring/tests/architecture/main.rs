//! Tests of the architecture: which packages may depend on each other, what the pure packages may use, and which files
//! are at the top of the repository.
//!
//! These tests read manifests and sources, so they also find violations that compile. To allow something new, change a
//! list in this file, and say why in the commit.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

mod builds;
mod circles;
mod kinds;
mod library;
mod source;

/// For each package its folder, and the packages of the workspace that it may depend on, also for its tests.
const ARROWS: [(&str, &str, &[&str]); 35] = [
    ("quoit-ring", "ring", &[]),
    ("quoit-gossip", "gossip", &["quoit-ring"]),
    ("quoit-storage", "storage", &["quoit-ring"]),
    ("quoit-storage-files", "storage/files", &["quoit-ring", "quoit-storage"]),
    ("quoit-items", "client/items", &[]),
    ("quoit-protocol", "client/protocol", &["quoit-ring", "quoit-items"]),
    ("quoit-revocation", "client/revocation", &[]),
    ("quoit-quic", "client/quic", &[]),
    ("quoit-signature", "client/signature", &[]),
    ("quoit-session", "client/session", &["quoit-ring", "quoit-protocol"]),
    ("quoit-objects", "client/objects", &["quoit-ring", "quoit-protocol", "quoit-session"]),
    // Only the examples in its documentation need a node: they run in the sandbox.
    (
        "quoit-client",
        "client",
        &[
            "quoit-ring",
            "quoit-protocol",
            "quoit-revocation",
            "quoit-quic",
            "quoit-items",
            "quoit-session",
            "quoit-objects",
            "quoit-sandbox",
        ],
    ),
    ("quoit-admin", "client/admin", &["quoit-ring", "quoit-protocol", "quoit-client"]),
    ("quoit-cli", "client/cli", &["quoit-ring", "quoit-protocol", "quoit-client", "quoit-admin"]),
    ("quoit-dynamodb-client", "client/dynamodb", &["quoit-signature"]),
    (
        "quoit-bench",
        "client/bench",
        &["quoit-ring", "quoit-signature", "quoit-client", "quoit-cli", "quoit-dynamodb-client"],
    ),
    (
        "quoit-mirror",
        "client/mirror",
        &[
            "quoit-items",
            "quoit-protocol",
            "quoit-signature",
            "quoit-admin",
            "quoit-cli",
            "quoit-dynamodb-client",
        ],
    ),
    ("quoit-volumes", "client/volumes", &["quoit-ring", "quoit-protocol", "quoit-objects"]),
    ("quoit-nbd", "client/nbd", &["quoit-client", "quoit-cli", "quoit-volumes"]),
    (
        "quoit-sandbox",
        "client/sandbox",
        &["quoit-ring", "quoit-client", "quoit-node", "quoit-jepsen"],
    ),
    ("quoit-core", "node/core", &["quoit-ring", "quoit-storage", "quoit-items", "quoit-protocol"]),
    (
        "quoit-certificates",
        "node/certificates",
        &["quoit-ring", "quoit-protocol", "quoit-revocation"],
    ),
    (
        "quoit-server",
        "node/server",
        &[
            "quoit-ring",
            "quoit-gossip",
            "quoit-storage",
            "quoit-storage-files",
            "quoit-protocol",
            "quoit-revocation",
            "quoit-quic",
            "quoit-core",
            "quoit-certificates",
        ],
    ),
    (
        "quoit-backup",
        "node/backup",
        &[
            "quoit-ring",
            "quoit-storage",
            "quoit-storage-files",
            "quoit-protocol",
            "quoit-admin",
            "quoit-certificates",
        ],
    ),
    (
        "quoit-gateway",
        "node/gateway",
        &[
            "quoit-ring",
            "quoit-protocol",
            "quoit-revocation",
            "quoit-signature",
            "quoit-client",
            "quoit-certificates",
        ],
    ),
    ("quoit-http", "node/http", &["quoit-client", "quoit-admin", "quoit-gateway"]),
    ("quoit-dynamodb", "node/dynamodb", &["quoit-client", "quoit-items", "quoit-gateway"]),
    ("quoit-s3", "node/s3", &["quoit-client", "quoit-signature", "quoit-gateway"]),
    (
        "quoit-workers",
        "node/workers",
        &["quoit-ring", "quoit-protocol", "quoit-client", "quoit-volumes"],
    ),
    ("quoit-features", "node/features", &[]),
    (
        "quoit-node",
        "node",
        &[
            "quoit-ring",
            "quoit-gossip",
            "quoit-storage",
            "quoit-storage-files",
            "quoit-protocol",
            "quoit-revocation",
            "quoit-quic",
            "quoit-signature",
            "quoit-session",
            "quoit-client",
            "quoit-admin",
            "quoit-cli",
            "quoit-dynamodb-client",
            "quoit-bench",
            "quoit-mirror",
            "quoit-volumes",
            "quoit-nbd",
            "quoit-core",
            "quoit-certificates",
            "quoit-server",
            "quoit-backup",
            "quoit-gateway",
            "quoit-http",
            "quoit-dynamodb",
            "quoit-s3",
            "quoit-workers",
            "quoit-sandbox",
        ],
    ),
    (
        "quoit-jepsen",
        "jepsen",
        &[
            "quoit-ring",
            "quoit-protocol",
            "quoit-signature",
            "quoit-client",
            "quoit-admin",
            "quoit-volumes",
            "quoit-planted",
        ],
    ),
    (
        "quoit-simulations",
        "simulations",
        &[
            "quoit-ring",
            "quoit-gossip",
            "quoit-storage",
            "quoit-items",
            "quoit-protocol",
            "quoit-session",
            "quoit-objects",
            "quoit-volumes",
            "quoit-client",
            "quoit-workers",
            "quoit-core",
            "quoit-planted",
            "quoit-simulated-cluster",
        ],
    ),
    (
        "quoit-simulated-cluster",
        "simulations/cluster",
        &[
            // For the tests that follow the advice of `quoit status`.
            "quoit-admin",
            "quoit-ring",
            "quoit-storage",
            "quoit-items",
            "quoit-protocol",
            "quoit-session",
            "quoit-core",
        ],
    ),
    // It edits the sources of other packages as text.
    ("quoit-planted", "simulations/planted", &[]),
];

/// The folders of the pure packages, and the packages from crates.io that each may depend on. Dependencies of tests are
/// not restricted.
const PURE: [(&str, &[&str]); 8] = [
    ("ring", &["serde", "siphasher", "thiserror", "time"]),
    (
        "storage",
        &[
            "bytes",
            "crc32c",
            "merkle_light",
            "rmp-serde",
            "serde",
            "serde_bytes",
            "siphasher",
            "smallvec",
            "thiserror",
            "xxhash-rust",
        ],
    ),
    ("client/items", &["base64", "memchr", "serde", "serde_json", "thiserror"]),
    (
        "client/protocol",
        &[
            "base64",
            "bytes",
            "crc32c",
            "rmp",
            "rmp-serde",
            "serde",
            "serde_bytes",
            "serde_json",
            "siphasher",
            "thiserror",
            "xxhash-rust",
        ],
    ),
    ("client/session", &["bytes", "thiserror"]),
    ("client/volumes", &["bytes", "futures-util", "serde", "thiserror"]),
    (
        "client/objects",
        &[
            "bytes",
            "futures-util",
            "md-5",
            "reed-solomon-simd",
            "rmp-serde",
            "serde",
            "thiserror",
            "xxhash-rust",
        ],
    ),
    (
        "node/core",
        &[
            "bytes",
            "hdrhistogram",
            "rmp-serde",
            "serde",
            "serde_bytes",
            "siphasher",
            "smallvec",
            "thiserror",
        ],
    ),
];

/// Items that the `clippy.toml` of each pure package must ban.
const BANNED_TYPES: [&str; 7] = [
    "std::collections::HashMap",
    "std::collections::HashSet",
    "std::time::Instant",
    "std::time::SystemTime",
    "std::fs::File",
    "std::net::TcpStream",
    "std::net::UdpSocket",
];
const BANNED_METHODS: [&str; 5] = [
    "std::time::Instant::now",
    "std::time::SystemTime::now",
    "std::thread::spawn",
    "std::thread::sleep",
    "std::env::var",
];

/// Files and folders that may be at the top of the repository, in addition to licences and dotfiles. Programs create
/// `target` and `quoit-data`, which are never committed.
const TOP_LEVEL: [&str; 12] = [
    "Cargo.toml",
    "Cargo.lock",
    "README.md",
    "node",
    "ring",
    "gossip",
    "storage",
    "client",
    "jepsen",
    "simulations",
    "target",
    "quoit-data",
];

fn top() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn read_toml(path: &Path) -> toml::Table {
    read(path).parse().unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// A dependency in a manifest.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Dependency {
    /// The name of the package, even if the manifest renames it.
    package: String,
    for_tests_only: bool,
}

/// All dependencies in a manifest: for running, building and testing, on every platform.
fn dependencies(manifest: &toml::Table, workspace: &toml::Table) -> BTreeSet<Dependency> {
    let table = |parent: &toml::Table, name: &str| {
        parent.get(name).and_then(toml::Value::as_table).cloned().unwrap_or_default()
    };
    let shared = table(&table(workspace, "workspace"), "dependencies");
    let renamed =
        |entry: Option<&toml::Value>| entry?.get("package")?.as_str().map(ToOwned::to_owned);
    let platforms = table(manifest, "target");
    let platforms = platforms.values().filter_map(toml::Value::as_table);
    let mut found = BTreeSet::new();
    for parent in platforms.chain([manifest]) {
        for kind in ["dependencies", "build-dependencies", "dev-dependencies"] {
            for (key, entry) in table(parent, kind) {
                let package = renamed(Some(&entry)).or_else(|| renamed(shared.get(&key)));
                found.insert(Dependency {
                    package: package.unwrap_or(key),
                    for_tests_only: kind == "dev-dependencies",
                });
            }
        }
    }
    found
}

/// Reads the manifest of a folder.
fn manifest(folder: &str) -> toml::Table {
    read_toml(&top().join(folder).join("Cargo.toml"))
}

/// The dependencies of a package that [`ARROWS`] does not allow.
fn arrows_forbidden(package: &str, dependencies: &BTreeSet<Dependency>) -> Vec<String> {
    let allowed = ARROWS.iter().find(|(name, ..)| *name == package).map_or(&[][..], |row| row.2);
    dependencies
        .iter()
        .map(|dependency| dependency.package.as_str())
        .filter(|name| name.starts_with("quoit") && !allowed.contains(name))
        .map(|name| format!("{package} -> {name}"))
        .collect()
}

#[test]
fn packages_depend_only_along_the_allowed_arrows() {
    let workspace = manifest("");
    let listed = workspace["workspace"]["members"].as_array().expect("a list of members");
    let listed: BTreeSet<_> = listed.iter().filter_map(toml::Value::as_str).collect();
    assert_eq!(listed, ARROWS.iter().map(|row| row.1).collect(), "every package has its row here");

    let mut forbidden = Vec::new();
    for (package, folder, _) in ARROWS {
        let manifest = manifest(folder);
        assert_eq!(manifest["package"]["name"].as_str(), Some(package), "the name of {folder}");
        forbidden.extend(arrows_forbidden(package, &dependencies(&manifest, &workspace)));
    }
    assert!(forbidden.is_empty(), "arrows that the architecture does not have: {forbidden:?}");
}

#[test]
fn pure_packages_depend_on_listed_packages_only() {
    let workspace = manifest("");
    for (folder, allowed) in PURE {
        for Dependency { package, for_tests_only } in dependencies(&manifest(folder), &workspace) {
            let known = allowed.contains(&package.as_str()) || package.starts_with("quoit-");
            assert!(
                for_tests_only || known,
                "{folder} is pure and may depend on {allowed:?} only, not on {package}",
            );
        }
    }
}

#[test]
fn a_planted_dependency_is_found_in_every_section_of_a_manifest() {
    let workspace: toml::Table =
        "[workspace.dependencies]\nhidden = { package = 'quoit-core', path = 'x' }"
            .parse()
            .expect("good TOML");
    for manifest in [
        "[dependencies]\nquoit-core.workspace = true",
        "[dependencies]\nhidden.workspace = true",
        "[dev-dependencies]\nother = { package = 'quoit-core', path = '../node/core' }",
        "[build-dependencies.quoit-core]\npath = '../node/core'",
        "[target.'cfg(unix)'.dependencies]\nquoit-core.workspace = true",
    ] {
        let manifest = manifest.parse().expect("good TOML");
        let found = arrows_forbidden("quoit-ring", &dependencies(&manifest, &workspace));
        assert_eq!(found, ["quoit-ring -> quoit-core"]);
    }
}

/// The names at the top that git tracks. Other files do not count, because the first session of the README
/// creates some there. Without git: all names.
fn names_at_top() -> BTreeSet<String> {
    let git = Command::new("git").arg("-C").arg(top()).args(["ls-files", "-z"]).output();
    match git.ok().filter(|output| output.status.success() && !output.stdout.is_empty()) {
        Some(output) => {
            let paths = String::from_utf8(output.stdout).expect("plain names");
            let names = paths.split_terminator('\0').filter_map(|path| path.split('/').next());
            names.map(ToOwned::to_owned).collect()
        }
        None => fs::read_dir(top())
            .expect("the top folder")
            .map(|entry| entry.expect("an entry").file_name().into_string().expect("a plain name"))
            .collect(),
    }
}

#[test]
fn the_top_of_the_repository_has_listed_names_only() {
    for name in names_at_top() {
        assert!(
            TOP_LEVEL.contains(&name.as_str())
                || name.starts_with('.')
                || name.starts_with("LICENSE"),
            "{name} does not belong at the top of the repository: put it into a folder",
        );
    }
}

#[test]
fn pure_packages_share_one_list_of_bans() {
    let ban_list = |folder: &str| top().join(folder).join("clippy.toml");
    let first = read(&ban_list(PURE[0].0));
    for (folder, _) in PURE {
        assert_eq!(read(&ban_list(folder)), first, "{folder}/clippy.toml is not like ring's");
    }
    let bans = read_toml(&ban_list(PURE[0].0));
    let banned = |key: &str| -> BTreeMap<String, String> {
        let entries = bans[key].as_array().expect("a list").iter();
        let text = |entry: &toml::Value, key: &str| entry[key].as_str().expect("text").to_owned();
        entries.map(|entry| (text(entry, "path"), text(entry, "reason"))).collect()
    };
    for (key, wanted) in
        [("disallowed-types", &BANNED_TYPES[..]), ("disallowed-methods", &BANNED_METHODS[..])]
    {
        let banned = banned(key);
        for path in wanted {
            assert!(banned.contains_key(*path), "clippy.toml does not ban {path}");
        }
    }
}

#[test]
fn pure_packages_use_no_clocks_files_threads_or_randomly_ordered_maps() {
    let mut files = 0;
    for (folder, _) in PURE {
        for path in rust_files(&top().join(folder).join("src")) {
            files += 1;
            let mut found = source::impurities(&read(&path));
            // Their futures wait only for the store that is handed in, so the simulator polls them without a runtime.
            found.retain(|what| {
                !["client/objects", "client/volumes"].contains(&folder)
                    || !what.ends_with(": async")
            });
            let folder_name = path.strip_prefix(top()).unwrap_or(&path).display();
            assert!(
                found.is_empty(),
                "{folder_name} is of a pure package: time, configuration, bytes and seeds are \
                 handed in, and maps keep an order. It has {found:#?}",
            );
        }
    }
    assert!(files > PURE.len(), "the sources were found");
}

/// For a table with a number for each datacenter, `options.replication` is an id, and code that counts with it is wrong.
#[test]
fn only_the_code_that_creates_tables_reads_their_replication() {
    const CREATING: [&str; 4] = [
        "node/core/src/cluster/record/tables.rs",
        "client/src/tables/creation.rs",
        "client/cli/src/tables.rs",
        "client/admin/src/sample.rs",
    ];
    for folder in ["node", "storage", "client", "jepsen", "simulations"] {
        for path in rust_files(&top().join(folder)) {
            let text = read(&path);
            let product = text.split("mod tests {").next().unwrap_or_default();
            let name = path.strip_prefix(top()).unwrap_or(&path).to_string_lossy();
            assert!(
                !product.contains(".options.replication")
                    || name.contains("tests")
                    || CREATING.contains(&&*name),
                "{name}: use Table::placement or Table::replicas_max",
            );
        }
    }
}

/// The ways in which a file of `node/core` reaches more state than it is lent (`internals/core.md`).
fn overreaches(name: &Path, text: &str) -> Vec<&'static str> {
    let module = name.with_extension("");
    let borrowers = ["src/coordinator", "src/repair", "src/membership"];
    let mut banned = vec!["Shared"];
    if borrowers.iter().any(|folder| module.starts_with(folder)) {
        banned.extend(["Shard", "mut Cluster", "NodeCore"]);
    }
    if module != Path::new("src/turn") {
        banned.extend(["impl Turn", "impl<'a> Turn", "for Turn"]);
    }
    source::phrases_in(text, banned)
}

#[test]
fn the_parts_of_the_core_reach_only_the_state_that_they_are_lent() {
    let core = top().join("node/core");
    for path in rust_files(&core) {
        let name = path.strip_prefix(&core).expect("a file of the core");
        let found = overreaches(name, &read(&path));
        assert!(
            found.is_empty(),
            "{} has {found:?}: pass the needed state as parameters",
            name.display()
        );
    }
}

#[test]
fn a_planted_reach_for_more_state_is_found() {
    for (name, text, found) in [
        ("src/node.rs", "struct Shared;", "Shared"),
        ("src/repair.rs", "fn step(shard: &Shard) {}", "Shard"),
        ("src/coordinator/read.rs", "struct Read<'a>(&'a mut Cluster);", "mut Cluster"),
        ("src/turn/relays.rs", "impl Turn<'_> {}", "impl Turn"),
        ("src/replica.rs", "impl<'a> Turn<'a> {}", "impl<'a> Turn"),
    ] {
        assert_eq!(overreaches(Path::new(name), text), [found]);
    }
}

#[test]
fn modules_are_files_beside_their_folders() {
    for folder in ["ring", "gossip", "storage", "client", "node", "jepsen", "simulations"] {
        for path in rust_files(&top().join(folder)) {
            assert!(!path.ends_with("mod.rs"), "{}: use name.rs beside name/", path.display());
        }
    }
}

/// A filter such as `quoit_node=debug` in `[log] level` would miss a line with the default target of another package.
#[test]
fn the_log_lines_of_the_node_name_their_targets() {
    for folder in ["certificates", "server", "backup", "gateway", "http"] {
        for path in rust_files(&top().join("node").join(folder)) {
            for call in read(&path).split("tracing::").skip(1) {
                let (_, arguments) = call.split_once('(').unwrap_or_default();
                assert!(
                    arguments.trim_start().starts_with("target: log_target::"),
                    "{}: write tracing::info!(target: log_target::NAME, ...)",
                    path.display(),
                );
            }
        }
    }
}

/// The switches exist only in the copy that `quoit-planted` makes, so no build of the product can contain a planted bug.
#[test]
fn the_sources_have_no_switches_of_planted_bugs() {
    for (_, folder, _) in ARROWS {
        for path in rust_files(&top().join(folder).join("src")) {
            assert!(
                folder == "simulations/planted" || !read(&path).contains("is_planted"),
                "{}: describe the bug as an edit, in a file in simulations/planted/bugs",
                path.display(),
            );
        }
    }
}

fn rust_files(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).unwrap_or_else(|e| panic!("{}: {e}", folder.display())) {
        let path = entry.expect("an entry").path();
        // The packages outside of the workspace may have a build folder of their own.
        if path.is_dir() && !path.ends_with("target") {
            files.extend(rust_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files
}
