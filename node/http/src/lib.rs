//! The HTTP API of a node: health, metrics, a web page that shows the cluster, and, with `http.data = true`, the
//! cluster's data. By default it is served on loopback only.
//!
//! ```text
//! GET    /healthz  /readyz  /metrics
//! GET    /                                         the web page
//! GET    /v1/openapi.json                          the description of this API, for programs
//! GET    /v1/tables
//! GET    /v1/tables/{table}                        PUT creates one, and PATCH alters it
//! GET    /v1/tables/{table}/keys                   the keys of the table, as JSON lines
//! GET    /v1/tables/{table}/keys/{key}             PUT and DELETE write it, and PATCH edits an item
//! POST   /v1/tables/{table}/keys/{key}/add         adds a number to the value
//! GET    /v1/tables/{table}/keys/{key}/items       the key's items, by sort key, as JSON lines
//! GET    /v1/tables/{table}/keys/{key}/owners      the nodes that hold the key
//! POST   /v1/tables/{table}/batch                  many gets and writes, as JSON lines
//! GET    /v1/tables/{table}/watch                  the table's feed, as server-sent events
//! GET    /v1/tables/{table}/indexes                the indexes of the table
//! GET    /v1/tables/{table}/indexes/{index}        PUT creates one, and DELETE drops it
//! GET    /v1/tables/{table}/indexes/{index}/keys/{key}/items    a query, as JSON lines
//! POST   /v1/transactions                          actions on several keys, which take effect together
//! GET    /v1/buckets/{bucket}/objects/{key}        PUT and DELETE write an object
//! ```
//!
//! The API is an endpoint of [`quoit_gateway`], which has the connections, the limits and the cluster's client. A request
//! passes these modules:
//!
//! 1. `api` finds the route (`route`), and has the gateway authenticate the client and check its rights (`rights`).
//! 2. `keys`, `addition`, `edit`, `listing`, `items`, `owners`, `batch`, `watch`, `indexes`, `transactions`, `objects` or
//!    `tables` serves the route.
//! 3. If that fails, `failure` converts the error into a problem document (`problem`).
//!
//! `node/examples/http.lua` measures the throughput of reads.

mod accept;
mod addition;
mod api;
mod assets;
mod batch;
mod body;
mod changes;
pub mod decoding;
mod edit;
mod failure;
mod health;
mod indexes;
mod items;
mod keys;
mod lines;
mod listing;
mod metrics;
mod objects;
mod owners;
mod page;
mod paging;
mod partition;
mod problem;
mod query;
mod repetition;
mod representation;
mod response;
mod rights;
mod route;
mod tables;
mod tag;
mod transactions;
mod watch;

pub use api::{Api, ApiSettings};

/// The answer to a failure, for the test that compares all front ends.
#[doc(hidden)]
#[expect(private_bounds, reason = "the test needs only the name of the answer")]
pub fn answer_to(error: impl Into<problem::Problem>) -> String {
    format!("{:?}", error.into().kind)
}
