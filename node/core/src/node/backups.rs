//! Answers operators about the schedule of backups in the cluster record ([`quoit_ring::backup`]). The backups themselves
//! are files and objects, which the core does not know.

use quoit_protocol::backup::{BackupAnswer, BackupProgress, BackupQuestion, ChangeBackups};
use quoit_ring::ClusterRecord;
use quoit_ring::backup::{BackupChange, Schedule};

use super::NodeCore;
use crate::cluster::ClientRequestId;
use crate::cluster::record::OperatorChange;
use crate::event::{Effect, Effects};
use crate::time::Now;

impl NodeCore {
    pub(super) fn on_ask_backups(
        &self,
        (connection, request): ClientRequestId,
        question: BackupQuestion,
        effects: &mut Effects,
    ) {
        let mut answer = self.backup_answer();
        if question == BackupQuestion::Lineage {
            answer.schedule = self.record().and_then(ClusterRecord::last_backup_schedule).cloned();
        }
        effects.push(Effect::Backups { connection, request, question, answer });
    }

    pub(super) fn on_change_backups(
        &mut self,
        from: ClientRequestId,
        ask: ChangeBackups,
        now: Now,
        effects: &mut Effects,
    ) {
        if matches!(*ask.change, BackupChange::Lineage(_))
            && let Some(failure) = self.upgrade_refusal("claims of backups", "claim")
        {
            return self.refuse_client(from, failure, now, effects);
        }
        let change = OperatorChange::of_backups(ask.change, self.corrected_wall(now));
        self.propose_for_operator(from, change, ask.deadline_ms, now, effects);
    }

    pub(super) fn tell_backups(
        &self,
        (connection, request): ClientRequestId,
        effects: &mut Effects,
    ) {
        let message = self.backup_answer().into();
        effects.push(Effect::ToClient { connection, request, message });
    }

    fn backup_answer(&self) -> Box<BackupAnswer> {
        let schedule = self.record().and_then(ClusterRecord::backup_schedule);
        Box::new(BackupAnswer {
            node: self.cluster.config.node,
            epoch: self.epoch(),
            schedule: schedule.map(|it| Schedule { lineage: None, ..it.clone() }),
            progress: BackupProgress::default(),
            inspected: None,
        })
    }
}
