//! A client in the node's own process.

use quoit_protocol::frame::{BODY_BYTES_MAX, take_frame};
use quoit_protocol::{ALPN_CLIENT, Get, Seen};
use quoit_quic::Shortcut;

use super::super::*;
use super::world::*;

#[tokio::test]
async fn a_shortcut_carries_the_frames_of_its_connection_until_that_ends() {
    let authority = Authority::new();
    let mut node = Node::start(config(authority.node(1), 1, 0));
    let quic = connect(node.address, &authority.client(), ALPN_CLIENT).await.unwrap();
    let (offer, mut shortcut) = Shortcut::offer(&quic).unwrap();
    let (mut send, _receive) = quic.open_bi().await.unwrap();
    assert!(!offer.is_accepted());
    send.write_all(&request(1, client_hello())).await.unwrap();
    let Inbound::Client { connection, .. } = node.next().await else { panic!("no hello") };

    let message: quoit_protocol::ClientRequest =
        Get { head: head(), key: key(), at_least: Seen::default() }.into();
    shortcut.sender.send(request(2, message.clone()).freeze()).await.unwrap();
    assert_eq!(node.next().await, Inbound::Client { connection, request: 2, message });
    for answer in [failure(10), failure(1 << 20)] {
        node.transport.send_client(connection, 2, &answer);
        node.transport.flush();
        let mut chunk = shortcut.receiver.recv().await.unwrap();
        let frame = take_frame(&mut chunk, BODY_BYTES_MAX).unwrap().unwrap();
        assert!(ClientResponse::read(&frame) == Ok(answer));
    }
    assert!(offer.is_accepted() && quic.stats().udp_rx.bytes < 1 << 20);
    assert_eq!(node.transport.stats().queued_bytes, 0);

    quic.close(0_u32.into(), b"done");
    assert_eq!(node.next().await, Inbound::ClientClosed { connection });
    assert!(shortcut.sender.is_closed());
}
