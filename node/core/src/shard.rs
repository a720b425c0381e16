//! The state of the work on keys.

pub(crate) mod actors;
pub(crate) mod foreground;
pub(crate) mod hedge_delay;
pub(crate) mod reserved_keys;
pub(crate) mod share;
pub(crate) mod states_in_transit;
pub(crate) mod two_step_keys;
