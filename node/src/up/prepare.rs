//! Creates the directory of `quoit up`, or finds an existing one.
//!
//! `up.toml` is written first and describes the cluster. Whatever else is missing is then created from it. So an
//! interrupted run can be continued, and files that people have changed stay. When the number of nodes changes,
//! `up.toml` changes last.
//!
//! ```text
//! DIR/up.toml            the options with which the cluster was created, and its nodes
//! DIR/secret             the cluster's secret, and authority.pem, which follows from it
//! DIR/n1/quoit.toml      and data/, log.txt
//! DIR/client/client.toml and client.{pem,key}, authority.pem
//! ```
//!
//! A directory of an earlier release has `authority.key` in place of `secret`. Its nodes keep their ids and certificates,
//! and each new node gets a certificate for its name.

use std::fmt::Write as _;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use quoit_certificates::authority::{
    AUTHORITY_CERTIFICATE, AUTHORITY_DAYS, AUTHORITY_KEY, Authority, CLIENT_CONFIGURATION,
    NODE_CONFIGURATION, SHARED_SECRET, SharedSecret, Subject, client_configuration,
    hand_out_secret,
};
use quoit_certificates::toml_text::address_list;
use quoit_ring::{ClusterId, ClusterRecord, NodeId, VnodeCount};

use super::error::failed;
use super::manifest::{MANIFEST, Manifest};
use super::resize::{name_of, record_of, resize};
use super::{BASE_PORT, NODES, REPLICATION, UpError, UpOptions, distance, ports};
use crate::config::{Config, ConfigError, environment};

const LOCK: &str = "up.lock";
/// How often a lock that another process holds is tried again, and the pause between two tries.
const LOCK_RETRIES: u32 = 20;
const LOCK_RETRY_PAUSE: Duration = Duration::from_millis(10);
/// Prefixes of environment variables whose settings differ between nodes. These variables are not passed on to the
/// nodes, because they would make all nodes the same.
const ONE_NODES_SECTIONS: [&str; 5] =
    ["QUOIT_NODE_", "QUOIT_HTTP_", "QUOIT_S3_LISTEN", "QUOIT_TLS_", "QUOIT_CLUSTER_"];

/// A cluster's directory, locked for this process.
#[derive(Debug)]
pub struct Prepared {
    /// The directory.
    pub directory: PathBuf,
    /// The nodes, ascending by id, without those that have left.
    pub nodes: Vec<PreparedNode>,
    /// The nodes that are to leave, because fewer were asked for.
    pub leaving: Vec<NodeId>,
    /// The directory with the configuration and credentials of a client.
    pub client_directory: PathBuf,
    /// The arguments of `quoit` that create the cluster; `None` if a node has a cluster record.
    pub(super) init: Option<Vec<String>>,
    /// The cluster.
    pub cluster: ClusterId,
    /// Whether the cluster was created by this call.
    pub is_new: bool,
    /// Added to the round trip between nodes of different datacenters.
    pub distance: Option<Duration>,
    _lock: File,
}

/// The files of one node.
#[derive(Debug)]
pub struct PreparedNode {
    /// The name of the node's folder. It is the node's name too, and the id that the cluster gives the node.
    pub id: NodeId,
    /// Whether the node was added to an existing cluster, and has no cluster record yet.
    pub(super) is_joining: bool,
    /// The node's configuration file.
    pub config_path: PathBuf,
    /// The settings in this file.
    pub config: Config,
    /// The file for the output of the node's process.
    pub log_path: PathBuf,
}

/// Whether a variable of the environment overrides a setting that differs between nodes.
pub(super) fn is_of_one_node(variable: &str) -> bool {
    ONE_NODES_SECTIONS.iter().any(|section| variable.starts_with(section))
}

/// Creates what is missing in the directory, and reads what exists. Starts no process.
///
/// # Errors
/// See [`UpError`]. Files that were created before the error are kept, and used by the next call. But nothing is
/// created if an option is wrong, a port of the new cluster is in use, or the directory contains something else. So
/// the next call may choose other options.
pub fn prepare(options: &UpOptions) -> Result<Prepared, UpError> {
    let directory = &options.directory;
    if Manifest::read(directory)?.is_none() {
        check_place(directory)?;
        let manifest = planned(options)?;
        check_ports(&manifest, manifest.numbers(), "choose another --base-port")?;
    }
    fs::create_dir_all(directory).map_err(failed("made", directory))?;
    let lock = lock(directory, LOCK)?;
    let (manifest, is_new) = match Manifest::read(directory)? {
        Some(manifest) => {
            check_options(directory, options, &manifest)?;
            (manifest, false)
        }
        None => {
            let manifest = planned(options)?;
            manifest.write(directory)?;
            (manifest, true)
        }
    };
    let now = SystemTime::now();
    let authority = open_authority(directory)?;
    let mut changed = manifest.clone();
    let record = latest_record(directory, &manifest);
    let leaving = change_size(options, record.as_ref(), &mut changed)?;
    let client_directory = directory.join("client");
    // New nodes cannot be asked before they have joined.
    let is_present = |number: &u16| changed.numbers().any(|present| present == *number);
    let contacts: Vec<_> =
        manifest.numbers().filter(is_present).map(|number| manifest.address(number)).collect();
    prepare_client(&client_directory, &authority, &manifest, &contacts, now)?;
    let mut nodes = Vec::new();
    for number in changed.numbers() {
        nodes.push(prepare_node(directory, &authority, (&changed, record.as_ref()), number, now)?);
    }
    if changed != manifest {
        changed.write(directory)?;
    }
    Ok(Prepared {
        directory: directory.clone(),
        nodes,
        leaving,
        init: record.is_none().then(|| init_arguments(&manifest)),
        client_directory,
        cluster: authority.cluster(),
        is_new,
        distance: options.distance,
        _lock: lock,
    })
}

/// Notes in the manifest which nodes have left, and which ones are new because more are wanted. Returns the nodes that
/// are to leave because fewer are wanted.
fn change_size(
    options: &UpOptions,
    record: Option<&ClusterRecord>,
    manifest: &mut Manifest,
) -> Result<Vec<NodeId>, UpError> {
    if let Some(record) = record {
        let former = record.layout.as_ref().map_or(&[][..], |layout| &layout.former);
        let has_left = |number: &u16| {
            let node = NodeId((*number).into());
            former.contains(&node) && record.living_member(&name_of(node)).is_none()
        };
        let left: Vec<u16> = manifest.numbers().filter(has_left).collect();
        manifest.left.extend(left);
    }
    let Some(wanted) = options.nodes else { return Ok(Vec::new()) };
    resize(manifest, record, wanted, |manifest, new| {
        let otherwise = "make another cluster with --dir and --base-port";
        check_ports(manifest, new.iter().copied(), otherwise)
    })
}

/// The arguments of `quoit init` for the initial nodes.
fn init_arguments(manifest: &Manifest) -> Vec<String> {
    let founders = manifest.numbers().filter(|number| !manifest.added.contains(number));
    let contacts = Vec::from_iter(founders.map(|number| manifest.address(number).to_string()));
    vec![
        "init".to_owned(),
        format!("--nodes={}", contacts.len()),
        format!("--rf={}", contacts.len().min(manifest.replication.into())),
        format!("--vnodes={}", manifest.vnodes.get()),
        format!("--contact={}", contacts.join(",")),
    ]
}

/// The newest cluster record in the directories of the nodes.
fn latest_record(directory: &Path, manifest: &Manifest) -> Option<ClusterRecord> {
    let configs = manifest.numbers().filter_map(|number| {
        let path = directory.join(format!("n{number}")).join(NODE_CONFIGURATION);
        // Skip nodes without a configuration. A wrong configuration is reported when it is read again.
        load_config(&path).ok()
    });
    configs.filter_map(|config| record_of(&config)).max_by_key(|record| record.epoch)
}

/// Locks the directory for this process. The system releases the lock when the process ends, however it ends.
pub(crate) fn lock(directory: &Path, file_name: &str) -> Result<File, UpError> {
    let path = directory.join(file_name);
    let file = File::create(&path).map_err(failed("written", &path))?;
    // A process that another thread of this program starts has a copy of all open files for a moment. A lock that was
    // just released is free only when this copy is closed.
    for _ in 0..LOCK_RETRIES {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_RETRY_PAUSE),
            Err(TryLockError::Error(source)) => return Err(failed("locked", &path)(source)),
        }
    }
    Err(UpError::Busy(directory.to_owned()))
}

/// Refuses a directory that contains other things. A directory that does not exist yet is fine.
fn check_place(directory: &Path) -> Result<(), UpError> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(failed("read", directory))?,
    };
    for entry in entries {
        let name = entry.map_err(failed("read", directory))?.file_name();
        if name != LOCK && name != temporary_name(MANIFEST).as_str() {
            let example = name.to_string_lossy().into_owned();
            return Err(UpError::NotOurs { directory: directory.to_owned(), example });
        }
    }
    Ok(())
}

fn check_ports(
    manifest: &Manifest,
    numbers: impl Iterator<Item = u16>,
    otherwise: &str,
) -> Result<(), UpError> {
    for number in numbers {
        let (udp, tcp) = (
            manifest.address(number),
            (manifest.http_address(number), manifest.s3_address(number)),
        );
        ports::check(NodeId(number.into()), udp, tcp, otherwise)?;
    }
    Ok(())
}

/// The new cluster that the options describe.
fn planned(options: &UpOptions) -> Result<Manifest, UpError> {
    let nodes = options.nodes.unwrap_or(NODES);
    let usual = REPLICATION.min(u8::try_from(nodes).unwrap_or(REPLICATION));
    let manifest = Manifest {
        nodes,
        replication: options.replication.unwrap_or(usual),
        vnodes: options.vnodes.unwrap_or(VnodeCount::DEFAULT),
        base_port: options.base_port.unwrap_or(BASE_PORT),
        added: Vec::new(),
        left: Vec::new(),
        datacenters: options.datacenters.unwrap_or(1),
        added_to: Vec::new(),
    };
    manifest.check().map_err(UpError::Option)?;
    distance::check(options.distance, manifest.datacenters)?;
    Ok(manifest)
}

/// Refuses options that contradict the existing cluster.
fn check_options(
    directory: &Path,
    options: &UpOptions,
    manifest: &Manifest,
) -> Result<(), UpError> {
    let vnodes = options.vnodes.map(VnodeCount::get);
    let pairs: [(&'static str, u64, Option<u64>); 4] = [
        ("--rf", manifest.replication.into(), options.replication.map(u64::from)),
        ("--base-port", manifest.base_port.into(), options.base_port.map(u64::from)),
        ("--vnodes", manifest.vnodes.get().into(), vnodes.map(u64::from)),
        ("--datacenters", manifest.datacenters.into(), options.datacenters.map(u64::from)),
    ];
    for (option, found, asked) in pairs {
        if let Some(asked) = asked
            && asked != found
        {
            let directory = directory.to_owned();
            return Err(UpError::Contradiction { directory, option, found, asked });
        }
    }
    distance::check(options.distance, manifest.datacenters)
}

fn open_authority(directory: &Path) -> Result<Authority, UpError> {
    // A certificate without a key or a secret is what is left of an authority. A new secret would be another cluster's.
    if !directory.join(AUTHORITY_CERTIFICATE).exists() {
        SharedSecret::create(&directory.join(SHARED_SECRET))?;
    }
    let authority = Authority::open(directory)?;
    write_if_missing(&directory.join(AUTHORITY_CERTIFICATE), authority.certificate_pem())?;
    Ok(authority)
}

fn prepare_client(
    directory: &Path,
    authority: &Authority,
    manifest: &Manifest,
    contacts: &[SocketAddr],
    now: SystemTime,
) -> Result<(), UpError> {
    prepare_credentials(directory, authority, &Subject::admin(), "client", now)?;
    let mut text = client_configuration(authority.cluster(), contacts);
    if manifest.datacenters > 1 {
        // A client needs it for local levels.
        let _ = writeln!(text, "datacenter = \"{}\"", manifest.datacenter_name(1));
    }
    let path = directory.join(CLIENT_CONFIGURATION);
    write_if_missing(&path, &text)?;
    replace_former_contacts(&path, manifest, contacts)
}

/// Lets the client's configuration name the present nodes, if it names some that have left. Everything else that people
/// have changed in the file stays.
fn replace_former_contacts(
    path: &Path,
    manifest: &Manifest,
    contacts: &[SocketAddr],
) -> Result<(), UpError> {
    #[derive(serde::Deserialize)]
    struct Line {
        contact_points: Vec<SocketAddr>,
    }
    let text = fs::read_to_string(path).map_err(failed("read", path))?;
    let former: Vec<SocketAddr> =
        manifest.all_addresses().filter(|address| !contacts.contains(address)).collect();
    let names_former = |line: &str| {
        toml::from_str::<Line>(line)
            .is_ok_and(|line| line.contact_points.iter().any(|address| former.contains(address)))
    };
    let Some(line) = text.lines().find(|line| names_former(line)) else { return Ok(()) };
    let present = format!("contact_points = {}", address_list(contacts));
    write_whole(path, &text.replace(line, &present))
}

fn prepare_node(
    directory: &Path,
    authority: &Authority,
    (manifest, record): (&Manifest, Option<&ClusterRecord>),
    number: u16,
    now: SystemTime,
) -> Result<PreparedNode, UpError> {
    let id = NodeId(number.into());
    let (of_authority, directory) = (directory, directory.join(id.to_string()));
    let config_path = directory.join(NODE_CONFIGURATION);
    fs::create_dir_all(&directory).map_err(failed("made", &directory))?;
    // A member of an earlier release stays known by its id alone, also if its folder is lost.
    let has_id =
        record.is_some_and(|it| it.member(id).is_some() && it.names().name_of(id).is_none());
    let mut tls = format!("secret_file = \"../{SHARED_SECRET}\"");
    if of_authority.join(AUTHORITY_KEY).exists() {
        let subject = if has_id { Subject::Node(id) } else { Subject::Named(name_of(id), None) };
        prepare_credentials(&directory, authority, &subject, "node", now)?;
        hand_out_secret(of_authority, &directory)?;
        tls = format!(
            "authority = \"{AUTHORITY_CERTIFICATE}\"\ncertificate = \"node.pem\"\nkey = \"node.key\""
        );
    }
    let known_by = if has_id { "id" } else { "name" };
    let text = config_text(authority.cluster(), manifest, (known_by, number), &tls);
    write_if_missing(&config_path, &text)?;
    let config = load_config(&config_path)?;
    let is_joining = manifest.added.contains(&number) && record_of(&config).is_none();
    Ok(PreparedNode { id, is_joining, config_path, config, log_path: directory.join("log.txt") })
}

pub(crate) fn load_config(path: &Path) -> Result<Config, ConfigError> {
    let mut environment = environment();
    environment.retain(|name, _| !is_of_one_node(name));
    Config::load(path, &environment)
}

/// Creates a certificate, its key, and a copy of the authority's certificate, if they are missing. They are valid as
/// long as the authority, because nobody renews the certificates of a cluster for trying.
pub(crate) fn prepare_credentials(
    directory: &Path,
    authority: &Authority,
    subject: &Subject,
    stem: &str,
    now: SystemTime,
) -> Result<(), UpError> {
    let certificate = directory.join(format!("{stem}.pem"));
    if !certificate.exists() {
        // A key without its certificate was left by an interrupted run.
        let key = directory.join(format!("{stem}.key"));
        match fs::remove_file(&key) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(source) => return Err(UpError::File { action: "removed", path: key, source }),
        }
        authority.issue(subject, AUTHORITY_DAYS, now)?.write(directory, stem)?;
    }
    write_if_missing(&directory.join(AUTHORITY_CERTIFICATE), authority.certificate_pem())
}

/// The configuration of a node, which is `known_by` its `id` or its `name`, with the settings `tls` in their section.
/// Each node has a rack of its own.
fn config_text(
    cluster: ClusterId,
    manifest: &Manifest,
    (known_by, number): (&str, u16),
    tls: &str,
) -> String {
    let s3 = manifest
        .s3_address(number)
        .map_or_else(String::new, |it| format!("\n[s3]\nlisten = \"{it}\"\n"));
    let contacts = Vec::from_iter(manifest.numbers().map(|other| manifest.address(other)));
    format!(
        r#"# Made by `quoit up`. `quoit serve --config FILE --check` shows all settings.

[node]
{known_by} = "n{number}"
data_directory = "data"
listen = "{}"
zone = "{}/r{number}"

[http]
listen = "{}"
data = true
{s3}
[tls]
{tls}

[cluster]
id = "{cluster}"
contacts = {}
"#,
        manifest.address(number),
        manifest.datacenter_name(number),
        manifest.http_address(number),
        address_list(&contacts),
    )
}

fn write_if_missing(path: &Path, text: &str) -> Result<(), UpError> {
    if path.exists() { Ok(()) } else { write_whole(path, text) }
}

/// Writes a file under a temporary name and renames it, so that no incomplete file is ever seen.
pub(crate) fn write_whole(path: &Path, text: &str) -> Result<(), UpError> {
    let name = path.file_name().map(|name| name.to_string_lossy()).unwrap_or_default();
    let temporary = path.with_file_name(temporary_name(&name));
    let write = || -> io::Result<()> {
        let mut file = File::create(&temporary)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        fs::rename(&temporary, path)
    };
    write().map_err(failed("written", path))
}

fn temporary_name(name: &str) -> String {
    format!("{name}.new")
}
