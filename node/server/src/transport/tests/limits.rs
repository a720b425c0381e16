//! Limits of connections and requests: half-open, idle and greedy connections beside a client that works.

use std::collections::BTreeSet;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use quoit_protocol::{
    ALPN_CLIENT, AskRecord, ClientRequest, Expiry, Get, RecordAnswer, Seen, Write,
};
use quoit_ring::HybridTime;
use tokio::task::JoinSet;

use super::super::*;
use super::world::*;

fn answer() -> ClientResponse {
    Box::new(RecordAnswer::new(None, HybridTime::default())).into()
}

/// Answers all requests of clients until the transport ends.
async fn serve(transport: Transport, mut queue: InboundQueue) {
    let mut inbound = Vec::new();
    while queue.recv_many(&mut inbound, 64).await > 0 {
        for one in inbound.drain(..) {
            if let Inbound::Client { connection, request, .. } = *one.inbound {
                transport.send_client(connection, request, &answer());
            }
        }
        transport.flush();
    }
}

fn limited(limits: impl FnOnce(&mut AcceptLimits)) -> (Node, TlsMaterial) {
    let authority = Authority::new();
    let mut config = config(authority.node(1), 1, 0);
    limits(&mut config.limits.accept);
    (Node::start(config), authority.client())
}

#[tokio::test]
async fn many_half_open_connections_must_prove_their_address_and_make_room() {
    let (node, client) = limited(|limits| {
        limits.handshakes_max = 64;
        limits.handshakes_per_source_max = 48;
    });
    // Each connection completes TLS and sends nothing. The oldest ones of the source are dropped for the
    // newest.
    let mut silent = Vec::new();
    for _ in 0..50 {
        silent.push(connect(node.address, &client, ALPN_CLIENT).await.unwrap());
    }
    let stats = node.until(|stats| stats.shed >= 2).await;
    assert!(stats.retried > 0, "{stats:?}");
    assert!(ended(&silent[0]).await.contains("no hello came"));
    assert!(silent[49].close_reason().is_none(), "the newest is left alone");
    let Node { address, transport, queue, .. } = node;
    let serving = tokio::spawn(serve(transport, queue));
    let mut good = Client::connect(address, &client).await;
    let expected = request_bytes(1);
    let mut got = vec![0; expected.len()];
    good.receive.read_exact(&mut got).await.unwrap();
    assert_eq!(got, expected);
    serving.abort();
}

#[tokio::test]
async fn the_client_that_has_been_idle_longest_makes_room_and_a_source_has_its_share() {
    let (node, client) = limited(|limits| {
        limits.connections_max = 3;
        limits.connections_per_source_max = 2;
    });
    let Node { address, transport, queue, .. } = node;
    let serving = tokio::spawn(serve(transport.clone(), queue));
    let first = Client::connect(address, &client).await;
    let second = Client::connect(address, &client).await;
    // A third client of the same source is turned away until the first one has been idle for a while.
    let third = loop {
        let third = Client::connect(address, &client).await;
        tokio::select! {
            _ = third.connection.closed() => {}
            _ = first.connection.closed() => break third,
        }
    };
    assert!(ended(&first.connection).await.contains("idle"));
    // A client of another source is accepted.
    let elsewhere = connect_from([127, 0, 0, 2].into(), address, &client).await.unwrap();
    let (mut send, mut receive) = elsewhere.open_bi().await.unwrap();
    send.write_all(&request(1, client_hello())).await.unwrap();
    receive.read_exact(&mut [0]).await.unwrap();
    assert!(
        second.connection.close_reason().is_none() && third.connection.close_reason().is_none()
    );
    let stats = transport.stats();
    assert_eq!((stats.clients, stats.shed), (3, 1), "{stats:?}");
    serving.abort();
}

#[tokio::test]
async fn a_client_keeps_its_connection_when_a_router_gives_it_another_port() {
    let (Node { address, transport, queue, .. }, client) = limited(|_| {});
    let serving = tokio::spawn(serve(transport, queue));
    let endpoint = quinn::Endpoint::client(loopback(0)).unwrap();
    let connection = dial(&endpoint, address, &client, ALPN_CLIENT).await.unwrap();
    let (mut send, mut receive) = connection.open_bi().await.unwrap();
    for id in 1..=2 {
        send.write_all(&request(id, client_hello())).await.unwrap();
        let mut answer = vec![0; request_bytes(id).len()];
        receive.read_exact(&mut answer).await.unwrap();
        assert_eq!(answer, request_bytes(id));
        endpoint.rebind(std::net::UdpSocket::bind(loopback(0)).unwrap()).unwrap();
    }
    serving.abort();
}

#[tokio::test]
async fn a_client_is_served_beside_silent_slow_and_greedy_clients() {
    const ASKED: u64 = 200;
    let (node, client) = limited(|limits| {
        limits.handshakes_max = 16;
        limits.handshakes_per_source_max = 8;
        limits.connections_max = 24;
    });
    let Node { address, transport, queue, .. } = node;
    let serving = tokio::spawn(serve(transport.clone(), queue));
    let mut good = Client::connect(address, &client).await;
    let mut crowd = JoinSet::new();
    for number in 0..30_u8 {
        let client = client.clone();
        crowd.spawn(async move {
            let from = [127, 0, 0, 2 + number % 3].into();
            let Ok(connection) = connect_from(from, address, &client).await else { return };
            let Ok((mut send, _receive)) = connection.open_bi().await else { return };
            let hello = request(1, client_hello());
            // A third of the clients send nothing, a third send an incomplete hello, and a third send
            // requests without end and read no answers.
            let said = [0, 5, hello.len()][usize::from(number % 3)];
            let mut wrote = send.write_all(&hello[..said]).await;
            while number % 3 == 2 && wrote.is_ok() {
                wrote = send.write_all(&request(2, AskRecord::default().into())).await;
            }
            connection.closed().await;
        });
    }
    let expected = request_bytes(0).len();
    let mut got = vec![0; expected];
    good.receive.read_exact(&mut got).await.unwrap();
    for id in 0..ASKED {
        good.send.write_all(&request(id, AskRecord::default().into())).await.unwrap();
        good.receive.read_exact(&mut got).await.unwrap();
        assert_eq!(got, request_bytes(id), "each is answered, in its turn");
    }
    let stats = transport.stats();
    assert!(stats.clients <= 24, "{stats:?}");
    serving.abort();
}

#[tokio::test]
async fn endless_control_requests_of_one_client_are_slowed_down_and_delay_no_other() {
    let (node, client) = limited(|_| {});
    let Node { address, transport: _transport, mut queue, .. } = node;
    let mut greedy = Client::connect(address, &client).await;
    let mut asked = BytesMut::new();
    for id in 0..2_000 {
        asked.extend_from_slice(&request(id, AskRecord::default().into()));
    }
    greedy.send.write_all(&asked).await.unwrap();
    // The burst of 400, and then 50 a second.
    let mut taken_up = 0;
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(2) {
        let wait = timeout(Duration::from_millis(50), queue.recv()).await;
        taken_up += u64::from(wait.is_ok());
    }
    assert!((402..=600).contains(&taken_up), "{taken_up}");
    let _other = Client::connect(address, &client).await;
    loop {
        let next = timeout(Duration::from_millis(500), queue.recv()).await.unwrap().unwrap();
        if matches!(next, Inbound::Client { message: ClientRequest::Hello(_), .. }) {
            break;
        }
    }
}

#[tokio::test]
async fn key_operations_overtake_a_waiting_control_request() {
    let (node, client) = limited(|_| {});
    let Node { address, transport: _transport, mut queue, .. } = node;
    // Each of these clients always has a control request waiting.
    let mut greedy = Vec::new();
    for _ in 0..40 {
        let mut one = Client::connect(address, &client).await;
        let asked: Vec<u8> =
            (0..100).flat_map(|id| request(id, AskRecord::default().into())).collect();
        one.send.write_all(&asked).await.unwrap();
        greedy.push(one);
    }
    let (mut taken, mut hellos) = (0, 0);
    while taken < 200 || hellos < greedy.len() {
        let next = timeout(PATIENCE, queue.recv()).await.unwrap().unwrap();
        taken += 1;
        let is_hello = matches!(next, Inbound::Client { message: ClientRequest::Hello(_), .. });
        hellos += usize::from(is_hello);
    }
    let mut other = Client::connect(address, &client).await;
    let get: ClientRequest = Get { head: head(), key: key(), at_least: Seen::default() }.into();
    let mut asked = BytesMut::new();
    asked.extend_from_slice(&request(1, AskRecord::default().into()));
    for id in 2..=20 {
        asked.extend_from_slice(&request(id, get.clone()));
    }
    other.send.write_all(&asked).await.unwrap();
    let mut hello = None;
    let mut came = Vec::new();
    while came.len() < 20 {
        let next = timeout(PATIENCE, queue.recv()).await.unwrap().unwrap();
        let Inbound::Client { connection, request, message } = next else { continue };
        match message {
            ClientRequest::Hello(_) => hello = Some(connection),
            _ if hello == Some(connection) => came.push(request),
            _ => {}
        }
    }
    let expected: Vec<u64> = (2..=20).chain([1]).collect();
    assert_eq!(came, expected, "the question last, and all the operations in their order");
}

/// As many other control requests would take minutes.
#[tokio::test]
async fn questions_for_the_time_do_not_wait_for_the_limits_of_control_requests() {
    const ASKED: u64 = 7_000;
    let (node, client) = limited(|_| {});
    let Node { address, transport: _transport, mut queue, .. } = node;
    let mut one = Client::connect(address, &client).await;
    let ask = |id| request(id, quoit_protocol::change::AskTime {}.into());
    one.send.write_all(&(1..=ASKED).flat_map(ask).collect::<Vec<u8>>()).await.unwrap();
    let all_came = async {
        while !matches!(queue.recv().await.unwrap(), Inbound::Client { request: ASKED, .. }) {}
    };
    timeout(PATIENCE, all_came).await.expect("no question waits");
}

#[tokio::test]
async fn a_client_that_does_not_read_its_answers_is_paused_until_it_does() {
    const ASKED: u64 = 8_000;
    let (node, client) = limited(|_| {});
    let Node { address, transport, mut queue, .. } = node;
    let mut lazy = Client::connect(address, &client).await;
    let Some(Inbound::Client { connection, .. }) = queue.recv().await else { panic!("no hello") };
    let get: ClientRequest = Get { head: head(), key: key(), at_least: Seen::default() }.into();
    let mut asked = BytesMut::new();
    for id in 0..ASKED {
        asked.extend_from_slice(&request(id, get.clone()));
    }
    lazy.send.write_all(&asked).await.unwrap();
    let large = failure(10_000);
    // All requests that are read get an answer: those that came before the first answers, and few more.
    let mut answered = 0;
    while let Ok(Some(_)) = timeout(Duration::from_secs(1), queue.recv()).await {
        transport.send_client(connection, answered, &large);
        transport.flush();
        answered += 1;
    }
    let most = Limits::default().queued_bytes_max as u64;
    let waits = transport.stats().queued_bytes;
    assert!((most / 16..most * 3 / 4).contains(&waits), "{waits} bytes wait");
    assert!(answered < ASKED * 2 / 3, "{answered}");
    let reading = tokio::spawn(async move {
        while lazy.receive.read_chunk(1 << 20, true).await.is_ok_and(|chunk| chunk.is_some()) {}
    });
    while answered < ASKED {
        timeout(Duration::from_secs(10), queue.recv()).await.unwrap().unwrap();
        transport.send_client(connection, answered, &large);
        transport.flush();
        answered += 1;
    }
    assert_eq!(transport.stats().cut_off, 0);
    reading.abort();
}

#[tokio::test]
async fn large_frames_sent_at_once_all_arrive_though_the_window_is_smaller() {
    const FRAMES: u64 = 9;
    let (mut node, client) = limited(|_| {});
    let client = Client::connect(node.address, &client).await;
    assert!(matches!(node.next().await, Inbound::Client { .. }), "its hello");
    let write = Write {
        head: head(),
        key: key(),
        value: Some(Bytes::from(vec![1; 4 << 20])),
        checksum: 0,
        context: Bytes::new(),
        ttl_ms: None,
        write_id: None,
        expiry: Expiry::TableDefault,
    };
    let mut sending = JoinSet::new();
    for id in 0..FRAMES {
        let (connection, frame) = (client.connection.clone(), request(id, write.clone().into()));
        sending.spawn(async move {
            // QUIC sends a part of each open stream in turn.
            let mut stream = connection.open_uni().await.unwrap();
            stream.write_all(&frame).await.unwrap();
            stream.finish().unwrap();
        });
    }
    let mut came = BTreeSet::new();
    while came.len() < FRAMES as usize {
        let Inbound::Client { request, .. } = node.next().await else { panic!("it is cut off") };
        came.insert(request);
    }
    sending.join_all().await;
}

fn request_bytes(id: u64) -> Vec<u8> {
    let mut buffer = BytesMut::new();
    answer().put(id, &mut buffer);
    buffer.to_vec()
}
