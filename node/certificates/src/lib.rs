//! The certificates of a Quoit cluster: how they are issued, which node or client they name, and what that client may do.
//!
//! The transport and the gateway both identify their callers with this package, so a certificate has the same rights by
//! QUIC and by HTTP.
//!
//! **Absent by design:** sockets, and the reading of a node's configuration.

pub mod authority;
pub mod bearer;
pub mod credentials;
pub mod material;
pub mod roles;
pub mod toml_text;
