//! Runs the session on QUIC connections and tokio. The simulator replaces this module, and runs the others.

mod coalescing;
pub(crate) mod connection;
pub(crate) mod contacts;
pub(crate) mod credentials;
pub(crate) mod driver;
pub(crate) mod founding;
mod link;
#[cfg(test)]
mod loopback;
pub(crate) mod runtime;
pub(crate) mod tls;
