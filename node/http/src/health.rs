//! The routes that show the health of the node: `/healthz` and `/readyz`.

use hyper::StatusCode;
use quoit_gateway::Health;

use crate::response::{self, Response};

/// Answers `/healthz`: 200 unless the event loop is stuck.
pub(crate) fn healthz(health: Health) -> Response {
    match health.stuck {
        None => response::text(StatusCode::OK, "alive\n"),
        Some(reason) => response::text(StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
    }
}

/// Answers `/readyz`: 200 while the node serves, otherwise 503 with the reasons.
pub(crate) fn readyz(health: Health) -> Response {
    let reasons = health.unready_reasons;
    if reasons.is_empty() {
        return response::text(StatusCode::OK, "ready\n");
    }
    response::text(StatusCode::SERVICE_UNAVAILABLE, format!("{}\n", reasons.join("\n")))
}
