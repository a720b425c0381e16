//! One client of the server: negotiates, and then carries out its requests concurrently.

use std::io::{self, ErrorKind, IoSlice};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quoit_volumes::{Device, Error};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::sync::{Mutex, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::listener::{Input, Output};
use crate::negotiation::{Export, GREETING, Next, Terms, option_head};
use crate::transmission::{Answer, Command, PAYLOAD_BYTES_MAX, REQUEST_BYTES, Request};

const NEGOTIATION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a new client waits for the present size of the volume. After that it gets the known one.
const SIZE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of the requests in progress, for all clients together. One client may have a quarter.
const MEMORY_BYTES_MAX: usize = 4 * PAYLOAD_BYTES_MAX as usize;
/// The least size with which a request counts. A small read still gets a whole piece.
const REQUEST_BYTES_MIN: u32 = 128 << 10;

/// What all connections share.
pub(crate) struct Server {
    pub(crate) name: String,
    pub(crate) device: Device,
    /// The latest problem, for the operator.
    pub(crate) trouble: watch::Sender<String>,
    /// Whether the server stops. From then on, no request succeeds: the last flush may not cover it.
    pub(crate) is_stopping: watch::Sender<bool>,
    memory: Arc<Semaphore>,
}

impl Server {
    pub(crate) fn new(name: String, device: Device) -> Self {
        let (trouble, is_stopping) = Default::default();
        Self {
            name,
            device,
            trouble,
            is_stopping,
            memory: Arc::new(Semaphore::new(MEMORY_BYTES_MAX)),
        }
    }

    /// Serves a client until it leaves or breaks the protocol.
    pub(crate) async fn serve(self: Arc<Self>, (input, mut output): (Input, Output)) {
        let (mut input, mut requests) = (BufReader::new(input), JoinSet::new());
        let served = async {
            match timeout(NEGOTIATION_TIMEOUT, self.negotiate(&mut input, &mut output)).await?? {
                Some(terms) => {
                    self.transmit((&mut input, Arc::new(Mutex::new(output))), terms, &mut requests)
                        .await
                }
                None => Ok(()),
            }
        };
        if let Some(error) = served.await.err().filter(|it| it.kind() == ErrorKind::InvalidData) {
            self.trouble.send_replace(format!("a connection is closed: {error}"));
        }
        requests.join_all().await;
    }

    async fn negotiate(
        &self,
        input: &mut BufReader<Input>,
        output: &mut Output,
    ) -> io::Result<Option<Terms>> {
        output.write_all(GREETING).await?;
        let mut terms = Terms::of(input.read_u32().await?)
            .ok_or_else(|| invalid("the client does not speak NBD"))?;
        let _ = timeout(SIZE_TIMEOUT, self.device.refresh_size()).await;
        let image = self.device.image();
        let export = Export {
            name: &self.name,
            size_bytes: image.size_bytes,
            is_read_only: image.is_snapshot(),
        };
        loop {
            let mut head = [0; _];
            input.read_exact(&mut head).await?;
            let (option, length) = option_head(&head).ok_or_else(|| {
                invalid("an option has a wrong magic number, or more than 64 KiB")
            })?;
            let (answer, next) = terms.answer(option, &read_bytes(input, length).await?, &export);
            output.write_all(&answer).await?;
            if next != Next::Option {
                return Ok((next == Next::Transmission).then_some(terms));
            }
        }
    }

    async fn transmit(
        self: &Arc<Self>,
        (input, output): (&mut BufReader<Input>, Arc<Mutex<Output>>),
        terms: Terms,
        requests: &mut JoinSet<()>,
    ) -> io::Result<()> {
        let own_memory = Arc::new(Semaphore::new(PAYLOAD_BYTES_MAX as usize));
        loop {
            let mut head = [0; REQUEST_BYTES];
            input.read_exact(&mut head).await?;
            let request = Request::parse(&head).map_err(invalid)?;
            if request.is_last() {
                return Ok(());
            }
            let reserve = |memory| {
                Arc::<Semaphore>::clone(memory)
                    .acquire_many_owned(request.memory_bytes().max(REQUEST_BYTES_MIN))
            };
            let reserved = (reserve(&own_memory).await, reserve(&self.memory).await);
            let payload = read_bytes(input, request.payload_bytes() as usize).await?;
            let (server, output) = (Arc::clone(self), Arc::clone(&output));
            while requests.try_join_next().is_some() {}
            requests.spawn(async move {
                let outcome = server.execute(request, &payload, terms).await;
                if let Err(error) = &outcome {
                    server.trouble.send_replace(format!("a request has failed: {error}"));
                }
                if !*server.is_stopping.borrow() {
                    // If the client is gone, the next read ends the connection.
                    let _ = write_parts(&mut *output.lock().await, &request.reply(outcome, terms))
                        .await;
                }
                drop(reserved);
            });
        }
    }

    async fn execute(
        &self,
        request: Request,
        payload: &[u8],
        terms: Terms,
    ) -> Result<Answer, Error> {
        let (device, offset, length) = (&self.device, request.offset, u64::from(request.length));
        let done = |()| Answer::Done;
        match request.command(terms)? {
            Command::Read => device.read(offset, length).await.map(Answer::Data),
            Command::Write => device.write(offset, payload, request.is_durable()).await.map(done),
            Command::WriteZeros => {
                device.write_zeros(offset, length, request.is_durable()).await.map(done)
            }
            Command::Flush => device.flush().await.map(done),
            Command::Describe => device.stretches(offset, length).await.map(Answer::Stretches),
        }
    }
}

fn invalid(why: &'static str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

async fn read_bytes(input: &mut BufReader<Input>, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length];
    input.read_exact(&mut bytes).await?;
    Ok(bytes)
}

async fn write_parts(output: &mut Output, parts: &[Bytes]) -> io::Result<()> {
    let mut slices = Vec::from_iter(parts.iter().map(|part| IoSlice::new(part)));
    let mut rest = &mut slices[..];
    while !rest.is_empty() {
        match output.write_vectored(rest).await? {
            0 => return Err(ErrorKind::WriteZero.into()),
            written => IoSlice::advance_slices(&mut rest, written),
        }
    }
    Ok(())
}
