//! Changes of members: the plan that staged changes lead to, and the progress of a running plan.
//!
//! [`quoit_ring::layout`] explains moves and their terms.

mod changes;
mod datacenters;
mod disks;
pub(crate) mod growth;
mod plan;
mod rescaling;

pub use self::changes::{Changes, KnownChanges, Learner, staged_in, staged_text};
pub use self::disks::{CopyRates, Disks};
pub use self::plan::{PlanRow, Proposal, RackChanges};
pub use self::rescaling::{ReplicaChange, ReplicaPlan};
pub(crate) use disks::mean_vnode_bytes;
