use std::any::Any;
use std::sync::atomic::{AtomicU64, Ordering};

use quinn::TransportConfig;
use quinn::congestion::{Controller, ControllerFactory};

use super::*;
use crate::transport::loopback;

/// A congestion window that the test sets, in bytes.
#[derive(Clone)]
struct Window(Arc<AtomicU64>);

impl ControllerFactory for Window {
    fn build(self: Arc<Self>, _: std::time::Instant, _: u16) -> Box<dyn Controller> {
        Box::new(Self::clone(&self))
    }
}

impl Controller for Window {
    fn on_congestion_event(
        &mut self,
        _: std::time::Instant,
        _: std::time::Instant,
        _: bool,
        _: u64,
    ) {
    }

    fn on_mtu_update(&mut self, _: u16) {}

    fn window(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn initial_window(&self) -> u64 {
        self.window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[tokio::test]
async fn a_node_learns_that_the_client_closes_even_if_the_congestion_window_is_full() {
    let window = Window(Arc::new(AtomicU64::new(1 << 20)));
    let mut transport = TransportConfig::default();
    transport.congestion_controller_factory(Arc::new(window.clone()));
    let pair = loopback::connect(Some(transport)).await;

    // Exchange a byte, so that nothing is left to be sent.
    let (mut send, mut receive) = pair.client.open_bi().await.unwrap();
    send.write_all(b"?").await.unwrap();
    let (mut answers, mut questions) = pair.node.accept_bi().await.unwrap();
    questions.read_chunk(1, true).await.unwrap();
    answers.write_all(b"!").await.unwrap();
    receive.read_chunk(1, true).await.unwrap();

    window.0.store(1, Ordering::Relaxed);
    let outgoing = Arc::new(Outgoing::default());
    outgoing.close("the client is closed".to_owned());
    let (events, _events) = mpsc::channel(1);
    converse(ConnectionId::main(LinkId(1)), false, &pair.client, send, receive, &outgoing, &events)
        .await;
    // Without the packet, the idle timeout would end the connection.
    let end = pair.node.closed().await;
    assert!(matches!(end, ConnectionError::ApplicationClosed(_)), "{end}");
}

#[tokio::test]
async fn requests_take_the_shortcut_once_the_node_has_accepted_it() {
    let pair = loopback::connect(None).await;
    let (send, receive) = pair.client.open_bi().await.unwrap();
    let (outgoing, (events, _events)) = (Arc::new(Outgoing::default()), mpsc::channel(1));
    let ask = |request| {
        outgoing.put(request, &quoit_protocol::AskRecord::default().into());
        outgoing.flush();
    };
    let node = async {
        ask(1);
        let _streams = pair.node.accept_bi().await.unwrap();
        let stranger = loopback::connect(None).await;
        assert!(Shortcut::accept(&stranger.node).is_none());
        let mut shortcut = Shortcut::accept(&pair.node).unwrap();
        ask(2);
        let mut chunk = shortcut.receiver.recv().await.unwrap();
        assert_eq!(take_frame(&mut chunk, BODY_BYTES_MAX).unwrap().unwrap().request, 2);
        pair.node.close(0_u32.into(), b"revoked");
        assert_eq!(shortcut.receiver.recv().await, None, "it ends with the connection");
    };
    tokio::join!(
        node,
        converse(
            ConnectionId::main(LinkId(1)),
            true,
            &pair.client,
            send,
            receive,
            &outgoing,
            &events
        )
    );
}
