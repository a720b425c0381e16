//! Planted bugs, with which the simulator and other tests prove that they find bugs.
//!
//! They exist only with the feature `planted-bugs`. Without it, [`is_planted`] is always `false`, and the compiler
//! removes the checks. With it, a test plants one bug at a time, in one thread or in a whole process.

#[cfg(feature = "planted-bugs")]
use std::cell::Cell;
#[cfg(feature = "planted-bugs")]
use std::sync::atomic::{AtomicU8, Ordering};

/// The planted bugs. Each kind has caused data loss in a database like this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlantedBug {
    /// A batch is acknowledged without its fsync.
    SkipSync = 1,
    /// A batch whose fsync failed is acknowledged.
    IgnoreFailedSync,
    /// A write is acknowledged by one replica less than requested.
    AcknowledgeEarly,
    /// A write does not claim what its context covers.
    ForgetContext,
    /// A node draws the same actor after each start, whatever it has lost.
    KeepActor,
    /// A merge of three siblings or more drops one.
    DropSibling,
    /// A coordinator sends the new value alone to the others, not the whole set.
    SendOnlyNew,
    /// A fallback counts as a primary in a strict quorum.
    CountFallback,
    /// A damaged key is treated as absent.
    CorruptIsAbsent,
    /// A `latest` table reports an older dot as merged.
    SkipOlder,
    /// A quorum read answers without writing back what differs.
    SkipWriteBack,
    /// A write whose outcome is unknown is reported as certainly not done.
    UnknownIsNotDone,
    /// A context is accepted for any key.
    ContextForAnyKey,
    /// A node begins any number of operations at once.
    UnboundedQueue,
    /// Time is settled without the promises of the replicas.
    SettleWithoutPromises,
    /// An unknown pair below the floor is accepted from any replica.
    TakeUnderFloor,
    /// A merge does not change the digests.
    SkipDigest,
    /// A voter accepts a record under any ballot, whatever it has promised.
    AcceptAnyBallot,
    /// A coordinator judges by its own wall clock what has expired.
    ExpireByWall,
    /// A hint counts as delivered although nothing was sent.
    DropHint,
    /// A wiped or restored replica counts at once.
    CountAtOnce,
    /// Time is settled although fallbacks keep older acknowledged writes.
    SettleOverStandIns,
    /// A read returns less than its client's session has seen.
    ForgetSession,
    /// A replica that lost its data counts after the refill from a single peer, complete or not.
    RefillFromOne,
    /// A replica judges the sets of a rebuild by its own floor, even if that is outdated.
    RebuildByOwnFloor,
    /// A request to drop a table drops the table that has the name when the change is decided.
    DropByName,
    /// A rebuild looks for out-of-line values in committed data only, not in its own batch, and forgets
    /// writes whose values it does not find, however new they are.
    RebuildOverBatch,
    /// A read fails where a key's siblings together are too large for one answer.
    AllSiblingsOrNone,
    /// A virtual node counts for no table before it was refilled for every placement.
    TrustAllOrNothing,
    /// Expiry is judged by hybrid time, which one wrong clock pushes ahead.
    ExpireByHybrid,
    /// A conditional put checks its own levels only, not those of other writers. (Client code knows of no
    /// planted bugs: this one and the next are the simulated clients'.)
    ConditionByOwnLevels,
    /// A conditional put treats a key as unchanged that was changed and deleted since.
    ConditionForgetsCollected,
    /// A fallback draws an actor for each write, so that the key's version vector grows without end.
    ActorPerStandIn,
    /// Each new version of the cluster record interrupts the settling of time.
    SettleAgainEachEpoch,
    /// Handing over what belongs to a dropped table ends the connection.
    RefuseDroppedRows,
    /// A replica counts at once after a power failure that took acknowledged writes.
    TrustAfterPowerFailure,
    /// A learner still trusts what it has from an earlier ownership.
    KeepEarlierTrust,
    /// A replica does not compare the configuration number again when it answers.
    AnswerOutdated,
    /// In a joint configuration, a write counts in the new list only.
    JointWriteNewOnly,
    /// In a joint configuration, a write counts in the old list only.
    JointWriteOldOnly,
    /// In a joint configuration, a read counts in the old list only.
    JointReadOldOnly,
    /// In a joint configuration, a read writes back to the old list only.
    WriteBackOldOnly,
    /// A learner counts an exchange that began before its joint configuration.
    CompleteUnfenced,
    /// In place of a dead source, a learner merges a single other owner.
    MergeOneForDeadSource,
    /// A learner ends whatever joint configuration there is, not the one that it has completed.
    FinishWithoutNumber,
    /// A learner that has lost its disk still counts in the new list.
    LearnAfterLoss,
    /// A learner trusts its copy before it has raised the floor.
    TrustBeforeFloor,
    /// After an abandoned move, a learner enters again with the trust that it had.
    EnterWithoutDistrust,
    /// A former owner gives its data to a replica that is being refilled.
    FinalExchangeWithDistrusted,
    /// A former owner deletes its data without a final exchange.
    SkipFinalExchange,
    /// A former owner deletes keys before its store distrusts them.
    DeleteBeforeDistrust,
    /// A node that becomes an owner again draws dots under its former actor.
    KeepActorOfFormerOwner,
    /// The id of a former member is used again.
    ReuseNodeId,
    /// After a recovery of the cluster, a member with a later record trusts its data.
    RecoverKeepsTrust,
    /// A recovery of the cluster uses numbers again that may have been in use.
    RecoverKeepsNumbers,
    /// After a restart, a replica forgets what it has promised for keys of `register` tables.
    ForgetPromises,
    /// A replica accepts a state below the ballot that it has promised.
    AcceptBelowPromise,
    /// A replica answers a promise with the state before the batch that is being written.
    PromiseOverBatch,
    /// A replica promises a ballot above its durable lease.
    PromiseAboveLease,
    /// A replica accepts a state whose ballot is not above the floor.
    AcceptUnderFloor,
    /// A replica does not reserve a key, although it accepts the state that asks for it.
    ForgetReservation,
    /// Repair stores a state below the ballot that the replica has promised.
    RepairOverPromise,
    /// The list of changes of a blind write claims to go back to the beginning.
    BlindListIsWhole,
    /// A read of a `register` table returns a state that no majority holds.
    ReadWithoutMajority,
    /// A refused change is made again without a search for its name.
    RepeatWithoutSearch,
    /// A condition is reported as false because of a state that no majority holds.
    FalseOfMinority,
    /// A condition is reported as false because of the state that the coordinator of a reserved key remembers.
    FalseFromMemory,
    /// A condition is reported as false although an earlier attempt of the same change may take effect.
    FalseAfterAccept,
    /// A replica serves the steps of a change under any version of the cluster record.
    ServeOtherEpoch,
    /// A refilled replica counts for `register` tables before it has merged all others.
    CountPartlyRefilled,
    /// In a joint configuration, a promise counts in the old list only.
    PromiseOfOldList,
    /// Time is settled although a round with an earlier ballot is in progress.
    SettleOverBallots,
    /// A replica with a later state of a key counts as if it held an earlier one too.
    CountLaterBallot,
    /// A value of a `register` table is reported as expired, but stays on the replicas.
    ExpireWithoutRound,
    /// At a local level, answers from other datacenters count.
    LocalCountsAll,
    /// At the level each-quorum, only the number of answers counts, and not their datacenters.
    EachCountsTotal,
    /// A replica that lost its data counts after the refill from its own datacenter alone.
    RefillNearOnly,
    /// A node with a new disk asks only its own datacenter whether it has lost data.
    ConfirmNearAlways,
    /// A seat that opens in a datacenter counts after the copy of a single other owner.
    OpenAfterOneMerge,
    /// A datacenter is removed before the owners that stay have what only one of them has.
    CloseWithoutSharing,
    /// A later seat of a datacenter opens before the earlier ones.
    OpenOutOfOrder,
    /// The answer of a replica that hands a write on counts for its neighbours as well.
    RelayAnswersForAll,
}

impl PlantedBug {
    /// All planted bugs but those in changes of members, in `register` tables and in clusters over several datacenters. The
    /// simulator must find each of them.
    pub const ALL: [Self; 36] = [
        Self::SkipSync,
        Self::IgnoreFailedSync,
        Self::AcknowledgeEarly,
        Self::ForgetContext,
        Self::KeepActor,
        Self::DropSibling,
        Self::SendOnlyNew,
        Self::CountFallback,
        Self::CorruptIsAbsent,
        Self::SkipOlder,
        Self::SkipWriteBack,
        Self::UnknownIsNotDone,
        Self::ContextForAnyKey,
        Self::UnboundedQueue,
        Self::SettleWithoutPromises,
        Self::TakeUnderFloor,
        Self::SkipDigest,
        Self::DropHint,
        Self::CountAtOnce,
        Self::SettleOverStandIns,
        Self::ForgetSession,
        Self::RefillFromOne,
        Self::AcceptAnyBallot,
        Self::ExpireByWall,
        Self::RebuildByOwnFloor,
        Self::AllSiblingsOrNone,
        Self::ConditionByOwnLevels,
        Self::ConditionForgetsCollected,
        Self::DropByName,
        Self::ExpireByHybrid,
        Self::SettleAgainEachEpoch,
        Self::RefuseDroppedRows,
        Self::RebuildOverBatch,
        Self::TrustAllOrNothing,
        Self::ActorPerStandIn,
        Self::TrustAfterPowerFailure,
    ];

    /// The planted bugs in changes of members. Only runs with such changes can find them. The simulator's tests look for
    /// those that few runs are enough to find. Each of the others has a short scenario in the tests of `quoit-core` (see
    /// `check_finds`).
    pub const OF_MEMBERSHIP: [Self; 19] = [
        Self::KeepEarlierTrust,
        Self::AnswerOutdated,
        Self::JointWriteNewOnly,
        Self::JointWriteOldOnly,
        Self::JointReadOldOnly,
        Self::WriteBackOldOnly,
        Self::CompleteUnfenced,
        Self::MergeOneForDeadSource,
        Self::FinishWithoutNumber,
        Self::LearnAfterLoss,
        Self::TrustBeforeFloor,
        Self::EnterWithoutDistrust,
        Self::FinalExchangeWithDistrusted,
        Self::SkipFinalExchange,
        Self::DeleteBeforeDistrust,
        Self::KeepActorOfFormerOwner,
        Self::ReuseNodeId,
        Self::RecoverKeepsTrust,
        Self::RecoverKeepsNumbers,
    ];

    /// The planted bugs in `register` tables. Only runs with such tables can find them. The simulator must find each
    /// of them but `PromiseOfOldList`, which has a short scenario in the tests of `quoit-core` (see `check_finds`).
    pub const OF_REGISTERS: [Self; 19] = [
        Self::ForgetPromises,
        Self::AcceptBelowPromise,
        Self::PromiseOverBatch,
        Self::PromiseAboveLease,
        Self::AcceptUnderFloor,
        Self::ForgetReservation,
        Self::RepairOverPromise,
        Self::BlindListIsWhole,
        Self::ReadWithoutMajority,
        Self::RepeatWithoutSearch,
        Self::FalseOfMinority,
        Self::FalseFromMemory,
        Self::FalseAfterAccept,
        Self::ServeOtherEpoch,
        Self::CountPartlyRefilled,
        Self::PromiseOfOldList,
        Self::SettleOverBallots,
        Self::CountLaterBallot,
        Self::ExpireWithoutRound,
    ];

    /// The planted bugs in clusters whose datacenters count separately. The simulator's tests look for those that few runs
    /// are enough to find. Each of the others has a short scenario in the tests of `quoit-core` (see `check_finds`).
    pub const OF_DATACENTERS: [Self; 8] = [
        Self::LocalCountsAll,
        Self::EachCountsTotal,
        Self::RefillNearOnly,
        Self::ConfirmNearAlways,
        Self::OpenAfterOneMerge,
        Self::CloseWithoutSharing,
        Self::OpenOutOfOrder,
        Self::RelayAnswersForAll,
    ];
}

#[cfg(feature = "planted-bugs")]
thread_local! {
    static PLANTED: Cell<u8> = const { Cell::new(0) };
}

/// Planted in every thread of the process.
#[cfg(feature = "planted-bugs")]
static PLANTED_EVERYWHERE: AtomicU8 = AtomicU8::new(0);

/// Plants a bug in every thread of the process, permanently.
#[cfg(feature = "planted-bugs")]
pub fn plant_everywhere(bug: PlantedBug) {
    PLANTED_EVERYWHERE.store(bug as u8, Ordering::Relaxed);
}

/// Plants a bug in this thread, or none.
#[cfg(feature = "planted-bugs")]
pub fn plant(bug: Option<PlantedBug>) {
    PLANTED.set(bug.map_or(0, |bug| bug as u8));
}

/// Checks that a scenario succeeds, and that it panics once this bug is planted. Afterwards no bug is planted in this
/// thread.
///
/// # Panics
/// The scenario fails without the bug, or succeeds with it.
#[cfg(feature = "planted-bugs")]
#[track_caller]
pub fn check_finds(bug: PlantedBug, scenario: fn()) {
    plant(None);
    scenario();
    plant(Some(bug));
    let result = std::panic::catch_unwind(scenario);
    plant(None);
    assert!(result.is_err(), "{bug:?} makes no difference");
}

/// Whether this bug is planted.
#[inline]
pub fn is_planted(bug: PlantedBug) -> bool {
    #[cfg(feature = "planted-bugs")]
    {
        PLANTED.get() == bug as u8 || PLANTED_EVERYWHERE.load(Ordering::Relaxed) == bug as u8
    }
    #[cfg(not(feature = "planted-bugs"))]
    {
        let _ = bug;
        false
    }
}
