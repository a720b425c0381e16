//! Tests of the library against fake nodes in this process, which use real QUIC.

mod conditional;
mod fake;
mod indexes;
mod large;
mod members;
mod pages;
mod registers;
mod shards;
mod tables;

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use fake::{Authority, CLUSTER, FakeCluster, Reaction, failure};
use quoit_client::{
    Client, ClientBuilder, ConflictPolicy, ConnectError, Context, FailureCode, Format, Kind,
    LastWriter, Level, Max, NodeId, Profile, ReadError, RetryPolicy, ScanRange, Session,
    StatusError, Table, TableError, TableOptions, TypedError, WriteError, blocking,
};
use quoit_protocol::ClientRequest;

/// Starts a cluster of `count` nodes, and connects a client to it.
async fn with_client(
    count: u64,
    react: impl Fn(NodeId, &ClientRequest) -> Reaction + Send + Sync + 'static,
) -> (FakeCluster, Client) {
    let authority = Authority::new();
    let cluster = FakeCluster::start(&authority, count, react);
    let client = cluster.builder(&authority).connect().await.expect("the nodes run");
    (cluster, client)
}

/// Starts a cluster of `count` nodes, and opens its table `t`.
async fn with_table(
    count: u64,
    react: impl Fn(NodeId, &ClientRequest) -> Reaction + Send + Sync + 'static,
) -> (FakeCluster, Table) {
    let (cluster, client) = with_client(count, react).await;
    (cluster, client.table("t").await.expect("the nodes have this table"))
}

/// Creates a table with this policy.
async fn table_of(client: &Client, policy: ConflictPolicy) -> Table {
    let options = TableOptions { policy, ..TableOptions::default() };
    client.create_table("made", options).await.expect("all nodes are up");
    client.table("made").await.expect("it was just made")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_value_is_read_until_it_is_deleted() {
    let (_cluster, client) = with_client(3, |_, _| Reaction::Serve).await;
    let table = client.table("t").await.unwrap();
    let written = table.put("alice", "3 apples", &Context::none()).await.unwrap();
    assert_eq!(written.acknowledged, 2);
    let reading = table.get("alice").await.unwrap();
    assert_eq!(reading.single().unwrap().bytes, "3 apples");
    table.delete("alice", &Context::none()).await.unwrap();
    assert!(table.get("alice").await.unwrap().is_absent());
    client.clone().close().await;
    assert_eq!(table.get("alice").await, Err(ReadError::Closed));
}

#[tokio::test]
async fn a_client_that_closes_tells_its_node() {
    let authority = Authority::new();
    let cluster = FakeCluster::start(&authority, 1, |_, _| Reaction::Serve);
    for number in 1..=5 {
        let client = cluster.builder(&authority).connect().await.unwrap();
        client.table("t").await.unwrap().get("k").await.unwrap();
        client.close().await;
        // Before the idle timeout ends the connection.
        let told = tokio::time::timeout(Duration::from_secs(4), cluster.explicit_closes(number));
        told.await.expect("the node was told");
    }
}

#[tokio::test]
async fn many_requests_at_once_are_all_answered() {
    let (cluster, table) = with_table(3, |_, _| Reaction::Serve).await;
    let mut tasks = tokio::task::JoinSet::new();
    for number in 0..500 {
        let table = table.clone();
        tasks.spawn(async move {
            let key = format!("key {number}");
            table.put(&key, key.clone(), &Context::none()).await.unwrap();
            assert_eq!(table.get(&key).await.unwrap().single().unwrap().bytes, key);
        });
    }
    tasks.join_all().await;
    assert_eq!(cluster.items(), 500);
}

#[tokio::test]
async fn a_large_value_travels_on_a_stream_of_its_own() {
    let (_cluster, table) = with_table(1, |_, _| Reaction::Serve).await;
    let value: Vec<u8> = (0..1 << 20).map(|at: u32| at.to_le_bytes()[1]).collect();
    table.put("large", value.clone(), &Context::none()).await.unwrap();
    assert_eq!(table.get("large").await.unwrap().single().unwrap().bytes, value);
}

#[tokio::test]
async fn a_value_over_the_limit_is_not_sent() {
    let (_cluster, table) = with_table(1, |_, _| Reaction::Serve).await;
    let error = table.put("k", vec![0; (4 << 20) + 1], &Context::none()).await.unwrap_err();
    assert!(!error.is_unknown());
    assert_eq!(
        error.to_string(),
        "not written: the value has 4194305 bytes, but the cluster takes at most 4194304"
    );
}

#[tokio::test]
async fn a_read_survives_a_node_that_hangs_up() {
    let hung = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&hung);
    let (_cluster, table) = with_table(3, move |_, request| {
        let first =
            matches!(request, ClientRequest::Get(_)) && count.fetch_add(1, Ordering::SeqCst) == 0;
        if first { Reaction::Hang } else { Reaction::Serve }
    })
    .await;
    assert!(table.get("k").await.unwrap().is_absent());
    assert!(hung.load(Ordering::SeqCst) >= 2);
}

#[tokio::test]
async fn a_write_is_unknown_when_its_node_hangs_up_and_sent_again_if_idempotent() {
    let writes = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&writes);
    let (_cluster, table) = with_table(3, move |_, request| {
        let hang = matches!(request, ClientRequest::Write(_))
            && count.fetch_add(1, Ordering::SeqCst).is_multiple_of(2);
        if hang { Reaction::Hang } else { Reaction::Serve }
    })
    .await;
    let error = table.put("k", "v", &Context::none()).await.unwrap_err();
    assert!(error.is_unknown(), "{error}");
    assert!(error.to_string().contains("hung up"), "{error}");
    assert_eq!(writes.load(Ordering::SeqCst), 1);
    writes.store(0, Ordering::SeqCst);
    table.idempotent(true).put("k", "v", &Context::none()).await.unwrap();
    assert_eq!(writes.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn a_request_to_a_silent_node_ends_at_its_deadline() {
    let (_cluster, client) = with_client(1, |_, request| match request {
        ClientRequest::Get(_) | ClientRequest::Write(_) => Reaction::Ignore,
        _ => Reaction::Serve,
    })
    .await;
    let table = client.table("t").await.unwrap().with_timeout(Duration::from_millis(200));
    let start = Instant::now();
    let error = table.get("k").await.unwrap_err();
    assert!(matches!(error, ReadError::Timeout { .. }), "{error}");
    let error = table.put("k", "v", &Context::none()).await.unwrap_err();
    assert!(error.is_unknown(), "{error}");
    assert!(start.elapsed() < Duration::from_secs(2));
}

#[tokio::test]
#[ignore = "slow: .ci/deep scenarios"]
async fn abandoned_requests_do_not_count_towards_the_limit() {
    let (_cluster, table) = with_table(1, |_, request| match request {
        ClientRequest::Write(_) => Reaction::Ignore,
        _ => Reaction::Serve,
    })
    .await;
    let none = Context::none();
    for _ in 0..20_000 {
        let write = table.put("k", "v", &none);
        assert!(tokio::time::timeout(Duration::ZERO, write).await.is_err());
    }
    assert!(table.get("k").await.unwrap().is_absent());
}

#[tokio::test]
async fn connecting_ends_after_its_timeout() {
    let authority = Authority::new();
    let cluster = FakeCluster::start(&authority, 1, |_, _| Reaction::Serve);
    // A socket that never answers.
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let builder = cluster.builder(&authority).contact_points([silent.local_addr().unwrap()]);
    let start = Instant::now();
    let error = builder.connect_timeout(Duration::from_millis(100)).connect().await.unwrap_err();
    assert!(matches!(error, ConnectError::Unreachable(_)), "{error}");
    assert!(start.elapsed() < Duration::from_secs(2));
}

#[tokio::test]
async fn reads_succeed_at_another_node_if_one_sends_garbage() {
    let (_cluster, table) = with_table(2, |node, request| {
        let bad = node == NodeId(2) && matches!(request, ClientRequest::Get(_));
        if bad { Reaction::Garbage } else { Reaction::Serve }
    })
    .await;
    for _ in 0..20 {
        assert!(table.get("k").await.unwrap().is_absent());
    }
}

#[tokio::test]
async fn a_damaged_value_is_never_shown() {
    let (_cluster, table) = with_table(2, |_, _| Reaction::Damage).await;
    table.put("k", "v", &Context::none()).await.unwrap();
    let error = table.get("k").await.unwrap_err();
    assert!(matches!(error, ReadError::Damaged { .. }), "{error}");
}

#[tokio::test]
async fn a_refusal_says_what_to_do() {
    let (_cluster, table) = with_table(1, |_, request| match request {
        ClientRequest::Write(_) => {
            Reaction::Refuse(failure(FailureCode::TooManySiblings, false, "32 siblings"))
        }
        ClientRequest::Get(_) => {
            Reaction::Refuse(failure(FailureCode::Unavailable, false, "n2 and n3 are down"))
        }
        _ => Reaction::Serve,
    })
    .await;
    let error = table.put("k", "v", &Context::none()).await.unwrap_err();
    assert_eq!(error, WriteError::TooManySiblings { message: "32 siblings".into() });
    let error = table.get("k").await.unwrap_err();
    assert_eq!((error.answered(), error.required()), (Some(1), Some(2)), "{error}");
}

#[tokio::test]
async fn another_protocol_version_is_named() {
    let authority = Authority::new();
    let cluster = FakeCluster::start(&authority, 1, |_, _| {
        let text = "this node speaks versions 2 to 3; the client speaks 1: upgrade the client";
        Reaction::Refuse(failure(FailureCode::Protocol, false, text))
    });
    let error = cluster.builder(&authority).connect().await.unwrap_err();
    assert!(error.to_string().contains("versions 2 to 3"), "{error}");
}

#[tokio::test]
async fn a_node_of_another_authority_is_refused_and_so_is_a_stranger() {
    let (authority, other) = (Authority::new(), Authority::new());
    let cluster = FakeCluster::start(&authority, 1, |_, _| Reaction::Serve);
    let start = Instant::now();
    let error = cluster.builder(&other).connect().await.unwrap_err();
    assert!(error.to_string().contains("the node's certificate is not accepted"), "{error}");
    assert!(error.to_string().contains("if it belongs to another cluster"), "{error}");

    let mut identity = other.client();
    identity.authority_pem = authority.client().authority_pem;
    let error = cluster.builder(&authority).identity(identity).connect().await.unwrap_err();
    assert!(error.to_string().contains("the node does not accept this client"), "{error}");
    assert!(start.elapsed() < Duration::from_secs(3), "it is told at once");
}

#[tokio::test]
async fn the_error_for_an_expired_certificate_has_dates() {
    let authority = Authority::new();
    let cluster = FakeCluster::start(&authority, 1, |_, _| Reaction::Serve);
    let builder = cluster.builder(&authority).identity(authority.client_until(2021));
    let error = builder.connect().await.unwrap_err().to_string();
    assert!(error.contains("is not valid after 2021-01-01 00:00:00 UTC"), "{error}");
    assert!(!error.contains("UNIX"), "{error}");
}

#[tokio::test]
async fn a_partition_is_scanned_page_by_page() {
    let (_cluster, table) = with_table(3, |_, _| Reaction::Serve).await;
    for number in 0..1_203 {
        table.put(("p", format!("{number:05}")), "v", &Context::none()).await.unwrap();
    }
    table.put(("q", "00000"), "v", &Context::none()).await.unwrap();
    let items = table.scan("p", ScanRange::default()).collect().await.unwrap();
    assert_eq!(items.len(), 1_203);
    assert!(items.is_sorted_by(|a, b| a.key.sort < b.key.sort));
    let range = ScanRange { from: "00100".into(), to: Some("01100".into()), limit: Some(700) };
    let items = table.scan("p", range).collect().await.unwrap();
    assert_eq!((items.len(), &items[0].key.sort[..]), (700, &b"00100"[..]));

    let mut items = table.export().collect().await.unwrap();
    items.sort_by(|a, b| a.key.cmp(&b.key));
    items.dedup_by(|a, b| a.key == b.key);
    assert_eq!(items.len(), 1_204);
}

#[tokio::test]
async fn a_new_table_is_found_although_some_nodes_do_not_know_it_yet() {
    let authority = Authority::new();
    let cluster = FakeCluster::start(&authority, 3, |_, _| Reaction::Serve);
    let client = cluster.builder(&authority).connect().await.unwrap();
    let other = cluster.builder(&authority).connect().await.unwrap();
    cluster.answer_outdated(3);
    other.create_table("u", TableOptions::default()).await.unwrap();
    assert_eq!(client.table("u").await.unwrap().name(), "u");
}

#[tokio::test]
async fn tables_are_created_and_dropped() {
    let (_cluster, client) = with_client(3, |_, _| Reaction::Serve).await;
    let error = client.table("u").await.unwrap_err();
    assert_eq!(error, TableError::Unknown { name: "u".into(), known: vec!["t".into()] });
    let record = client.create_table("u", TableOptions::default()).await.unwrap();
    assert!(record.table("u").is_some());
    let table = client.table("u").await.unwrap();
    table.put("k", "v", &Context::none()).await.unwrap();
    client.drop_table("u").await.unwrap();
    let error = table.get("k").await.unwrap_err();
    assert_eq!(error, ReadError::UnknownTable { table: "u".into() });
    let error = client.create_table("no spaces", TableOptions::default()).await.unwrap_err();
    assert!(error.to_string().contains("no spaces"), "{error}");
    assert!(std::error::Error::source(&error).is_none(), "it would be told twice");
    let error = client.status(NodeId(9)).await.unwrap_err();
    assert_eq!(error, StatusError::UnknownNode(NodeId(9)));
}

#[tokio::test]
async fn a_directory_contains_everything_that_a_client_needs() {
    let authority = Authority::new();
    let cluster = FakeCluster::start(&authority, 1, |_, _| Reaction::Serve);
    let directory = tempfile::tempdir().unwrap();
    let error = ClientBuilder::from_directory(directory.path()).unwrap_err();
    assert!(matches!(&error, ConnectError::File { path, .. } if path.ends_with("client.toml")));
    cluster.write_directory(directory.path(), &authority.client());
    let client: Client =
        ClientBuilder::from_directory(directory.path()).unwrap().connect().await.unwrap();
    assert_eq!(client.record().cluster, CLUSTER);
    let file = directory.path().join("client.toml");
    let text = fs::read_to_string(&file).unwrap();
    fs::write(&file, format!("{text}colour = \"red\"\n")).unwrap();
    let error = ClientBuilder::from_directory(directory.path()).unwrap_err();
    let text = error.to_string();
    assert!(text.contains("client.toml") && text.contains("colour"), "{text}");
}

#[tokio::test]
async fn a_directory_may_say_where_its_client_is() {
    let authority = Authority::new();
    let cluster = FakeCluster::start(&authority, 1, |_, _| Reaction::Serve);
    let directory = tempfile::tempdir().unwrap();
    cluster.write_directory(directory.path(), &authority.client());
    let file = directory.path().join("client.toml");
    let text = fs::read_to_string(&file).unwrap();
    let with = |place: &str| {
        fs::write(&file, format!("{text}{place}\n")).unwrap();
        ClientBuilder::from_directory(directory.path())
    };
    for place in ["datacenter = \"dc7\"", "datacenter = \"dc7\"\nrack = \"r1\""] {
        let builder = with(place).unwrap();
        assert!(format!("{builder:?}").contains("datacenter: Some(\"dc7\")"), "{builder:?}");
        builder.connect().await.unwrap();
    }
    let error = with("rack = \"r1\"").unwrap_err().to_string();
    assert!(error.contains("name the datacenter as well"), "{error}");
}

#[tokio::test]
async fn a_running_client_goes_on_with_the_certificates_that_its_files_have_now() {
    let (former, new) = (Authority::new(), Authority::new());
    let is_hanging_up = Arc::new(AtomicBool::new(false));
    let hangs_up = Arc::clone(&is_hanging_up);
    let cluster = FakeCluster::start(&former, 1, move |_, request| match request {
        ClientRequest::Get(_) if hangs_up.swap(false, Ordering::SeqCst) => Reaction::Hang,
        _ => Reaction::Serve,
    });
    let directory = tempfile::tempdir().unwrap();
    cluster.write_directory(directory.path(), &former.client());
    let client = ClientBuilder::from_directory(directory.path()).unwrap().connect().await.unwrap();
    let table = client.table("t").await.unwrap().with_timeout(Duration::from_secs(20));

    // The nodes switch to another authority, and their connections end.
    cluster.change_authority(&new);
    cluster.write_directory(directory.path(), &new.client());
    is_hanging_up.store(true, Ordering::SeqCst);
    assert!(table.get("k").await.unwrap().is_absent());

    // Unusable files change nothing; errors name them.
    fs::write(directory.path().join("client.key"), "no key").unwrap();
    is_hanging_up.store(true, Ordering::SeqCst);
    assert!(table.get("k").await.unwrap().is_absent());
    cluster.change_authority(&former);
    is_hanging_up.store(true, Ordering::SeqCst);
    let error = table.get("k").await.unwrap_err().to_string();
    assert!(error.contains("authority.pem") && error.contains("client.key"), "{error}");
}

#[tokio::test]
async fn many_keys_are_written_and_read_in_order_each_with_its_own_outcome() {
    let (_cluster, table) = with_table(3, |_, request| match request {
        ClientRequest::Write(write) if &write.key.partition[..] == b"key 7" => {
            Reaction::Refuse(failure(FailureCode::Invalid, false, "for the test"))
        }
        _ => Reaction::Serve,
    })
    .await;
    let keys: Vec<String> = (0..1_000).map(|number| format!("key {number}")).collect();
    let writes = keys.iter().map(|key| (key, key.clone(), Context::none()));
    let written = table.put_many(writes).await;
    let failed: Vec<usize> = (0..1_000).filter(|at| written[*at].is_err()).collect();
    assert_eq!(failed, [7]);
    let readings = table.get_many(&keys).await;
    for (number, reading) in readings.into_iter().enumerate() {
        let value = reading.unwrap().single().map(|value| value.bytes.clone());
        assert_eq!(value, (number != 7).then(|| keys[number].clone().into()));
    }
}

#[tokio::test]
async fn an_update_of_a_latest_table_is_refused_and_says_why() {
    let (_cluster, table) = with_table(1, |_, _| Reaction::Serve).await;
    let error = table.update("k", |_| "v".into()).await.unwrap_err();
    assert!(!error.is_unknown());
    assert!(error.to_string().contains("create a table with the policy `siblings`"), "{error}");
}

#[tokio::test]
async fn typed_values_travel_in_either_format_and_others_are_refused() {
    let (_cluster, table) = with_table(1, |_, _| Reaction::Serve).await;
    for format in [Format::MessagePack, Format::Json] {
        let typed = table.typed::<(String, Vec<u32>)>(format);
        let value = ("three".to_owned(), vec![1, 2, 3]);
        typed.put("k", &value, &Context::none()).await.unwrap();
        assert_eq!(typed.get("k").await.unwrap().resolved(&LastWriter), Some(value));
        let other = table.typed::<u64>(format);
        let error = other.get("k").await.unwrap_err();
        assert!(matches!(error, TypedError::Decode { .. }), "{error}");
        assert!(error.to_string().contains("the table t cannot be read as u64"), "{error}");
        // MessagePack reads the first letter as a complete number.
        table.put("text", "apples", &Context::none()).await.unwrap();
        let error = other.get("text").await.unwrap_err();
        assert!(matches!(error, TypedError::Decode { .. }), "{error}");
    }
    assert_eq!(table.typed::<u64>(Format::Json).get("absent").await.unwrap().resolved(&Max), None);
}

#[tokio::test]
async fn a_reading_says_who_served_it_and_the_metrics_count_it() {
    let refused = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&refused);
    let (_cluster, client) = with_client(3, move |_, request| {
        let first =
            matches!(request, ClientRequest::Get(_)) && count.fetch_add(1, Ordering::SeqCst) == 0;
        if first {
            Reaction::Refuse(failure(FailureCode::NotServing, false, "starting"))
        } else {
            Reaction::Serve
        }
    })
    .await;
    let table = client.table("t").await.unwrap();
    table.put("k", "v", &Context::none()).await.unwrap();
    let service = table.with_read_level(Level::One).get("k").await.unwrap().service;
    assert_eq!((service.level, service.trail.attempts), (Level::One, 2));
    let metrics = client.metrics().await.unwrap();
    let reads = metrics.of_kind(Kind::Read);
    assert_eq!((reads.took_us.len(), reads.retries, reads.failed, reads.unknown), (1, 1, 0, 0));
    assert_eq!(metrics.of_kind(Kind::Write).took_us.len(), 1);
    assert!(!metrics.by_coordinator()[&service.coordinator].took_us.is_empty());
    client.clone().close().await;
    assert!(client.metrics().await.is_none());
}

#[tokio::test]
async fn a_request_is_sent_once_where_the_profile_says_so() {
    let authority = Authority::new();
    let cluster = FakeCluster::start(&authority, 3, |_, request| match request {
        ClientRequest::Get(_) => {
            Reaction::Refuse(failure(FailureCode::NotServing, false, "starting"))
        }
        _ => Reaction::Serve,
    });
    let once = Profile::new().retry(RetryPolicy::never());
    let client = cluster.builder(&authority).profile(once).connect().await.unwrap();
    let table = client.table("t").await.unwrap();
    let error = table.get("k").await.unwrap_err();
    assert!(error.to_string().contains("(1 attempt: "), "{error}");
    let thrice = Profile::new().retry(RetryPolicy::new().attempts_max(3));
    let error = table.with_profile(&thrice).get("k").await.unwrap_err();
    assert!(error.to_string().contains("(3 attempts: "), "{error}");
}

#[tokio::test]
async fn a_session_read_names_the_versions_that_the_session_has_seen() {
    let asked = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&asked);
    let (_cluster, client) = with_client(1, move |_, request| {
        if let ClientRequest::Get(get) = request
            && !get.at_least.is_empty()
        {
            count.fetch_add(1, Ordering::SeqCst);
        }
        Reaction::Serve
    })
    .await;
    let plain = client.table("t").await.unwrap();
    let session = Session::new();
    let table = plain.with_profile(&Profile::new().session(session.clone()));
    table.put("k", "v", &Context::none()).await.unwrap();
    plain.get("k").await.unwrap();
    table.get("other").await.unwrap();
    assert_eq!(asked.load(Ordering::SeqCst), 0);
    table.get("k").await.unwrap();
    assert_eq!(asked.load(Ordering::SeqCst), 1);
    assert!(table.get_many(["k", "k"]).await.iter().all(Result::is_ok));
    assert_eq!(asked.load(Ordering::SeqCst), 3);
}

#[test]
fn the_blocking_client_waits_for_its_answers() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let authority = Authority::new();
    let cluster =
        runtime.block_on(async { FakeCluster::start(&authority, 3, |_, _| Reaction::Serve) });
    let client = blocking::connect(cluster.builder(&authority)).unwrap();
    let table = client.table("t").unwrap();
    let threads: Vec<_> = (0..4)
        .map(|number| {
            let table = table.clone();
            std::thread::spawn(move || {
                let key = format!("key {number}");
                table.put(&key, key.clone(), &Context::none()).unwrap();
                assert_eq!(table.get(&key).unwrap().single().unwrap().bytes, key);
            })
        })
        .collect();
    threads.into_iter().for_each(|thread| thread.join().unwrap());
    let missing = client.table("none").unwrap_err();
    assert!(matches!(missing, TableError::Unknown { .. }), "{missing}");
    client.close();
    assert_eq!(table.get("key 1"), Err(ReadError::Closed));
}
