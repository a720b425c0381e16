//! A watcher reads the whole feed. It stops again and again, keeps nothing but the text of its cursor, and continues through
//! another client.

use std::ops::Range;
use std::time::Duration;

use fastrand::Rng;
use quoit_client::feed::{Event, EventKind, Scope, Start, WatchError};
use quoit_client::tracking::FeedId;
use quoit_client::{Table, with_sources};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::{fields, number};
use crate::checker::WATCH;
use crate::history::{Kind, Process, Value};
use crate::recorder::{Details, Recorder};
use crate::workload::{held, key_number};

/// Duration of one watch, in milliseconds. Some watches last as long as a fault, so that the library has to reconnect.
const WATCH_MS: Range<u64> = 50..8_000;
/// Maximum number of events of one watch. The limit makes a watcher that has fallen behind stop within a page.
const WATCH_EVENTS: Range<usize> = 1..1_500;
/// A watcher that catches up stops after this time without an event.
const IDLE: Duration = Duration::from_secs(1);
/// Maximum duration of one attempt to catch up.
const CATCH_UP_MAX: Duration = Duration::from_secs(30);
/// Pause after a watch that has failed.
const ERROR_PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(super) struct Watcher {
    process: Process,
    /// The table through each client. The first one is used next.
    tables: Vec<Table>,
    recorder: Recorder,
    random: Rng,
    /// The feed that is read, and the text of the cursor; `None` before the first watch of a feed.
    position: Option<(FeedId, String)>,
    /// The last feed that this watcher has read to its end.
    ended: Option<FeedId>,
}

impl Watcher {
    pub(super) fn new(process: i64, tables: Vec<Table>, recorder: Recorder, random: Rng) -> Self {
        let process = Process::Client(process);
        Self { process, tables, recorder, random, position: None, ended: None }
    }

    /// Watches with pauses of up to `pause_max`, until `stopping` is true. Without `pause_max` it returns at once.
    pub(super) async fn run(
        mut self,
        pause_max: Option<Duration>,
        mut stopping: watch::Receiver<bool>,
    ) -> Self {
        let Some(pause_max) = pause_max else { return self };
        let work = async {
            loop {
                let time = Duration::from_millis(self.random.u64(WATCH_MS));
                let events_max = self.random.usize(WATCH_EVENTS);
                self.watch(time, time, events_max).await;
                sleep(pause_max.mul_f64(self.random.f64())).await;
            }
        };
        tokio::select! {
            () = work => {}
            _ = stopping.wait_for(|stop| *stop) => {}
        }
        self
    }

    /// Reads until no further event comes.
    pub(super) async fn catch_up(&mut self) {
        self.watch(CATCH_UP_MAX, IDLE, usize::MAX).await;
    }

    /// Does one watch through the next client, and records why it has ended. If the future is dropped, the position still fits
    /// the history.
    async fn watch(&mut self, time: Duration, idle: Duration, events_max: usize) {
        self.tables.rotate_left(1);
        let Err(error) = self.read(Instant::now() + time, idle, events_max).await else {
            let stop = Details::of("the watcher stops, and will use another client".to_owned());
            return self.record(Kind::Fail, Value::Nil, stop);
        };
        let feed = self.position.as_ref().map(|(feed, _)| *feed);
        let refusal = match error {
            WatchError::FeedEnded => {
                (self.ended, self.position) = (feed.max(self.ended), None);
                Some("ended")
            }
            // Before its first watch, a feed may not exist or be active yet.
            WatchError::NoFeed { .. } | WatchError::NotActive { .. } if feed.is_none() => None,
            WatchError::Read(_) => None,
            _ => Some("other"),
        };
        let feed = feed.map_or(Value::Nil, |feed| number(feed.0));
        let value = refusal.map(|refusal| fields([("feed", feed), ("refusal", refusal.into())]));
        self.record(Kind::Fail, value.into(), Details::of(with_sources(&error)));
        sleep(ERROR_PAUSE).await;
    }

    async fn read(
        &mut self,
        deadline: Instant,
        idle: Duration,
        events_max: usize,
    ) -> Result<(), WatchError> {
        let start = match &self.position {
            Some((_, text)) => Start::Cursor(text.parse().expect("the library has written it")),
            None => Start::Oldest,
        };
        let mut watch = self.tables[0].watch(Scope::Table, start).await?;
        let feed = watch.cursor().feed();
        if Some(feed) <= self.ended {
            // The keeper has not turned the next feed on yet.
            return Ok(());
        }
        self.position = Some((feed, watch.cursor().to_string()));
        for _ in 0..events_max {
            let patience = idle.min(deadline.saturating_duration_since(Instant::now()));
            let Ok(event) = timeout(patience, watch.next()).await else { break };
            self.record_event(feed, &event?);
            self.position = Some((feed, watch.cursor().to_string()));
        }
        Ok(())
    }

    fn record_event(&self, feed: FeedId, event: &Event) {
        let kind = match event.kind {
            _ if event.is_cut => "cut",
            EventKind::Put => "put",
            EventKind::Delete => "delete",
            EventKind::Expire => "expire",
        };
        let value = fields([
            ("feed", number(feed.0)),
            ("lane", number(event.lane.0.into())),
            ("number", number(event.number)),
            ("key", key_number(&event.key).into()),
            ("kind", kind.into()),
            ("old", held(event.old.as_slice())),
            ("new", held(&event.new)),
        ]);
        let written = event.new.first().map(|value| value.written.0);
        self.record(Kind::Ok, value, Details { written, ..Details::default() });
    }

    /// Only the completion's place in the history matters to the checker, so both lines are added together.
    fn record(&self, kind: Kind, value: Value, details: Details) {
        self.recorder.record(self.process, Kind::Invoke, WATCH, Value::Nil, Details::default());
        self.recorder.record(self.process, kind, WATCH, value, details);
    }
}
