//! `GET .../watch`: the events of a table's feed, as server-sent events.
//!
//! The `id` of each message is the cursor after it, so a browser that reconnects with `Last-Event-ID` misses nothing. A task
//! produces the messages, one chunk ahead of the connection. The watches of a node share their requests to the cluster.

use std::fmt::Write;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, stream};
use hyper::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue};
use quoit_admin::Notation;
use quoit_client::feed::{Event, Scope, Start, Watch, WatchError};
use quoit_gateway::{Gateway, HttpRequest, Requester, Share, holding, streamed};
use serde::Serialize;
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};

use crate::accept;
use crate::problem::{Kind, Problem};
use crate::query::{Query, TIMEOUT};
use crate::response::{self, Response};

const EVENT_STREAM: &str = "text/event-stream";
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// Interval of the messages `progress`. They also keep proxies from closing an idle connection.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// How long a browser waits before it reconnects, in milliseconds.
const RECONNECT_MS: u64 = 1_000;
/// Size from which on the messages of events that have arrived together are sent.
const CHUNK_BYTES: usize = 32 << 10;
/// By how much JSON enlarges a value at most: a control character becomes `\u0000`.
const TEXT_GROWTH_MAX: usize = 6;
/// Size of the events that one watch reads ahead.
const READ_AHEAD_BYTES: usize = 512 << 10;
/// How long a client may take no chunk before its watch frees the events that it has read ahead.
const STALL: Duration = Duration::from_secs(1);

/// A watch that is being sent.
struct Sending {
    watch: Watch,
    notation: Notation,
    requester: Requester,
}

/// Opens a watch, and answers with its events until the client disconnects.
pub(crate) async fn serve(
    gateway: &Gateway,
    requester: &Requester,
    table: &str,
    request: HttpRequest,
) -> Result<Response, Problem> {
    let query = Query::parse(request.uri().query(), &["key", "sort", "from"])?;
    accept::choose(request.headers(), &[(EVENT_STREAM, ())])?;
    let start = start_of(&request, &query)?;
    let place = requester.admit_watch()?;
    let target = requester.readable_table(table, TIMEOUT).await?;
    let interruption = gateway.interruption();
    let notation = Notation::of(target.table.definition());
    let scope = notation.scope(query.bytes("key"), query.bytes("sort"))?;
    target.check_key_length(match &scope {
        Scope::Table => 0,
        Scope::Partition(partition) => partition.len(),
        Scope::Key(key) => key.size_bytes(),
    })?;
    let watch = target.table.watch(scope, start).await?;
    // A browser stops reconnecting only if it gets an error.
    if watch.has_ended() {
        return Err(WatchError::FeedEnded.into());
    }
    let watch = watch.sharing(gateway.shared_reads()).read_ahead(READ_AHEAD_BYTES);
    let sending = Sending { watch, notation, requester: requester.clone() };
    let (sender, chunks) = mpsc::channel(1);
    tokio::spawn(async move {
        tokio::select! {
            () = sending.run(&sender) => {}
            () = sender.closed() => {}
            () = interruption => {}
        }
    });
    Ok(holding(event_stream(chunks), place))
}

/// Where a watch begins. A browser repeats its parameters when it reconnects, so the header has priority.
fn start_of(request: &HttpRequest, query: &Query) -> Result<Start, Problem> {
    let last = request.headers().get(LAST_EVENT_ID).filter(|id| !id.is_empty());
    let (name, text) = match (last, query.bytes("from")) {
        (Some(id), _) => ("the header Last-Event-ID", Bytes::copy_from_slice(id.as_bytes())),
        (None, Some(from)) => ("the parameter from is now, oldest or a cursor", from),
        (None, None) => return Ok(Start::Now),
    };
    String::from_utf8_lossy(&text)
        .parse()
        .map_err(|error| Problem::invalid(format!("{name}: {error}")))
}

fn event_stream(mut chunks: mpsc::Receiver<Bytes>) -> Response {
    let chunks = stream::poll_fn(move |context| chunks.poll_recv(context));
    let mut response = Response::new(streamed(chunks));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(EVENT_STREAM));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // Otherwise nginx collects the messages until its buffer is full.
    headers.insert(HeaderName::from_static("x-accel-buffering"), HeaderValue::from_static("no"));
    response
}

/// The size of an event's key and values.
fn size_bytes(event: &Event) -> usize {
    let values = event.old.iter().chain(&event.new);
    event.key.size_bytes() + values.map(|value| value.bytes.len()).sum::<usize>()
}

/// Whether the text of an event counts against the memory that all watches share.
fn is_large(event: &Event) -> bool {
    size_bytes(event) > CHUNK_BYTES
}

impl Sending {
    async fn run(mut self, sender: &mpsc::Sender<Bytes>) {
        // The first message has an id, so a browser that reconnects before the first event does not begin at a later `now`.
        let mut first = format!("retry: {RECONNECT_MS}\n");
        self.put_message(&mut first, Some("progress"), &json!({}));
        let (mut progress_at, mut goes_on) = (Instant::now() + PROGRESS_INTERVAL, true);
        let (mut chunk, mut held) = (Bytes::from(first), None);
        while sender.send(chunk).await.is_ok() && goes_on {
            if timeout(STALL, sender.reserve()).await.is_err() {
                self.watch.pause();
                drop(sender.reserve().await);
            }
            let next = match held.take() {
                Some(event) => Some(Ok(event)),
                None => timeout_at(progress_at, self.watch.next()).await.ok(),
            };
            let room = match &next {
                Some(Ok(event)) => self.room_for(event).await,
                Some(Err(_)) => None,
                None => {
                    progress_at = Instant::now() + PROGRESS_INTERVAL;
                    None
                }
            };
            let text;
            (text, goes_on) = self.chunk(next, &mut held);
            chunk = match room {
                Some(room) => room.fill(text.into_bytes().into_boxed_slice().into()),
                None => text.into(),
            };
        }
    }

    /// Waits for the memory for the text of an event; `None` if the event is small.
    async fn room_for(&mut self, event: &Event) -> Option<Share> {
        if !is_large(event) {
            return None;
        }
        let bytes = size_bytes(event).saturating_mul(TEXT_GROWTH_MAX) + CHUNK_BYTES;
        let mut room = pin!(self.requester.event_room(bytes));
        if let Ok(room) = timeout(STALL, &mut room).await {
            return Some(room);
        }
        self.watch.pause();
        Some(room.await)
    }

    /// The messages for a result of the watch and for those that have arrived with it, and whether the watch goes on. `None`
    /// stands for the time of a `progress`.
    ///
    /// A large event needs room first. So one that has arrived with the result is put into `held`, and must begin the next chunk.
    fn chunk(
        &mut self,
        mut next: Option<Result<Event, WatchError>>,
        held: &mut Option<Event>,
    ) -> (String, bool) {
        let mut chunk = String::new();
        if let Err(problem) = self.requester.confirm().map_err(Problem::from) {
            // Without an id, because the cursor has passed an event that is not sent.
            return (
                format!("event: problem\ndata: {}\n\n", response::json_text(&problem.document())),
                false,
            );
        }
        if next.is_none() {
            self.put_message(&mut chunk, Some("progress"), &json!({}));
        }
        while let Some(Ok(event)) = &next {
            self.put_message(&mut chunk, None, &self.notation.event_json(event));
            next = (chunk.len() < CHUNK_BYTES).then(|| self.watch.next().now_or_never()).flatten();
            *held = next.take_if(|it| it.as_ref().is_ok_and(is_large)).and_then(Result::ok);
        }
        let Some(Err(error)) = next else { return (chunk, true) };
        let goes_on = error.is_transient();
        self.put_message(&mut chunk, Some("problem"), &Problem::from(error).document());
        (chunk, goes_on)
    }

    /// Appends a message with the present cursor. JSON has no line ends, so the data is one line.
    fn put_message(&self, chunk: &mut String, name: Option<&str>, data: &impl Serialize) {
        let name = name.map(|name| format!("event: {name}\n")).unwrap_or_default();
        let (cursor, data) = (self.watch.cursor(), response::json_text(data));
        write!(chunk, "{name}id: {cursor}\ndata: {data}\n\n").expect("a string takes any text");
    }
}

impl From<WatchError> for Problem {
    fn from(error: WatchError) -> Self {
        let kind = match error {
            WatchError::Read(error) => return error.into(),
            WatchError::CursorExpired => Kind::CursorExpired,
            WatchError::FeedEnded => Kind::FeedEnded,
            WatchError::NoFeed { .. } => Kind::NoFeed,
            _ => crate::failure::kind_of(error.class()),
        };
        Self::new(kind, error.to_string())
    }
}
