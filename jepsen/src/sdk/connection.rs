//! One HTTPS connection. Requests are written by hand, because the client must be able to stop after any byte.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use http::request::Parts;
use rustls::ClientConfig;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::sleep;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::Failure;
use crate::cluster::SERVER_NAME;

/// Percentage of the attempts that have each kind of [`Mishap`].
const MISHAP_PERCENT: u8 = 5;
/// Maximum time between a request and [`Mishap::HangUp`], in microseconds: about the duration of a write.
const HANG_UP_US_MAX: u64 = 8_000;
/// Maximum size of a response, and maximum number of its headers.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
const HEADERS_MAX: usize = 32;

/// How the client spoils an attempt. It always closes the connection afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mishap {
    /// Sends the request without the last bytes of its body.
    CutRequest,
    /// Waits for this time after the request, so that the node is probably at work.
    HangUp(Duration),
    /// Waits for the answer, and ignores it.
    DiscardAnswer,
}

impl Mishap {
    pub(super) fn draw(random: &mut Rng) -> Option<Self> {
        match random.u8(..100) / MISHAP_PERCENT {
            0 => Some(Self::CutRequest),
            1 => Some(Self::HangUp(Duration::from_micros(random.u64(..=HANG_UP_US_MAX)))),
            2 => Some(Self::DiscardAnswer),
            _ => None,
        }
    }

    /// What the client knows about the spoiled attempt.
    pub(super) fn failure(self) -> Failure {
        match self {
            Self::CutRequest => Failure::NotDone("the client has cut the request off".to_owned()),
            Self::HangUp(_) => Failure::Unknown("the client has hung up".to_owned()),
            Self::DiscardAnswer => {
                Failure::Unknown("the client has discarded the answer".to_owned())
            }
        }
    }
}

#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) body: Vec<u8>,
    /// Whether the node closes the connection after this response.
    pub(super) closes: bool,
}

#[derive(Debug)]
pub(super) struct Connection(TlsStream<TcpStream>);

impl Connection {
    pub(super) async fn open(address: SocketAddr, tls: &Arc<ClientConfig>) -> io::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let name = SERVER_NAME.try_into().map_err(io::Error::other)?;
        TlsConnector::from(Arc::clone(tls)).connect(name, stream).await.map(Self)
    }

    pub(super) async fn exchange(&mut self, head: &Parts, body: &str) -> io::Result<Response> {
        self.send(head, body.as_bytes()).await?;
        let mut bytes = Vec::with_capacity(4 << 10);
        loop {
            if self.0.read_buf(&mut bytes).await? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            if let Some(response) = parse(&bytes)? {
                return Ok(response);
            }
            if bytes.len() > RESPONSE_BYTES_MAX {
                return Err(io::Error::other("the response is too long"));
            }
        }
    }

    pub(super) async fn spoil(
        mut self,
        head: &Parts,
        body: &str,
        mishap: Mishap,
    ) -> io::Result<()> {
        match mishap {
            Mishap::CutRequest => self.send(head, &body.as_bytes()[..body.len() / 2]).await,
            Mishap::HangUp(after) => {
                self.send(head, body.as_bytes()).await?;
                sleep(after).await;
                Ok(())
            }
            Mishap::DiscardAnswer => self.exchange(head, body).await.map(drop),
        }
    }

    async fn send(&mut self, head: &Parts, body: &[u8]) -> io::Result<()> {
        let mut bytes = format!("{} {} HTTP/1.1\r\n", head.method, head.uri).into_bytes();
        for (name, value) in &head.headers {
            bytes.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
        }
        self.0.write_all(&[&bytes[..], b"\r\n", body].concat()).await?;
        self.0.flush().await
    }
}

/// The response at the beginning of `bytes`; `None` if it is not complete yet.
fn parse(bytes: &[u8]) -> io::Result<Option<Response>> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut head = httparse::Response::new(&mut headers);
    let httparse::Status::Complete(head_bytes) = head.parse(bytes).map_err(io::Error::other)?
    else {
        return Ok(None);
    };
    let header = |name: &str| {
        let found = head.headers.iter().find(|header| header.name.eq_ignore_ascii_case(name));
        std::str::from_utf8(found?.value).ok()
    };
    let length = header("content-length").and_then(|length| length.parse::<usize>().ok());
    let length = length.ok_or_else(|| io::Error::other("the response has no length"))?;
    Ok(bytes[head_bytes..].get(..length).map(|body| Response {
        status: head.code.unwrap_or_default(),
        body: body.to_vec(),
        closes: header("connection") == Some("close"),
    }))
}
