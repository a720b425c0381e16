//! Measurements of the ring at sizes that no single machine could run, compared with other
//! placements and with theory: `quoit-simulations experiment NAME`.
//!
//! - [`balance`]: how evenly the ring is divided (up to 10,000 members);
//! - [`movement`]: how much data moves when members join, leave, or double;
//! - [`membership`]: the same for plans that never reorder the owners that stay (up to 10,000
//!   members);
//! - [`convergence`]: how long gossip takes to inform all members (the real gossip, up to 300
//!   members);
//! - [`scale`]: how long it takes to restore all replicas after the loss of a member;
//! - [`availability`]: how many requests fail while members are down;
//! - [`durability`]: whether drawn failures lose data as often as calculated;
//! - [`fleet`]: availability, traffic and limits of clusters with up to 10,000 members.
//!
//! The other placements use the same members: random tokens (16 and 256 for each member, as in
//! Dynamo's first strategy and in Cassandra), and consistent hashing with bounded loads (Mirrokni,
//! Thorup and Zadimoghaddam, 2018).

pub mod availability;
pub mod balance;
pub mod convergence;
pub mod durability;
pub mod fleet;
pub mod membership;
pub mod movement;
pub mod scale;
pub mod table;

mod outages;
mod placement;

use table::Table;

/// The settings of an experiment.
pub struct Setting<'a> {
    /// Numbers of members, one row each; if empty, the experiment's own ones.
    pub sizes: Vec<usize>,
    /// Seed of the random choices.
    pub seed: u64,
    /// Returns the processor time used so far, in seconds. Passed in, because simulated code has no
    /// clock.
    pub seconds: &'a dyn Fn() -> f64,
}

/// An experiment that cannot be made with these settings.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SettingError(String);

/// The experiments. The comments of the variants are the texts of `--help`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Experiment {
    /// How evenly the ring is divided among the members.
    Balance,
    /// How much data moves when members join and leave.
    Movement,
    /// How much data the plans of membership changes move.
    Membership,
    /// How long gossip takes to inform all members.
    Convergence,
    /// How long it takes to restore all replicas after the loss of a member.
    Scale,
    /// How many requests fail while members are down.
    Availability,
    /// Whether drawn failures lose data as often as `quoit durability` calculates.
    Durability,
    /// Availability, traffic and limits of clusters with 100 to 10,000 members.
    Fleet,
}

impl Experiment {
    /// The default numbers of members, and the smallest and the greatest one that is allowed.
    fn sizes(self) -> (&'static [usize], usize, usize) {
        match self {
            Self::Balance => (&[3, 10, 30, 100, 300, 1_000, 3_000, 10_000], 3, 10_000),
            Self::Movement => (&[3, 10, 30, 100, 300, 1_000], 3, 2_000),
            Self::Membership => (&[10, 30, 100, 300, 1_000, 3_000, 10_000], 6, 10_000),
            Self::Convergence => (&[3, 10, 30, 100, 300], 2, 300),
            Self::Scale => (&[5, 10, 30, 100, 300, 1_000], 4, 2_000),
            Self::Availability => (&[5, 10, 30, 100, 300], 3, 1_000),
            Self::Durability => (&[6, 12, 24], 6, 60),
            Self::Fleet => (&[100, 1_000, 10_000], 10, 10_000),
        }
    }

    /// Makes the experiment.
    ///
    /// # Errors
    /// If a size is out of range.
    pub fn make(self, setting: &Setting<'_>) -> Result<Table, SettingError> {
        let (usual, least, most) = self.sizes();
        let sizes = if setting.sizes.is_empty() { usual.to_vec() } else { setting.sizes.clone() };
        if let Some(wrong) = sizes.iter().find(|size| !(least..=most).contains(*size)) {
            let text = format!("{wrong} members: this experiment takes from {least} to {most}");
            return Err(SettingError(text));
        }
        let Setting { seed, seconds, .. } = setting;
        Ok(match self {
            Self::Balance => balance::make(&sizes, seconds),
            Self::Movement => movement::make(&sizes, seconds),
            Self::Membership => membership::make(&sizes, seconds),
            Self::Convergence => convergence::make(&sizes, *seed),
            Self::Scale => scale::make(&sizes),
            Self::Availability => availability::make(&sizes, *seed),
            Self::Durability => durability::make(&sizes, *seed),
            Self::Fleet => fleet::make(&sizes, *seed),
        })
    }
}
