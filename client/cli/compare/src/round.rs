//! One round of one store with one mix of operations.
//!
//! A new cluster is warmed up and measured while it has the machine to itself. Then a second cluster is warmed up for
//! the same time, and both take [turns](crate::turns), which show whether the rate would be another one after a longer
//! warm-up.

use std::path::Path;
use std::time::Duration;

use crate::load::{Figures, Load, Mix, Slots};
use crate::servers::{Servers, StartError};
use crate::setup::Setup;
use crate::store::{Store, StoreError};
use crate::turns::{Age, Cycle, TURN, take_turns};

/// The results of a round.
#[derive(Debug, Clone)]
pub(crate) struct Round {
    /// The figures of the first cluster. The errors also include all of the second cluster, and those of the turns.
    pub(crate) figures: Figures,
    /// Empty if the warm-up was not checked.
    pub(crate) cycles: Vec<Cycle>,
}

/// Why a round failed. All processes that were started have been stopped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RoundError {
    /// The store could not be started.
    #[error("cannot be started: {0}")]
    Start(#[from] StartError),
    /// The store could not be reached or loaded.
    #[error("cannot be used: {0}")]
    Store(#[from] StoreError),
}

impl Round {
    /// Carries out a round. `quoit` is Quoit's program.
    pub(crate) async fn run(
        setup: Setup,
        mix: Mix,
        load: Load,
        quoit: &Path,
    ) -> Result<Self, RoundError> {
        let mut older = Cluster::start(setup, mix, load, quoit).await?;
        let mut figures = older.slots.run(load.warm_up, load.measured).await;
        if !load.checks_warm_up {
            older.stop().await;
            return Ok(Self { figures, cycles: Vec::new() });
        }
        let mut younger = Cluster::start(setup, mix, load, quoit).await?;
        figures.errors += younger.slots.run(Duration::ZERO, load.warm_up).await.errors;
        let cycles = take_turns(async |age| {
            let cluster = if age == Age::Older { &mut older } else { &mut younger };
            let turn = cluster.slots.run(Duration::ZERO, TURN).await;
            figures.errors += turn.errors;
            turn.per_second
        })
        .await;
        younger.stop().await;
        older.stop().await;
        Ok(Self { figures, cycles })
    }
}

/// A running store in which all keys exist.
pub(crate) struct Cluster {
    pub(crate) slots: Slots,
    pub(crate) store: Store,
    pub(crate) servers: Servers,
}

impl Cluster {
    pub(crate) async fn start(
        setup: Setup,
        mix: Mix,
        load: Load,
        quoit: &Path,
    ) -> Result<Self, RoundError> {
        let servers = Servers::start(setup, quoit)?;
        let store = Store::connect(setup, &servers).await?;
        load.fill(&store).await?;
        Ok(Self { slots: load.slots(&store, mix).await?, store, servers })
    }

    pub(crate) async fn stop(self) {
        // The slots share the store's connections, which close only when all their users are gone.
        drop(self.slots);
        self.store.close().await;
        self.servers.stop();
    }
}
