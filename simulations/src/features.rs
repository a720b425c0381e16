//! The features that a run can have, and how often each pair of them occurs.
//!
//! Most faults sit where two features meet. So each ordinary run draws every feature independently of all others
//! ([`crate::plan::Profile::Wide`]). What a run really has is read from its schedule and its counters, not from the
//! draw: a feature that the planner or the world leaves out in some combination shows as a pair that never occurs.
//!
//! A new feature of the product gets a variant here, and a part in `plan/wide`.

mod acts;
mod pairs;

pub use self::pairs::Pairs;
use crate::plan::{Command, Fault, PlannedTable, Rarities, Schedule, Switch, stream};
use crate::report::Report;

/// Greatest error of a wall clock that counts as right, in milliseconds.
pub(crate) const RIGHT_CLOCK_MS: i64 = 20;

/// Defines [`Feature`], with the share of the runs that draw each feature.
macro_rules! features {
    ($($(#[$doc:meta])* $name:ident = $percent:literal,)*) => {
        /// Something that a run has or lacks.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Feature {
            $($(#[$doc])* $name,)*
        }

        impl Feature {
            /// All features.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// Share of the ordinary runs that draw the feature, in percent.
            pub(crate) fn percent(self) -> u64 {
                match self {
                    $(Self::$name => $percent,)*
                }
            }
        }
    };
}

features! {
    /// A `latest` table.
    Latest = 45,
    /// A `siblings` table.
    Siblings = 40,
    /// A `register` table.
    Register = 50,
    /// A table with N = 1.
    OneReplica = 20,
    /// A table with N = 2.
    TwoReplicas = 20,
    /// A table with N > 3.
    ManyReplicas = 20,
    /// A table with a number of replicas for each datacenter.
    OwnNumbers = 12,
    /// A table whose R or W is not the majority.
    OtherLevels = 30,
    /// A table with sloppy quorums.
    Sloppy = 20,
    /// A table with a time to live.
    Expiry = 25,
    /// The commit log is synced at intervals.
    Periodic = 20,
    /// Leases of hybrid time are much shorter than by default.
    ShortLeases = 40,
    /// Members stand in several racks.
    Racks = 65,
    /// The cluster begins in several datacenters.
    Datacenters = 15,
    /// Members join, leave, and change their capacity.
    MemberChanges = 30,
    /// A member moves to another rack.
    RackChanges = 10,
    /// A member is destroyed, or declared dead while it is only away.
    MemberLosses = 25,
    /// A datacenter joins.
    DatacenterJoins = 12,
    /// A datacenter leaves.
    DatacenterLeaves = 8,
    /// A datacenter is destroyed.
    DatacenterLosses = 10,
    /// Most voters are lost, with versions of the record that only they know.
    VoterLosses = 4,
    /// A table is created during the load.
    LateTables = 25,
    /// A table is dropped and created again.
    DroppedTables = 12,
    /// A table is altered.
    AlteredTables = 15,
    /// Several tables are created, altered and dropped at once, so that the changes share versions of the record.
    SimultaneousChanges = 30,
    /// Clients scan.
    Scans = 40,
    /// Clients read in sessions.
    Sessions = 20,
    /// Clients write out-of-line values.
    LargeValues = 20,
    /// Processes crash and pause.
    Crashes = 45,
    /// Machines lose their power.
    PowerFailures = 30,
    /// Nodes cannot reach each other.
    Partitions = 45,
    /// Nodes believe that a running node is dead, so that several coordinate the same keys.
    Rivals = 25,
    /// A disk does not answer for longer than a lease.
    HungDisks = 15,
    /// Reads are held up while the writer goes on.
    SlowReads = 25,
    /// Disks are full or slow, or their syncs fail.
    FailingDisks = 25,
    /// A disk is wiped.
    LostDisks = 18,
    /// Stored data is damaged.
    Damage = 15,
    /// Wall clocks are wrong, or jump.
    WrongClocks = 25,
    /// An administrator changes the access rules in the cluster record.
    Revocations = 25,
    /// Storage reports its times, so background work keeps to its share.
    TimedSteps = 30,
    /// Additions name a time to live.
    ExpiringCounters = 40,
    /// SDKs edit the items of a table with a schema, and its expiry attribute changes.
    Items = 35,
    /// The N of a table changes.
    Rescaling = 25,
    /// Tables have change feeds, which programs watch. Runs with feeds or indexes take more than twice as long, so they are few.
    Feeds = 6,
    /// The table with a schema has a global and a local index.
    Indexes = 4,
/// Clients make transactions over the keys of all `register` tables.
Transactions = 20,
    /// The nodes have two or four shards from the beginning.
    Shards = 15,
    /// The shards are split during the load.
    Splits = 12,
    /// Clients use a bucket and an ordered table.
    Objects = 10,
    /// Servers and operators use volumes.
    Volumes = 8,
    /// A table is offered more than its rate, and is full for a while.
    Quotas = 8,
    /// A table has point-in-time recovery, and is restored.
    Histories = 6,
    /// Tables are replaced, restored in place, truncated and renamed.
    Names = 6,
    /// The run ends with one slow member.
    SlowNodes = 16,
    /// The run ends with too many callers.
    Overload = 5,
}

impl Feature {
    /// Whether the run of a seed draws this feature. Each feature has a random stream of its own, so a new feature
    /// changes no other draw.
    pub(crate) fn is_drawn(self, seed: u64, percent: u64) -> bool {
        stream(seed, &format!("{self:?}"), 0).below(100) < percent
    }

    /// Whether a schedule has this feature.
    pub fn is_planned(self, schedule: &Schedule) -> bool {
        let mut tables = (0..schedule.tables.len() as u32).map(PlannedTable::Table);
        let is_in_table = tables.any(|table| self.holds_in(table, schedule));
        let has_events = !self.events(schedule).is_empty();
        let mut switches = schedule.extras.tracking.iter().flat_map(|it| it.switches());
        let datacenters = schedule.datacenters.as_ref();
        match self {
            Self::Periodic => schedule.periodic_ms > 0,
            Self::ShortLeases => schedule.rarities.lease_ms < Rarities::default().lease_ms,
            Self::Racks => schedule.zones > 1,
            Self::Datacenters => initial_datacenters(schedule) > 1,
            Self::DatacenterJoins => {
                datacenters.is_some_and(|it| it.count() > initial_datacenters(schedule))
            }
            Self::Shards => schedule.extras.shards.is_some_and(|it| it.first.get() > 1),
            Self::Revocations => !schedule.extras.revocations_ms.is_empty(),
            Self::SimultaneousChanges => schedule.extras.has_simultaneous_changes,
            Self::Volumes => schedule.extras.volumes.is_some(),
            Self::Histories => schedule.extras.bank.is_some(),
            Self::Names => schedule.extras.stock.is_some(),
            Self::SlowNodes => schedule.extras.has_slow_node,
            Self::Overload => schedule.extras.has_overload,
            Self::Quotas => schedule.extras.tenant_rate.is_some(),
            Self::Objects => schedule.extras.objects.is_some(),
            Self::Items => schedule.extras.items.is_some(),
            Self::Transactions => schedule.extras.transactions.is_some(),
            Self::Feeds => switches.any(|(_, it)| it == Switch::EnableFeed),
            Self::Indexes => switches.any(|(_, it)| matches!(it, Switch::CreateIndex(_))),
            Self::TimedSteps => schedule.extras.step_us.is_some(),
            Self::ExpiringCounters => schedule.extras.counter_ttl_ms.is_some() && is_in_table,
            Self::WrongClocks => {
                has_events || schedule.machines.iter().any(|it| it.offset_ms.abs() > RIGHT_CLOCK_MS)
            }
            _ => is_in_table || has_events,
        }
    }

    /// Whether a run that was played has had this feature. The world leaves out a planned loss while the cluster
    /// is still recovering from an earlier one, and the cluster may refuse a table or a datacenter.
    pub fn has_occurred(self, report: &Report) -> bool {
        let may_be_left_out = matches!(
            self,
            Self::OwnNumbers
                | Self::ManyReplicas
                | Self::Revocations
                | Self::LateTables
                | Self::MemberLosses
                | Self::DatacenterJoins
                | Self::DatacenterLeaves
                | Self::DatacenterLosses
                | Self::VoterLosses
                | Self::LostDisks
                | Self::Damage
                | Self::Rescaling
                | Self::Feeds
                | Self::Indexes
                | Self::Transactions
        );
        self.is_planned(&report.schedule)
            && (!may_be_left_out || report.tally.features.contains(&self))
    }

    /// The feature to which a command of the operator belongs.
    pub(crate) fn of_command(command: Command) -> Option<Self> {
        match command {
            Command::Leave { .. } | Command::Join { .. } | Command::Set { .. } => {
                Some(Self::MemberChanges)
            }
            Command::SetRack { .. } => Some(Self::RackChanges),
            Command::Remove { .. } | Command::Lose { .. } => Some(Self::MemberLosses),
            Command::CloseDatacenter { .. } => Some(Self::DatacenterLeaves),
            Command::BurnDatacenter { .. } => Some(Self::DatacenterLosses),
            Command::LoseVoters { .. } => Some(Self::VoterLosses),
            Command::Rescale { .. } => Some(Self::Rescaling),
            Command::Apply | Command::Cancel | Command::Recover => None,
        }
    }

    /// The feature to which a fault belongs; `None` for faults that only stir a run.
    pub(crate) fn of_fault(fault: &Fault) -> Option<Self> {
        match fault {
            Fault::Crash { power: false, .. } | Fault::Pause { .. } => Some(Self::Crashes),
            Fault::Crash { power: true, .. } | Fault::Tear { .. } => Some(Self::PowerFailures),
            Fault::Isolate { .. }
            | Fault::Split { .. }
            | Fault::SplitZones { .. }
            | Fault::SplitDatacenters { .. }
            | Fault::Ring { .. }
            | Fault::Bridge { .. }
            | Fault::OneWay { .. }
            | Fault::Clog { .. } => Some(Self::Partitions),
            Fault::Rumour { .. } => Some(Self::Rivals),
            Fault::SlowReads { .. } => Some(Self::SlowReads),
            Fault::HangDisk { .. } => Some(Self::HungDisks),
            Fault::FailDirectory { .. } => Some(Self::Shards),
            Fault::FillDisk { .. } | Fault::SlowDisk { .. } | Fault::FailSyncs { .. } => {
                Some(Self::FailingDisks)
            }
            Fault::Wipe { .. } | Fault::Copy { .. } | Fault::Restore { .. } => {
                Some(Self::LostDisks)
            }
            Fault::FailWrites { .. }
            | Fault::RotTable { .. }
            | Fault::RotValue { .. }
            | Fault::Misplace { .. }
            | Fault::RotLog { .. } => Some(Self::Damage),
            Fault::JumpClock { .. } | Fault::StrobeClock { .. } => Some(Self::WrongClocks),
            Fault::Sleep { .. }
            | Fault::Break { .. }
            | Fault::Echo { .. }
            | Fault::Slow { .. }
            | Fault::CutClients { .. }
            | Fault::FailReads { .. }
            | Fault::FailFlushes { .. }
            | Fault::Flush { .. } => None,
        }
    }
}

/// Number of datacenters in which the cluster begins.
fn initial_datacenters(schedule: &Schedule) -> u32 {
    let last = schedule.initial_members() - 1;
    schedule.datacenters.as_ref().map_or(1, |it| it.of(last) + 1)
}
