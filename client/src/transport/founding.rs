//! Single exchanges of `quoit init` with nodes that may have no cluster record yet. A session cannot use such nodes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use quinn::{Connection, Endpoint, RecvStream, SendStream};
use quoit_protocol::founding::{Finding, Found, FoundingMessage};
use quoit_protocol::frame::{BODY_BYTES_MAX, take_frame};
use quoit_protocol::{ClientRequest, ClientResponse, FailureCode, Frame};
use quoit_ring::ClusterId;
use quoit_session::{LinkFailure, LinkId};

use crate::ConnectError;
use crate::transport::connection::{ConnectionId, Target, close, lost, open};
use crate::transport::credentials::Credentials;
use crate::transport::tls;

/// Deadline of one exchange, with its handshake.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(3);

/// Asks single nodes, each over a connection of its own.
#[derive(Debug)]
pub struct FoundingClient {
    pub(crate) cluster: ClusterId,
    pub(crate) name: String,
    pub(crate) credentials: Arc<Credentials>,
}

impl FoundingClient {
    /// The cluster that the certificates must name.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Sends a request to the node at an address, if that node is empty.
    ///
    /// # Errors
    /// [`ConnectError::Forbidden`], if this client is no administrator.
    pub async fn ask(&self, address: SocketAddr, request: Found) -> Result<Finding, ConnectError> {
        let target = Target {
            is_inside_node: false,
            id: ConnectionId::main(LinkId(0)),
            address,
            server_name: tls::server_name(self.cluster),
            credentials: Arc::clone(&self.credentials),
        };
        let endpoint = match tls::endpoint(&[address]) {
            Ok(endpoint) => endpoint,
            Err(error) => return Ok(Finding::Silent(error.to_string())),
        };
        match tokio::time::timeout(EXCHANGE_TIMEOUT, self.exchange(&target, &endpoint, request))
            .await
        {
            Ok(Ok(finding)) => Ok(finding),
            Err(_) => Ok(Finding::Silent("no answer".to_owned())),
            Ok(Err(LinkFailure::Unreachable(reason))) => Ok(Finding::Silent(reason)),
            Ok(Err(LinkFailure::Forbidden(message))) => Err(ConnectError::Forbidden { message }),
            Ok(Err(LinkFailure::Refused(reason))) => Ok(Finding::Foreign(reason)),
        }
    }

    async fn exchange(
        &self,
        target: &Target,
        endpoint: &Endpoint,
        request: Found,
    ) -> Result<Finding, LinkFailure> {
        let (connection, send, receive) = open(target, endpoint).await?;
        let mut stream = Stream { target, connection: &connection, send, receive };
        let finding = self.converse(&mut stream, request).await;
        close(&connection, "the exchange has ended").await;
        finding
    }

    async fn converse(
        &self,
        stream: &mut Stream<'_>,
        request: Found,
    ) -> Result<Finding, LinkFailure> {
        let hello = ClientRequest::from(quoit_session::hello(self.cluster, &self.name));
        let silent = |reason: &str| Ok(Finding::Silent(reason.to_owned()));
        match ClientResponse::read(&stream.ask(|buffer| hello.put(1, buffer)).await?) {
            Ok(ClientResponse::Welcome(welcome)) if welcome.record.is_some() => {
                return Ok(Finding::Member(welcome.node));
            }
            Ok(ClientResponse::Welcome(_)) => {
                return silent("the node has a list of members, and creates the cluster with them");
            }
            Ok(ClientResponse::Failure(failure)) => match failure.code {
                FailureCode::Unavailable => {}
                FailureCode::Forbidden => return Err(LinkFailure::Forbidden(failure.message)),
                _ => return silent(&failure.message),
            },
            Ok(_) | Err(_) => return silent("the answer to the hello is not understood"),
        }
        let request = FoundingMessage::Found(request);
        match FoundingMessage::read(&stream.ask(|buffer| request.put(2, buffer)).await?) {
            Ok(FoundingMessage::Vacancy(vacancy)) => Ok(Finding::Empty(vacancy)),
            Ok(FoundingMessage::Forbidden(reason)) => Err(LinkFailure::Forbidden(reason)),
            Ok(FoundingMessage::Found(_)) | Err(_) => silent("the answer is not understood"),
        }
    }
}

/// A stream on which requests and answers alternate.
struct Stream<'a> {
    target: &'a Target,
    connection: &'a Connection,
    send: SendStream,
    receive: RecvStream,
}

impl Stream<'_> {
    async fn ask(&mut self, put: impl FnOnce(&mut BytesMut)) -> Result<Frame, LinkFailure> {
        let mut buffer = BytesMut::new();
        put(&mut buffer);
        self.send.write_chunk(buffer.split().freeze()).await.map_err(|_| self.failure())?;
        loop {
            let taken = take_frame(&mut buffer, BODY_BYTES_MAX);
            if let Some(frame) = taken.map_err(|it| LinkFailure::Unreachable(it.to_string()))? {
                return Ok(frame);
            }
            let chunk = self.receive.read_chunk(usize::MAX, true).await.ok().flatten();
            buffer.extend_from_slice(&chunk.ok_or_else(|| self.failure())?.bytes);
        }
    }

    fn failure(&self) -> LinkFailure {
        match self.connection.close_reason() {
            Some(error) => lost(self.target, &error),
            None => LinkFailure::Unreachable("the node has ended the stream".to_owned()),
        }
    }
}
