//! Exports traced requests as OpenTelemetry spans to a collector, by OTLP over HTTP.
//!
//! The event loop and the HTTP server pass each finished traced request to [`Telemetry::record`]. That puts the
//! request into a queue and never waits: if the queue is full, the request is counted and dropped. A thread of its
//! own converts requests to spans (`span`), encodes them (`message`) and sends them in batches (`export`). Without a
//! configured endpoint there is neither a thread nor a queue.
//!
//! **Absent by design:** keys and values. No span contains any.

mod export;
mod message;
mod settings;
mod span;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quoit_ring::NodeId;
use tokio::sync::{mpsc, watch};

pub use settings::{CollectorUrl, CollectorUrlError, TelemetrySettings};
pub use span::{Coordinated, FinishedRequest, Served, ServedCall};

use crate::metrics::Metrics;
use export::Exporter;

/// Maximum number of requests that wait for the exporting thread. Further ones are dropped.
const QUEUE_MAX: usize = 512;
/// How long a stopping node waits for its last spans to be sent.
const STOP_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The queue of finished requests. Cheap to clone. The default has no queue and records nothing.
#[derive(Debug, Clone, Default)]
pub struct Telemetry(Option<Queue>);

#[derive(Debug, Clone)]
struct Queue {
    sender: mpsc::Sender<FinishedRequest>,
    metrics: Arc<Metrics>,
}

/// The exporting thread, if there is one. Dropping this value makes the thread send its last spans and end.
#[derive(Debug, Default)]
pub struct ExportThread(Option<Running>);

#[derive(Debug)]
struct Running {
    stop: watch::Sender<bool>,
    /// The thread never sends anything: it drops the sender when it ends.
    ended: std::sync::mpsc::Receiver<()>,
}

impl Telemetry {
    /// Starts the exporting thread, if the settings name an endpoint.
    ///
    /// # Errors
    /// If the system refuses a thread.
    pub fn start(
        settings: &TelemetrySettings,
        node: NodeId,
        metrics: &Arc<Metrics>,
    ) -> io::Result<(Self, ExportThread)> {
        let Some(endpoint) = settings.otlp_endpoint.clone() else {
            return Ok((Self::default(), ExportThread::default()));
        };
        let (telemetry, queue) = Self::with_queue(QUEUE_MAX, Arc::clone(metrics));
        let (stop, stopping) = watch::channel(false);
        let (end, ended) = std::sync::mpsc::channel::<()>();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let exporter = Exporter::new(endpoint, node, queue, stopping, Arc::clone(metrics));
        let run = move || {
            runtime.block_on(exporter.run());
            // Name resolution runs in a blocking thread of the runtime. Dropping the runtime would wait for it.
            runtime.shutdown_background();
            drop(end);
        };
        std::thread::Builder::new().name("telemetry".to_owned()).spawn(run)?;
        Ok((telemetry, ExportThread(Some(Running { stop, ended }))))
    }

    fn with_queue(
        requests_max: usize,
        metrics: Arc<Metrics>,
    ) -> (Self, mpsc::Receiver<FinishedRequest>) {
        let (sender, queue) = mpsc::channel(requests_max);
        (Self(Some(Queue { sender, metrics })), queue)
    }

    /// Whether requests are exported.
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Records a traced request that has ended. Never waits. `request` is not called if nothing is exported.
    pub fn record(&self, request: impl FnOnce() -> FinishedRequest) {
        let Some(Queue { sender, metrics }) = &self.0 else { return };
        match sender.try_reserve() {
            Ok(slot) => slot.send(request()),
            Err(_) => metrics.spans_dropped(request().span_count()),
        }
    }
}

impl Drop for ExportThread {
    fn drop(&mut self) {
        if let Some(Running { stop, ended }) = self.0.take() {
            stop.send_replace(true);
            // The result is always an error: the thread has ended, or the timeout has passed.
            let _ = ended.recv_timeout(STOP_TIMEOUT);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_beyond_the_queue_are_counted_and_dropped() {
        let metrics = Metrics::new();
        let (telemetry, mut queue) = Telemetry::with_queue(2, Arc::clone(&metrics));
        for _ in 0..5 {
            telemetry.record(span::tests::request);
        }
        let spans = span::tests::request().span_count();
        let dropped = format!("quoit_spans_total{{outcome=\"dropped\"}} {}\n", 3 * spans);
        assert!(metrics.text().contains(&dropped), "{}", metrics.text());
        assert!(queue.try_recv().is_ok() && queue.try_recv().is_ok() && queue.try_recv().is_err());
        drop(queue);
        telemetry.record(span::tests::request);
        let dropped = format!("quoit_spans_total{{outcome=\"dropped\"}} {}\n", 4 * spans);
        assert!(metrics.text().contains(&dropped), "a thread that is gone takes nothing");
    }

    #[test]
    fn without_an_endpoint_there_is_neither_queue_nor_thread() {
        let settings = TelemetrySettings::default();
        let (telemetry, thread) = Telemetry::start(&settings, NodeId(1), &Metrics::new()).unwrap();
        assert!(!telemetry.is_on() && thread.0.is_none());
        telemetry.record(|| unreachable!("nobody asks for it"));
    }
}
