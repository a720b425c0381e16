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
//! GET    /v1/tables/{table}/keys/{key}             PUT and DELETE write it
//! POST   /v1/tables/{table}/keys/{key}/add         adds a number to the value
//! GET    /v1/tables/{table}/keys/{key}/items       the key's items, by sort key, as JSON lines
//! GET    /v1/tables/{table}/keys/{key}/owners      the nodes that hold the key
//! POST   /v1/tables/{table}/batch                  many gets and writes, as JSON lines
//! ```
//!
//! A request passes these modules:
//!
//! 1. `server` accepts the connection and decrypts it.
//! 2. `handler` finds the route (`route`), authenticates the client (`authentication`, `access`) and checks its
//!    rights (`requester`).
//! 3. `keys`, `addition`, `listing`, `items`, `owners`, `batch` or `tables` serves the route.
//! 4. `gateway` sends the operation to the cluster, as any client of the cluster does.
//!
//! Memory is limited before it is used: by the number of connections (`connections`) and of requests in progress
//! (`gateway`), and by the size of request bodies (`body`).
//!
//! `node/examples/http.lua` measures the throughput of reads.

mod accept;
mod access;
mod addition;
mod assets;
mod authentication;
mod batch;
mod body;
mod changes;
mod connections;
pub(crate) mod decoding;
mod failure;
mod gateway;
mod handler;
mod health;
mod items;
mod keys;
mod lines;
mod listing;
mod owners;
mod page;
mod partition;
mod problem;
mod query;
mod repetition;
mod representation;
mod requester;
mod response;
mod route;
mod server;
mod tables;
mod tag;
mod tls;
mod traceparent;

pub use access::{Access, TokenError};
pub use authentication::{Authentication, AuthenticationError};
pub use server::{GatewayIdentity, HttpError, HttpServer, HttpThread};
pub use tls::HttpsError;
