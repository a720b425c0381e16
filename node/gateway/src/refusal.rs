//! The reasons for which the gateway refuses a request.

use quoit_client::TableError;
use quoit_protocol::share::SHARE_IS_USED;

/// Why the gateway refuses a step of a request. The step has changed nothing. The text is meant for the client.
#[derive(Debug, thiserror::Error)]
pub enum Refusal {
    /// The connection is not encrypted, and must be.
    #[error("data is served by HTTPS only: use https://")]
    HttpsRequired,
    /// The request has no credentials, and may come from a web page of another site.
    #[error(
        "without tokens or certificates, this node accepts only localhost and IP addresses as host names"
    )]
    ForeignHost,
    /// The request has no credentials, and comes from the script of a web page.
    #[error(
        "without tokens or certificates, this node accepts no requests of web pages: create a token with `quoit access`"
    )]
    ForeignOrigin,
    /// The request has no valid token, and its connection no valid certificate.
    #[error("{0}")]
    Unauthenticated(&'static str),
    /// The node's access rules may be outdated, or it lacks the token secret. The client should ask another node.
    #[error("{0}")]
    RulesUnknown(&'static str),
    /// The client is known, but lacks the right. The refusal is already noted in the audit log.
    #[error("{reason}")]
    Forbidden {
        /// Which role the client has, and which it needs.
        reason: String,
        /// Whether data or a table was to be changed.
        is_write: bool,
    },
    /// The client has its share of the pool with this name.
    #[error("this client has its share of this node's {0}, and {SHARE_IS_USED}")]
    NoRoom(&'static str),
    /// A bucket with a limited rate has its share of the transfers.
    #[error(
        "throttled: this bucket has a limited rate, so transfer fewer objects at the same time"
    )]
    TooManyTransfers,
    /// The body exceeds this limit, in bytes.
    #[error("the body may have at most {0} bytes")]
    BodyTooLarge(u64),
    /// The client sends the body too slowly.
    #[error("the request body did not arrive in time: send the request again")]
    BodyTooSlow,
    /// The body ended too early, or is not valid HTTP.
    #[error("the body cannot be read: {0}")]
    BodyBroken(hyper::Error),
    /// The gateway's client has not connected before the deadline. Another node may reach the cluster.
    #[error("this node does not reach its cluster (see its log): nothing was done")]
    Unreachable,
    /// No node has said in time whether the table exists. The client may try again.
    #[error("the list of tables was not available in time; nothing was done")]
    TablesTimedOut,
    /// The client library does not find the table.
    #[error(transparent)]
    Table(#[from] TableError),
    /// The key is longer than the cluster stores.
    #[error("the key has {bytes} bytes, its sort key included; the limit is {bytes_max}")]
    KeyTooLong {
        /// Length of the partition key and the sort key together.
        bytes: usize,
        /// The cluster's limit for that length.
        bytes_max: usize,
    },
}
