//! What a node knows of the cluster, and of its own place there.

pub mod continuity;
pub(crate) mod datacenters;
pub mod liveness;
pub mod record;
