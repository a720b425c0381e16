//! Handlers for [kept](quoit_ring::Table::is_kept) tables: their list, and the end of their windows.

use quoit_protocol::FailureCode;
use quoit_protocol::kept::{AskKeptTables, KeptTables};
use quoit_protocol::rights::{Need, Rights};
use quoit_ring::WallTime;

use super::{NodeCore, turn};
use crate::cluster::record::OwnSteps;
use crate::event::Effects;
use crate::messages::operation::{Origin, not_done};
use crate::time::Now;

/// Longest time between two looks at the windows, in milliseconds. The corrected clock may jump meanwhile.
const LOOK_MS_MAX: u64 = 60_000;

impl NodeCore {
    pub(super) fn on_ask_kept_tables(
        &mut self,
        origin: Origin,
        rights: &Rights,
        asked: &AskKeptTables,
        now: Now,
        effects: &mut Effects,
    ) {
        let tables = self.record().filter(|record| record.epoch >= asked.since).map(|record| {
            let may_read = |name| rights.refuse(Need::Read(name)).is_none();
            let readable = record.kept_tables().filter(|table| may_read(table.role_name()));
            readable.map(|table| rights.censor(table)).collect()
        });
        let mut turn = turn!(self, now, effects);
        match tables {
            Some(tables) => turn.reply(origin, KeptTables { tables }.into()),
            None => {
                let reason =
                    "this node has not received the latest list of tables yet: ask another";
                turn.refuse(origin, not_done(FailureCode::NotServing, reason));
            }
        }
    }

    /// Has the windows compared with the clock. Call this whenever another record is in force.
    pub(super) fn wake_kept_tables(&mut self, now: Now) {
        let has_any = self.record().is_some_and(|record| record.kept_tables().next().is_some());
        if self.shard().is_first() && (has_any || self.shard.kept_tables_due.is_some()) {
            self.shard.kept_tables_due = Some(now.instant);
        }
    }

    /// Proposes to remove the kept tables whose windows have ended.
    pub(super) fn end_kept_tables(&mut self, now: Now, effects: &mut Effects) {
        // A node whose clock is in doubt must not destroy data by it.
        let is_clock_right = self.cluster.clocks.problem.is_none();
        let wall = if is_clock_right { self.corrected_wall(now) } else { WallTime(0) };
        let kept = self.record().into_iter().flat_map(|record| record.kept_tables());
        let ends = Vec::from_iter(kept.filter_map(|it| Some((it.id, it.kept_until()?))));
        let ended = ends.iter().filter(|(_, end)| *end <= wall).map(|(id, _)| *id).collect();
        let pause_ms = |end: WallTime| match end.0.saturating_sub(wall.0) {
            0 => LOOK_MS_MAX,
            left_ms => left_ms.min(LOOK_MS_MAX),
        };
        let pause_ms = ends.iter().map(|(_, end)| pause_ms(*end)).min();
        self.shard.kept_tables_due = pause_ms.map(|pause_ms| now.instant.plus_ms(pause_ms));
        self.propose_own_steps(OwnSteps::Purges(ended), now, effects);
    }
}
