use std::fs;
use std::net::{TcpListener, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::time::SystemTime;

use quoit_client::ClientBuilder;
use quoit_gateway::HttpThread;
use quoit_sandbox::Ports;
use quoit_server::health::NodeHealth;
use quoit_storage_files::disk::FileDisk;

use super::manifest::Manifest;
use super::*;
use crate::config::Config;
use crate::credentials;

/// The folder and the ports of a test.
struct Site {
    directory: tempfile::TempDir,
    ports: Ports,
}

impl Site {
    fn new() -> Self {
        Self { directory: tempfile::tempdir().unwrap(), ports: Ports::claim() }
    }

    fn path(&self) -> &Path {
        self.directory.path()
    }

    fn options(&self) -> UpOptions {
        UpOptions {
            directory: self.path().join("cluster"),
            nodes: None,
            replication: None,
            base_port: Some(self.ports.base()),
            vnodes: None,
            datacenters: None,
            distance: None,
        }
    }
}

/// Each test holds this lock, so that only one runs at a time. A child process has all open files of this process
/// until it executes its program. With several tests at once, a lock could therefore seem taken, and a program that
/// was just written could be "busy".
static ALONE: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// Writes a shell script that replaces `quoit`.
fn program(directory: &Path, script: &str) -> PathBuf {
    let path = directory.join("program");
    fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    path
}

/// Starts an HTTP server that answers as a node that is ready.
fn serve(config: &Config) -> HttpThread {
    let health = NodeHealth::new();
    health.set_ready();
    let (server, api) = crate::endpoints::tests::open(config.http.listen, health).unwrap();
    server.start(api).unwrap()
}

/// Locks a node's data directory, as a node does that was started by hand.
fn lock(config: &Config) -> FileDisk {
    FileDisk::open(&config.node.data_directory).unwrap()
}

fn zones(nodes: &[PreparedNode]) -> Vec<String> {
    nodes.iter().map(|node| node.config.cluster.members[0].zone.to_string()).collect()
}

/// All files below a directory, with their content.
fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.append(&mut files(&path));
        } else {
            found.insert(path.clone(), fs::read(&path).unwrap());
        }
    }
    found
}

#[test]
fn the_directory_is_created_once_and_then_reused() {
    let _alone = ALONE.blocking_lock();
    let site = Site::new();
    let options = site.options();
    let first = prepare(&options).unwrap();
    assert!(first.is_new);
    for (index, node) in first.nodes.iter().enumerate() {
        let config = &node.config;
        assert_eq!(config.node.label(), format!("n{}", index + 1));
        assert_eq!(config.cluster.id, first.cluster);
        credentials::check(config, SystemTime::now()).unwrap();
    }
    assert_eq!(zones(&first.nodes), ["local/r1", "local/r2", "local/r3"]);
    let base_port = options.base_port.unwrap();
    assert_eq!(first.nodes[2].config.http.listen.port(), base_port + 2 + HTTP_PORT_OFFSET);
    let made = files(&options.directory);
    assert!(made.contains_key(&first.client_directory.join("client.toml")));
    // Older programs refuse this field.
    let manifest = fs::read_to_string(options.directory.join("up.toml")).unwrap();
    assert!(!manifest.contains("datacenters"), "{manifest}");
    drop(first);

    let second = prepare(&options).unwrap();
    assert!(!second.is_new);
    assert_eq!(files(&options.directory), made);
}

#[test]
fn an_interrupted_preparation_is_continued() {
    let _alone = ALONE.blocking_lock();
    let site = Site::new();
    let options = site.options();
    let cluster = prepare(&options).unwrap().cluster;
    for lost in ["authority.pem", "n3/quoit.toml", "client/client.toml", "client/client.pem"] {
        fs::remove_file(options.directory.join(lost)).unwrap();
    }
    let again = prepare(&options).unwrap();
    assert_eq!(again.cluster, cluster);
    credentials::check(&again.nodes[2].config, SystemTime::now()).unwrap();
}

#[test]
fn the_client_is_told_the_present_nodes_once_others_have_left() {
    let _alone = ALONE.blocking_lock();
    let site = Site::new();
    let options = site.options();
    prepare(&options).unwrap();
    let path = options.directory.join("client/client.toml");
    let before = format!("# mine\n{}", fs::read_to_string(&path).unwrap());
    fs::write(&path, &before).unwrap();
    prepare(&options).unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), before);

    let mut manifest = Manifest::read(&options.directory).unwrap().unwrap();
    manifest.left = vec![1];
    manifest.write(&options.directory).unwrap();
    prepare(&options).unwrap();
    let gone = format!("\"{}\", ", manifest.address(1));
    assert!(before.contains(&gone), "{before}");
    assert_eq!(fs::read_to_string(&path).unwrap(), before.replace(&gone, ""));
}

#[test]
fn options_that_contradict_the_existing_cluster_are_refused() {
    let _alone = ALONE.blocking_lock();
    let site = Site::new();
    let first = UpOptions { nodes: Some(2), ..site.options() };
    assert!(prepare(&first).unwrap().init.unwrap().contains(&"--rf=2".to_owned()));
    prepare(&first).unwrap();
    let found = first.base_port.unwrap();
    let other = UpOptions { base_port: Some(found + 8), ..first.clone() };
    let error = prepare(&other).unwrap_err().to_string();
    let expected = format!("a cluster with --base-port {found}, and --base-port {}", found + 8);
    assert!(error.contains(&expected), "{error}");
    let other = UpOptions { replication: Some(1), ..first.clone() };
    assert!(matches!(prepare(&other), Err(UpError::Contradiction { option: "--rf", .. })));
    let other = UpOptions { datacenters: Some(2), ..first.clone() };
    let error = prepare(&other).unwrap_err().to_string();
    assert!(error.contains("a cluster with --datacenters 1, and --datacenters 2"), "{error}");
    let other = UpOptions { distance: Some(Duration::ZERO), ..first };
    let error = prepare(&other).unwrap_err().to_string();
    assert!(error.contains("this cluster has only one"), "{error}");
}

#[test]
fn nodes_are_divided_evenly_over_datacenters_also_those_that_join_later() {
    let _alone = ALONE.blocking_lock();
    let site = Site::new();
    let first = UpOptions { nodes: Some(5), datacenters: Some(2), ..site.options() };
    let initial = zones(&prepare(&first).unwrap().nodes);
    assert_eq!(initial, ["dc1/r1", "dc1/r2", "dc1/r3", "dc2/r4", "dc2/r5"]);

    let client = fs::read_to_string(first.directory.join("client/client.toml")).unwrap();
    assert!(client.ends_with("\ndatacenter = \"dc1\"\n"), "{client}");
    ClientBuilder::from_directory(first.directory.join("client")).unwrap();

    let more = UpOptions { nodes: Some(7), datacenters: None, ..first.clone() };
    drop(prepare(&more).unwrap());
    // The next start needs no option. A lost configuration is written again with the same zone.
    fs::remove_file(first.directory.join("n6/quoit.toml")).unwrap();
    let again = UpOptions { nodes: None, datacenters: None, ..first.clone() };
    let nodes = prepare(&again).unwrap().nodes;
    assert_eq!(zones(&nodes[5..]), ["dc2/r6", "dc1/r7"]);
    let other = UpOptions { datacenters: Some(3), ..first };
    assert!(matches!(prepare(&other), Err(UpError::Contradiction { option: "--datacenters", .. })));
}

#[test]
fn more_nodes_get_directories_with_which_they_join() {
    let _alone = ALONE.blocking_lock();
    let site = Site::new();
    let first = UpOptions { nodes: Some(1), ..site.options() };
    drop(prepare(&first).unwrap());
    let initial = files(&first.directory);
    let more = UpOptions { nodes: Some(3), ..first.clone() };
    let grown = prepare(&more).unwrap();
    assert!(!grown.is_new && grown.leaving.is_empty());
    let ids: Vec<_> = grown.nodes.iter().map(|node| node.id.0).collect();
    assert_eq!(ids, [1, 2, 3]);
    let address = |index: usize| grown.nodes[index].config.node.listen.clone();
    assert_eq!(grown.nodes[2].config.cluster.contacts, [0, 1, 2].map(address));
    assert_eq!(grown.nodes[2].config.cluster.members[0].zone.rack, "r3");
    drop(grown);
    // The files of the first node stay, and the next start needs no option.
    let all = files(&first.directory);
    for (path, content) in initial.iter().filter(|(path, _)| !path.ends_with("up.toml")) {
        assert_eq!(all.get(path), Some(content), "{}", path.display());
    }
    assert_eq!(prepare(&UpOptions { nodes: None, ..first.clone() }).unwrap().nodes.len(), 3);
    let error = prepare(&first).unwrap_err().to_string();
    assert!(error.contains("start the cluster once without --nodes"), "{error}");
}

#[test]
fn impossible_options_are_refused_before_anything_is_made() {
    let _alone = ALONE.blocking_lock();
    let site = Site::new();
    let base = site.options();
    for options in [
        UpOptions { nodes: Some(0), ..base.clone() },
        UpOptions { nodes: Some(2), replication: Some(3), ..base.clone() },
        UpOptions { base_port: Some(65_500), ..base.clone() },
        UpOptions { datacenters: Some(0), ..base.clone() },
        UpOptions { datacenters: Some(4), ..base.clone() },
        UpOptions { datacenters: Some(17), nodes: Some(20), ..base.clone() },
        UpOptions { distance: Some(Duration::from_millis(40)), ..base.clone() },
        UpOptions {
            datacenters: Some(2),
            distance: Some(Duration::from_millis(2_001)),
            ..base.clone()
        },
    ] {
        assert!(matches!(prepare(&options), Err(UpError::Option(_))));
    }
    prepare(&base).unwrap();
}

#[test]
fn a_directory_with_other_files_is_refused() {
    let _alone = ALONE.blocking_lock();
    let site = Site::new();
    let options = site.options();
    fs::create_dir(&options.directory).unwrap();
    fs::write(options.directory.join("thesis.txt"), "mine").unwrap();
    let error = prepare(&options).unwrap_err().to_string();
    assert!(error.contains("thesis.txt"), "{error}");
}

#[test]
fn a_second_up_in_the_same_directory_is_refused() {
    let _alone = ALONE.blocking_lock();
    let site = Site::new();
    let options = site.options();
    let _first = prepare(&options).unwrap();
    assert!(matches!(prepare(&options), Err(UpError::Busy(_))));
}

#[test]
fn with_a_port_in_use_nothing_is_created() {
    let _alone = ALONE.blocking_lock();
    let site = Site::new();
    let options = site.options();
    let port = options.base_port.unwrap() + 2 + HTTP_PORT_OFFSET;
    let _taken = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let error = prepare(&options).unwrap_err().to_string();
    assert!(error.contains(&format!("TCP port 127.0.0.1:{port} of n3")), "{error}");
    assert!(!options.directory.exists());
    let others = Ports::claim();
    let elsewhere = UpOptions { base_port: Some(others.base()), ..options };
    assert!(prepare(&elsewhere).unwrap().is_new);
}

#[tokio::test]
async fn with_a_port_in_use_no_process_is_started() {
    let _alone = ALONE.lock().await;
    let site = Site::new();
    let options = UpOptions { nodes: Some(1), ..site.options() };
    let base_port = options.base_port.unwrap();
    let program = program(site.path(), "touch \"$0.started\"");
    let prepared = prepare(&options).unwrap();
    let _taken = UdpSocket::bind(("127.0.0.1", base_port)).unwrap();
    let error = Cluster::start(prepared, &program).await.err().unwrap();
    let text = error.to_string();
    assert!(text.contains(&format!("UDP port 127.0.0.1:{base_port} of n1")), "{text}");
    assert!(!site.path().join("program.started").exists());
}

#[tokio::test]
async fn the_error_for_a_node_that_dies_at_once_has_the_end_of_its_log() {
    let _alone = ALONE.lock().await;
    let site = Site::new();
    let options = UpOptions { nodes: Some(1), ..site.options() };
    let program = program(site.path(), "echo no such luck >&2; exit 3");
    let mut cluster = Cluster::start(prepare(&options).unwrap(), &program).await.unwrap();
    let error = cluster.wait_ready(READY_TIMEOUT).await.unwrap_err().to_string();
    assert!(error.contains("exit status: 3"), "{error}");
    assert!(error.contains("  no such luck"), "{error}");
    cluster.stop(|notice| panic!("nobody was left: {notice}")).await;
}

#[tokio::test]
async fn the_distance_may_differ_at_each_start() {
    let _alone = ALONE.lock().await;
    let site = Site::new();
    let base = UpOptions { nodes: Some(2), datacenters: Some(2), ..site.options() };
    let program = program(site.path(), "echo \"distance <$QUOIT_NODE_DISTANCE_MS>\"; exit 3");
    for (distance, expected) in [(Some(40), "<40>"), (Some(1_500), "<1500>"), (None, "<>")] {
        let options = UpOptions { distance: distance.map(Duration::from_millis), ..base.clone() };
        let mut cluster = Cluster::start(prepare(&options).unwrap(), &program).await.unwrap();
        let error = cluster.wait_ready(READY_TIMEOUT).await.unwrap_err().to_string();
        assert!(error.ends_with(&format!("distance {expected}")), "{error}");
        cluster.stop(|_| {}).await;
    }
}

#[test]
fn a_dead_node_is_started_again_with_the_distance_of_the_others() {
    let died = |distance| Notice::Died {
        node: NodeId(2),
        status: "killed".to_owned(),
        config: PathBuf::from("n2/quoit.toml"),
        distance,
    };
    let command = |distance| died(distance).to_string().split('`').nth(1).unwrap().to_owned();
    let plain = command(None);
    assert!(!plain.contains("DISTANCE"), "{plain}");
    let delayed = command(Some(Duration::from_millis(40)));
    assert_eq!(delayed, format!("QUOIT_NODE_DISTANCE_MS=40 {plain}"));
}

#[tokio::test]
async fn nodes_become_ready_die_and_stop() {
    let _alone = ALONE.lock().await;
    let site = Site::new();
    let options = UpOptions { nodes: Some(2), ..site.options() };
    // Like a node, this program runs until its input ends.
    let program = program(site.path(), "exec cat");
    let mut cluster = Cluster::start(prepare(&options).unwrap(), &program).await.unwrap();
    assert!(matches!(
        cluster.wait_ready(Duration::from_millis(100)).await,
        Err(UpError::NotReady { reasons, .. }) if reasons.len() == 2
    ));
    let _servers: Vec<_> = cluster.nodes().iter().map(|node| serve(&node.config)).collect();
    cluster.wait_ready(READY_TIMEOUT).await.unwrap();

    let mut told = Vec::new();
    cluster.stop(|notice| told.push(notice)).await;
    assert_eq!(told.len(), 4);
    assert_eq!(told[0], Notice::Stopping(2));
    assert!(told.iter().any(|notice| matches!(notice, Notice::Stopped(NodeId(2), _))));
    assert_eq!(told[3], Notice::AllStopped);
}

#[tokio::test]
async fn a_node_that_dies_later_is_reported_and_the_others_continue() {
    let _alone = ALONE.lock().await;
    let site = Site::new();
    let options = UpOptions { nodes: Some(2), ..site.options() };
    // The second node dies when a file appears; the first one lives.
    let script = "case \"$4\" in */n2/*) while [ ! -e \"$0.die\" ]; do sleep 0.02; done; exit 7;; \
        esac; exec cat";
    let program = program(site.path(), script);
    let mut cluster = Cluster::start(prepare(&options).unwrap(), &program).await.unwrap();
    fs::write(site.path().join("program.die"), "").unwrap();
    let (first, mut notices) = tokio::sync::mpsc::unbounded_channel();
    tokio::select! {
        _ = cluster.watch(|notice| first.send(notice).unwrap()) => panic!("n1 lives"),
        notice = notices.recv() => {
            let notice = notice.unwrap();
            assert!(matches!(notice, Notice::Died { node: NodeId(2), .. }), "{notice}");
            assert!(notice.to_string().contains("exit status: 7"), "{notice}");
            assert!(notice.to_string().contains("n2/quoit.toml"), "{notice}");
        }
    }
    let mut told = Vec::new();
    cluster.stop(|notice| told.push(notice)).await;
    assert!(told.iter().any(|notice| matches!(notice, Notice::Stopped(NodeId(1), _))));
}

#[tokio::test]
async fn a_node_that_already_runs_belongs_to_the_cluster_and_is_not_stopped() {
    let _alone = ALONE.lock().await;
    let site = Site::new();
    let options = UpOptions { nodes: Some(2), ..site.options() };
    let prepared = prepare(&options).unwrap();
    let by_hand = prepared.nodes[1].config.clone();
    let _running = (lock(&by_hand), serve(&by_hand));
    let program = program(site.path(), "exec cat");
    let mut cluster = Cluster::start(prepared, &program).await.unwrap();
    let other = ManualNode {
        node: NodeId(2),
        process: Some(std::process::id()),
        data_directory: by_hand.node.data_directory.clone(),
    };
    assert_eq!(cluster.manual_nodes().collect::<Vec<_>>(), [&other]);
    assert_eq!(cluster.process_ids().count(), 2);
    let _first = serve(&cluster.nodes()[0].config);
    cluster.wait_ready(READY_TIMEOUT).await.unwrap();

    let mut told = Vec::new();
    cluster.stop(|notice| told.push(notice)).await;
    assert_eq!(told[0], Notice::Stopping(1));
    assert!(matches!(told[1], Notice::Stopped(NodeId(1), _)));
    assert_eq!(told[2..], [Notice::StillRuns(other)]);
    assert!(told[2].to_string().ends_with(&format!("`kill {}`", std::process::id())));
}

#[tokio::test]
async fn a_node_that_is_started_by_hand_later_belongs_to_the_cluster() {
    let _alone = ALONE.lock().await;
    let site = Site::new();
    let options = UpOptions { nodes: Some(2), ..site.options() };
    let program = program(site.path(), "case \"$4\" in */n2/*) exit 7;; esac; exec cat");
    let mut cluster = Cluster::start(prepare(&options).unwrap(), &program).await.unwrap();
    let by_hand = cluster.nodes()[1].config.clone();
    let (told, mut notices) = tokio::sync::mpsc::unbounded_channel();
    let _running = tokio::select! {
        _ = cluster.watch(|notice| told.send(notice).unwrap()) => panic!("n1 lives"),
        running = async {
            let died = notices.recv().await.unwrap();
            assert!(matches!(died, Notice::Died { node: NodeId(2), .. }), "{died}");
            let running = (lock(&by_hand), serve(&by_hand));
            let taken_in = notices.recv().await.unwrap();
            assert!(
                matches!(taken_in, Notice::StartedByHand(ManualNode { node: NodeId(2), .. })),
                "{taken_in}"
            );
            running
        } => running,
    };
    let mut last = None;
    cluster.stop(|notice| last = Some(notice)).await;
    assert!(
        matches!(last, Some(Notice::StillRuns(ManualNode { node: NodeId(2), .. }))),
        "{last:?}"
    );
}

#[tokio::test]
async fn the_cluster_has_died_only_if_nodes_started_by_hand_have_ended_too() {
    let _alone = ALONE.lock().await;
    let site = Site::new();
    let options = UpOptions { nodes: Some(1), ..site.options() };
    let script = "while [ ! -e \"$0.die\" ]; do sleep 0.02; done; exit 7";
    let program = program(site.path(), script);
    let mut cluster = Cluster::start(prepare(&options).unwrap(), &program).await.unwrap();
    // The node that was started by hand does not answer by HTTP yet.
    let by_hand = lock(&cluster.nodes()[0].config);
    fs::write(site.path().join("program.die"), "").unwrap();
    let (told, mut notices) = tokio::sync::mpsc::unbounded_channel();
    tokio::select! {
        error = cluster.watch(|notice| told.send(notice).unwrap()) => panic!("{error}"),
        taken_in = async {
            notices.recv().await.unwrap();
            notices.recv().await.unwrap()
        } => assert!(matches!(taken_in, Notice::StartedByHand(_)), "{taken_in}"),
    }
    drop(by_hand);
    assert!(matches!(cluster.watch(|_| {}).await, UpError::AllDied(_)));
}

#[tokio::test]
async fn a_node_that_ends_while_the_cluster_starts_is_started_again() {
    let _alone = ALONE.lock().await;
    let site = Site::new();
    let options = UpOptions { nodes: Some(1), ..site.options() };
    let prepared = prepare(&options).unwrap();
    let ending = lock(&prepared.nodes[0].config);
    let program = program(site.path(), "echo started anew >&2; exit 3");
    let mut cluster = Cluster::start(prepared, &program).await.unwrap();
    drop(ending);
    let error = cluster.wait_ready(READY_TIMEOUT).await.unwrap_err().to_string();
    assert!(error.contains("started anew"), "{error}");
}
