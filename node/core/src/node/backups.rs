//! Answers operators about the schedule of backups in the cluster record ([`quoit_ring::backup`]). The backups themselves
//! are files and objects, which the core does not know.

use quoit_protocol::backup::{BackupAnswer, BackupProgress, BackupQuestion, ChangeBackups};
use quoit_ring::ClusterRecord;
use quoit_ring::backup::BackupChange;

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
        let answer = self.backup_answer();
        effects.push(Effect::Backups { connection, request, question, answer });
    }

    pub(super) fn on_change_backups(
        &mut self,
        from: ClientRequestId,
        ask: ChangeBackups,
        now: Now,
        effects: &mut Effects,
    ) {
        if matches!(*ask.change, BackupChange::Schedule(_))
            && let Some(failure) = self.extension_refusal("a schedule of backups", "schedule")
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
        Box::new(BackupAnswer {
            node: self.cluster.config.node,
            epoch: self.epoch(),
            schedule: self.record().and_then(ClusterRecord::backup_schedule).cloned(),
            progress: BackupProgress::default(),
            inspected: None,
        })
    }
}
