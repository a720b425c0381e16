//! The operations of endpoints such as the DynamoDB API, by their names.
//!
//! The server does not know the endpoints, so a series is created by its first request. The labels are texts of the program,
//! never of a client, which bounds their number.

use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use super::latency_histogram;

type Labels<const COUNT: usize> = [(&'static str, &'static str); COUNT];

/// The series `api_requests` and `api_request_seconds`.
#[derive(Debug)]
pub(super) struct ApiSeries {
    requests: Family<Labels<3>, Counter>,
    seconds: Family<Labels<2>, Histogram>,
}

impl ApiSeries {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let series = Self {
            requests: Family::default(),
            seconds: Family::new_with_constructor(latency_histogram),
        };
        registry.register(
            "api_requests",
            "Requests to the DynamoDB API, by operation and outcome",
            series.requests.clone(),
        );
        registry.register(
            "api_request_seconds",
            "Time from the arrival of a request to the DynamoDB API to its answer",
            series.seconds.clone(),
        );
        series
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
