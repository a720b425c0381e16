//! The UDP socket of an endpoint. It replaces quinn's own socket for tokio, which makes two needless system calls for
//! each batch of packets:
//!
//! - Quinn's socket always asks the kernel to be told when it can send. The kernel tells that after every packet that
//!   was sent, so the next wait for packets ends at once, without any. This socket asks only after the kernel's buffer
//!   was full.
//! - Quinn's socket receives until a call finds no packet. This socket knows earlier that no packet is left: when a
//!   call returns fewer packets than there was room for.

use std::collections::BTreeMap;
use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker, ready};

use quinn::udp::{RecvMeta, Transmit, UdpSocketState};
use quinn::{AsyncUdpSocket, UdpPoller};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// A UDP socket. Any number of connections may send, and one task receives.
#[derive(Debug)]
pub(crate) struct Socket {
    /// Waits for received packets only.
    receiving: AsyncFd<UdpSocket>,
    /// Sends and receives several packets in one system call.
    state: UdpSocketState,
    /// Whether the kernel's buffer was full at the last attempt to send.
    is_full: AtomicBool,
    /// A second descriptor of the socket, to wait for room in the kernel's buffer. It is created at the start, because
    /// the process may have none to spare when the buffer is full.
    sending: Arc<UdpSocket>,
    /// The registration of `sending` with the runtime. It exists only while a connection waits.
    room: Mutex<Option<AsyncFd<Arc<UdpSocket>>>>,
    waiting: Arc<Waiting>,
    /// The number of the next [`SendPoller`].
    pollers: AtomicU64,
}

impl Socket {
    /// Wraps a bound socket.
    ///
    /// # Panics
    /// Outside a tokio runtime with I/O.
    pub(crate) fn new(socket: UdpSocket) -> io::Result<Self> {
        // This also makes the socket non-blocking, as `AsyncFd` requires.
        let state = UdpSocketState::new((&socket).into())?;
        let sending = Arc::new(socket.try_clone()?);
        let receiving = watch(socket, Interest::READABLE)?;
        Ok(Self {
            receiving,
            state,
            is_full: AtomicBool::new(false),
            sending,
            room: Mutex::default(),
            waiting: Arc::default(),
            pollers: AtomicU64::new(0),
        })
    }

    /// Waits for room in the kernel's buffer, for the poller with this number.
    fn poll_room(&self, poller: u64, context: &Context<'_>) -> Poll<io::Result<()>> {
        let mut room = lock(&self.room);
        // Another connection may have found room while this one waited for the lock.
        if !self.is_full.load(Ordering::Relaxed) {
            return Poll::Ready(Ok(()));
        }
        let watched = match room.take() {
            Some(watched) => watched,
            None => watch(self.sending.clone(), Interest::WRITABLE)?,
        };
        // The runtime remembers one waker only. That one wakes all connections.
        lock(&self.waiting.0).insert(poller, context.waker().clone());
        let all = Waker::from(self.waiting.clone());
        let ready = watched.poll_write_ready(&mut Context::from_waker(&all)).map_ok(drop);
        if ready.is_pending() {
            *room = Some(watched);
        } else {
            self.is_full.store(false, Ordering::Relaxed);
            lock(&self.waiting.0).remove(&poller);
            // With the registration gone, nothing else would wake the others.
            all.wake();
        }
        ready
    }
}

impl AsyncUdpSocket for Socket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        let number = self.pollers.fetch_add(1, Ordering::Relaxed);
        Box::pin(SendPoller { socket: self, number })
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        let sent = self.state.send(self.receiving.get_ref().into(), transmit);
        // The only error is `WouldBlock`. A packet that cannot be sent for another reason counts as lost.
        if sent.is_err() {
            self.is_full.store(true, Ordering::Relaxed);
        }
        sent
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        loop {
            let mut readiness = ready!(self.receiving.poll_read_ready(context))?;
            match self.state.recv(self.receiving.get_ref().into(), buffers, meta) {
                Ok(count) => {
                    // A packet that has arrived since the call makes the socket ready again.
                    if count < buffers.len() {
                        readiness.clear_ready();
                    }
                    return Poll::Ready(Ok(count));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => readiness.clear_ready(),
                // The kernel reports what has become of an earlier packet. Packets may be lost anyway.
                Err(_) => {}
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.receiving.get_ref().local_addr()
    }

    fn max_transmit_segments(&self) -> usize {
        self.state.max_gso_segments()
    }

    fn max_receive_segments(&self) -> usize {
        self.state.gro_segments()
    }

    fn may_fragment(&self) -> bool {
        self.state.may_fragment()
    }
}

/// Has one connection wait while the kernel's buffer is full.
#[derive(Debug)]
struct SendPoller {
    socket: Arc<Socket>,
    /// Names this poller in [`Waiting`].
    number: u64,
}

impl UdpPoller for SendPoller {
    fn poll_writable(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.socket.is_full.load(Ordering::Relaxed) {
            true => self.socket.poll_room(self.number, context),
            false => Poll::Ready(Ok(())),
        }
    }
}

impl Drop for SendPoller {
    fn drop(&mut self) {
        // The waker is dropped after the lock is released: it may be the last owner of another connection.
        let _waker = lock(&self.socket.waiting.0).remove(&self.number);
    }
}

/// The connections that wait for room in the kernel's buffer, by the numbers of their pollers.
#[derive(Debug, Default)]
struct Waiting(Mutex<BTreeMap<u64, Waker>>);

impl Wake for Waiting {
    fn wake(self: Arc<Self>) {
        let wakers = std::mem::take(&mut *lock(&self.0));
        wakers.into_values().for_each(Waker::wake);
    }
}

/// Holders of these locks only move values, so the content is whole even after a panic.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Has the runtime watch a socket.
#[expect(
    deprecated,
    reason = "the replacement is an unsafe function; what it requires holds for each `UdpSocket`, which owns its \
              descriptor"
)]
fn watch<T: AsRawFd>(socket: T, interest: Interest) -> io::Result<AsyncFd<T>> {
    AsyncFd::with_interest(socket, interest)
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    /// Room for this many packets in one call.
    const BUFFERS: usize = 4;
    const PATIENCE: Duration = Duration::from_secs(10);

    fn bound() -> UdpSocket {
        UdpSocket::bind("127.0.0.1:0").expect("loopback has a free port")
    }

    /// The bytes of the packets that one call receives.
    async fn receive(socket: &Socket) -> Vec<u8> {
        let mut bytes = [[0; 8]; BUFFERS];
        let mut meta = [RecvMeta::default(); BUFFERS];
        let received = poll_fn(|context| {
            let mut buffers = bytes.each_mut().map(|buffer| IoSliceMut::new(buffer));
            socket.poll_recv(context, &mut buffers, &mut meta)
        });
        let count =
            timeout(PATIENCE, received).await.expect("packets wait").expect("they are read");
        let packets = bytes.iter().zip(&meta).take(count);
        packets.flat_map(|(buffer, meta)| buffer[..meta.len].to_vec()).collect()
    }

    #[tokio::test]
    async fn packets_are_received_before_and_after_the_queue_was_empty() {
        let (socket, sender) = (Socket::new(bound()).unwrap(), bound());
        let address = socket.local_addr().unwrap();
        for round in 0..3 {
            let sent: Vec<u8> = (0..10).map(|number| 10 * round + number).collect();
            for byte in &sent {
                sender.send_to(&[*byte], address).unwrap();
            }
            let mut received = Vec::new();
            while received.len() < sent.len() {
                received.extend(receive(&socket).await);
            }
            assert_eq!(received, sent);
        }
    }

    #[tokio::test]
    async fn a_connection_waits_only_while_the_buffer_is_full() {
        let socket = Arc::new(Socket::new(bound()).unwrap());
        let mut poller = Arc::clone(&socket).create_io_poller();
        socket.is_full.store(true, Ordering::Relaxed);
        let writable = poll_fn(|context| poller.as_mut().poll_writable(context));
        timeout(PATIENCE, writable).await.expect("the buffer has room").unwrap();
        assert!(!socket.is_full.load(Ordering::Relaxed));
    }

    #[tokio::test]
    #[cfg(target_os = "linux")]
    async fn waiting_connections_need_no_descriptors_and_all_are_woken() {
        let socket = Arc::new(Socket::new(bound()).unwrap());
        let own = format!("/proc/self/fd/{}", socket.receiving.as_raw_fd());
        let own = std::fs::read_link(own).unwrap();
        let descriptors = || {
            let all = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
            all.filter(|it| std::fs::read_link(it.path()).is_ok_and(|it| it == own)).count()
        };
        let before = descriptors();
        socket.is_full.store(true, Ordering::Relaxed);
        let mut connections = Vec::new();
        for _ in 0..50 {
            let (mut poller, woken) =
                (socket.clone().create_io_poller(), Arc::new(Woken::default()));
            // The runtime does not run in between, so it cannot report room yet.
            let waker = Waker::from(woken.clone());
            assert!(poller.as_mut().poll_writable(&mut Context::from_waker(&waker)).is_pending());
            connections.push((poller, woken));
        }
        assert_eq!(descriptors(), before);
        // The connection that has asked last ends. The others must not depend on it.
        connections.pop();
        for (mut poller, woken) in connections {
            timeout(PATIENCE, woken.0.notified()).await.expect("the buffer has room");
            let polled = poller.as_mut().poll_writable(&mut Context::from_waker(Waker::noop()));
            assert!(matches!(polled, Poll::Ready(Ok(()))));
        }
        assert!(lock(&socket.room).is_none(), "the kernel reports no more packets as sent");
    }

    #[derive(Default)]
    struct Woken(tokio::sync::Notify);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.notify_one();
        }
    }
}
