//! Nodes with several shards, each with a port of its own.

#![expect(clippy::unwrap_used, reason = "this is a part of tests; clippy cannot tell")]

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quoit_client::{Context, NodeId, Table};
use quoit_protocol::ClientRequest;

use crate::fake::{Authority, FakeCluster, Reaction};

/// Limit of a wait for something that takes milliseconds.
const WAIT_MAX: Duration = Duration::from_secs(20);
/// Number of keys that are enough to reach every shard.
const KEYS: usize = 64;

/// What has arrived at a port.
#[derive(Default)]
struct Arrived {
    hellos: AtomicUsize,
    /// The virtual node of each request for keys.
    vnodes: Mutex<Vec<u32>>,
}

impl Arrived {
    /// Returns the reaction of a port that notes all requests here, and serves them.
    fn serve(self: &Arc<Self>) -> impl Fn(NodeId, &ClientRequest) -> Reaction + use<> {
        let arrived = Arc::clone(self);
        move |_, request| {
            if matches!(request, ClientRequest::Hello(_)) {
                arrived.hellos.fetch_add(1, Ordering::SeqCst);
            }
            arrived.vnodes.lock().unwrap().extend(request.head().map(|head| head.vnode.0));
            Reaction::Serve
        }
    }

    fn hellos(&self) -> usize {
        self.hellos.load(Ordering::SeqCst)
    }

    fn requests(&self) -> usize {
        self.vnodes.lock().unwrap().len()
    }
}

async fn read_all(table: &Table) {
    for number in 0..KEYS {
        table.get(&format!("key {number}")).await.unwrap();
    }
}

async fn read_until(table: &Table, is_done: impl Fn() -> bool) {
    let reading = async {
        while !is_done() {
            read_all(table).await;
        }
    };
    tokio::time::timeout(WAIT_MAX, reading).await.unwrap();
}

#[tokio::test]
async fn each_request_goes_to_the_port_of_its_shard() {
    let authority = Authority::new();
    let shards: [Arc<Arrived>; 4] = Default::default();
    let cluster = FakeCluster::start(&authority, 1, shards[0].serve());
    let open = |shard: &Arc<Arrived>| cluster.open_port(&authority, NodeId(1), shard.serve());
    cluster.name_shard_ports(shards[1..].iter().map(open).collect());
    let client = cluster.builder(&authority).connect().await.unwrap();
    let table = client.table("t").await.unwrap();
    read_until(&table, || shards.iter().all(|shard| shard.requests() > 0)).await;

    shards[0].vnodes.lock().unwrap().clear();
    read_all(&table).await;
    for (index, shard) in (0..).zip(&shards) {
        let vnodes = shard.vnodes.lock().unwrap().clone();
        assert!(!vnodes.is_empty() && vnodes.iter().all(|vnode| vnode / 4 == index), "{vnodes:?}");
        assert_eq!(shard.hellos(), 1);
    }
    client.close().await;
    tokio::time::timeout(WAIT_MAX, cluster.explicit_closes(4)).await.unwrap();
}

#[tokio::test]
async fn requests_use_the_main_connection_if_the_port_of_their_shard_is_silent() {
    let authority = Authority::new();
    let main = Arc::<Arrived>::default();
    let cluster = FakeCluster::start(&authority, 1, main.serve());
    let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    cluster.name_shard_ports(vec![silent.local_addr().unwrap().port()]);
    let client = cluster.builder(&authority).connect().await.unwrap();
    read_all(&client.table("t").await.unwrap()).await;
    assert!(main.requests() >= KEYS);
    assert_eq!(main.hellos(), 1);
}

#[tokio::test]
async fn a_port_at_which_another_node_answers_gets_no_requests() {
    let authority = Authority::new();
    let [main, other]: [Arc<Arrived>; 2] = Default::default();
    let cluster = FakeCluster::start(&authority, 1, main.serve());
    cluster.name_shard_ports(vec![cluster.open_port(&authority, NodeId(2), other.serve())]);
    let client = cluster.builder(&authority).connect().await.unwrap();
    let table = client.table("t").await.unwrap();
    // The second attempt shows that the client has given the first connection up.
    read_until(&table, || other.hellos() >= 2).await;
    assert_eq!((main.hellos(), other.requests()), (1, 0));
}

#[tokio::test]
async fn an_impossible_number_of_ports_is_ignored() {
    let authority = Authority::new();
    let further = Arc::<Arrived>::default();
    let cluster = FakeCluster::start(&authority, 1, |_, _| Reaction::Serve);
    cluster.name_shard_ports(vec![cluster.open_port(&authority, NodeId(1), further.serve()); 2]);
    let client = cluster.builder(&authority).connect().await.unwrap();
    let table = client.table("t").await.unwrap();
    for _ in 0..5 {
        read_all(&table).await;
    }
    assert_eq!(further.hellos(), 0);
}

#[tokio::test]
async fn a_write_is_unknown_and_the_link_is_lost_when_the_connection_of_its_shard_breaks() {
    let authority = Authority::new();
    let [main, further]: [Arc<Arrived>; 2] = Default::default();
    let cluster = FakeCluster::start(&authority, 1, main.serve());
    let serve = further.serve();
    let port = cluster.open_port(&authority, NodeId(1), move |node, request| match request {
        ClientRequest::Write(_) => Reaction::LoseAnswer,
        _ => serve(node, request),
    });
    cluster.name_shard_ports(vec![port]);
    let client = cluster.builder(&authority).connect().await.unwrap();
    let table = client.table("t").await.unwrap();
    read_until(&table, || further.requests() > 0).await;

    let mut failed = None;
    for number in 0..KEYS {
        let key = format!("key {number}");
        if let Err(error) = table.put(&key, "v", &Context::none()).await {
            failed = Some((key, error));
            break;
        }
    }
    let (key, error) = failed.unwrap();
    assert!(error.is_unknown() && error.to_string().contains("lost the answer"), "{error}");
    assert_eq!(table.get(&key).await.unwrap().single().unwrap().bytes, "v");
    assert!(main.hellos() > 1, "the main connection was opened again");
}
