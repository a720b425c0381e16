//! One client of the server: negotiates, and then carries out its requests concurrently.

use std::io::{self, ErrorKind, IoSlice};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quoit_volumes::{Content, Device, Error};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::sync::{Mutex, RwLock, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::alignment::{self, Writes};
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
    /// Whether the server stops. Each request holds the lock while it is carried out, so the last flush covers all that succeed.
    is_stopping: RwLock<bool>,
    memory: Arc<Semaphore>,
    writes: Writes,
}

/// The requests of one connection.
#[derive(Default)]
struct Requests {
    running: JoinSet<()>,
    has_written: bool,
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
            writes: Writes::default(),
        }
    }

    /// Waits for the requests in progress, and refuses all further ones.
    pub(crate) async fn stop(&self) {
        *self.is_stopping.write().await = true;
    }

    /// Serves a client until it leaves or breaks the protocol.
    pub(crate) async fn serve(self: Arc<Self>, (input, output): (Input, Output)) {
        let mut input = BufReader::new(input);
        let output = Arc::new(Mutex::new(output));
        let mut requests = Requests::default();
        let served = async {
            let negotiation = async { self.negotiate(&mut input, &mut *output.lock().await).await };
            let terms = timeout(NEGOTIATION_TIMEOUT, negotiation).await??;
            match terms {
                Some(terms) => {
                    self.transmit((&mut input, Arc::clone(&output)), terms, &mut requests).await
                }
                None => Ok(()),
            }
        };
        if let Some(error) = served.await.err().filter(|it| it.kind() == ErrorKind::InvalidData) {
            self.trouble.send_replace(format!("a connection is closed: {error}"));
        }
        requests.running.join_all().await;
        // `nbdcopy` sends no flush, but waits until the connection is closed. A snapshot after its end must have its writes.
        if requests.has_written
            && let Err(error) = self.device.flush().await
        {
            self.trouble.send_replace(format!("a client has left unflushed writes: {error}"));
        }
        drop(output);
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
        requests: &mut Requests,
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
            requests.has_written |= request.is_write();
            while requests.running.try_join_next().is_some() {}
            requests.running.spawn(async move {
                let outcome = server.execute(request, &payload, terms).await;
                if let Err(error) = &outcome {
                    server.trouble.send_replace(format!("a request has failed: {error}"));
                }
                // If the client is gone, the next read ends the connection.
                let _ =
                    write_parts(&mut *output.lock().await, &request.reply(outcome, terms)).await;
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
        let is_stopping = self.is_stopping.read().await;
        if *is_stopping {
            return Ok(Answer::Stopping);
        }
        let (device, offset, length) = (&self.device, request.offset, u64::from(request.length));
        let done = |()| Answer::Done;
        let write = |content| self.writes.write(device, offset, content, request.is_durable());
        match request.command(terms)? {
            Command::Read => alignment::read(device, offset, length).await.map(Answer::Data),
            Command::Write => write(Content::Data(payload)).await.map(done),
            Command::WriteZeros => write(Content::Hole(length)).await.map(done),
            Command::Provision => write(Content::Zeros(length)).await.map(done),
            Command::ProvisionFast => Ok(Answer::NotFast),
            Command::Flush => device.flush().await.map(done),
            Command::Describe => {
                alignment::stretches(device, offset, length).await.map(Answer::Stretches)
            }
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
