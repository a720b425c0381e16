//! The operations of endpoints such as the DynamoDB API, and the chores of the workers beside them, by their names.
//!
//! The server does not know the endpoints, so a series is created by its first request. The labels are texts of the program,
//! never of a client, which bounds their number.

use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use super::latency_histogram;
use super::series::{AddMetric, Counters};

type Labels<const COUNT: usize> = [(&'static str, &'static str); COUNT];

/// The series `api_requests`, `api_request_seconds`, `worker_chores` and `failing_jobs`.
#[derive(Debug)]
pub(super) struct ApiSeries {
    requests: Family<Labels<3>, Counter>,
    seconds: Family<Labels<2>, Histogram>,
    pub(super) chores: Counters,
    pub(super) failing_jobs: Gauge,
}

impl ApiSeries {
    pub(super) fn new(registry: &mut Registry) -> Self {
        Self {
            requests: registry.add(
                "api_requests",
                "Requests to the APIs of DynamoDB and S3, by operation and outcome",
            ),
            seconds: registry.add_with(
                "api_request_seconds",
                "Time from the arrival of a request to the APIs of DynamoDB and S3 to its answer",
                Family::new_with_constructor(latency_histogram),
            ),
            chores: registry.add(
                "worker_chores",
                "Background work for ordered tables, buckets and volumes, by kind",
            ),
            failing_jobs: registry
                .add("failing_jobs", "Background jobs of this node that keep failing"),
        }
    }

    pub(super) fn request(
        &self,
        api: &'static str,
        operation: &'static str,
        outcome: &'static str,
        took: Duration,
    ) {
        let (api, operation) = (("api", api), ("operation", operation));
        self.requests.get_or_create(&[api, operation, ("outcome", outcome)]).inc();
        self.seconds.get_or_create(&[api, operation]).observe(took.as_secs_f64());
    }
}
