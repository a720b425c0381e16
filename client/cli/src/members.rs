//! The commands that change the members of a cluster.
//!
//! Changes are staged first (`join`, `leave`, `replace`, `alter`, `remove`), and have no effect before `apply`. `plan`
//! shows what they lead to. It computes this from the cluster record, and `apply` does so again: it starts nothing that
//! differs from what was shown. `cancel` discards staged changes and ends a plan. `recover` is for a cluster that has
//! lost a majority of its voters. [`quoit_ring::layout`] explains moves and their terms.
//!
//! `init` and `resize` are for nodes with names. They need no operator, and wait for the nodes. `shards` splits
//! all members at once, without a plan.

mod addresses;
mod answers;
mod apply;
mod init;
mod naming;
mod patience;
mod plan;
mod recover;
mod rescale;
mod resize;
mod shards;
mod stage;

use quoit_client::MembersError;
use quoit_ring::layout::Rejected;

pub use self::apply::{ApplyArguments, start_plan};
pub use self::init::InitArguments;
pub use self::plan::PlanArguments;
pub use self::recover::RecoverArguments;
pub use self::resize::ResizeArguments;
pub use self::shards::ShardsArguments;
pub use self::stage::{
    AlterArguments, CancelArguments, JoinArguments, LeaveArguments, RemoveArguments,
    ReplaceArguments, stage_missing,
};

pub(crate) use self::answers::{is_for_another, member_ids, newest_record};
pub(crate) use self::apply::apply;
pub(crate) use self::init::init;
pub(crate) use self::naming::MemberName;
pub(crate) use self::plan::show as plan;
pub(crate) use self::recover::recover;
pub(crate) use self::rescale::stage as stage_replicas;
pub(crate) use self::resize::resize;
pub(crate) use self::shards::run as shards;
pub(crate) use self::stage::{alter, cancel, join, leave, remove, replace};

use crate::command;
use crate::failure::{CommandError, one_line};

impl From<MembersError> for CommandError {
    fn from(error: MembersError) -> Self {
        let failure = Self::of(error.class(), one_line(&error));
        if !error.class().is_unknown {
            return failure;
        }
        failure.advised(&format!("look at `{} plan` before you try again", command::client()))
    }
}

impl From<Rejected> for CommandError {
    fn from(rejected: Rejected) -> Self {
        Self::BadInput(rejected.to_string())
    }
}
