//! The volumes of a run ([`crate::plan::Volumes`]). Their servers and operators run the protocol of `quoit-volumes`, as `quoit volume` does.
//! `user` has what they do, and `ending` the checks after the faults.

mod ending;
mod user;

use std::cell::RefCell;
use std::rc::Rc;

use quoit_client::{NewKind, NewTable};
use quoit_simulated_cluster::SimulatedCluster;
use quoit_volumes::Volumes;

use self::user::User;
use super::World;
use super::tables::register;
use crate::invariants::volumes::History;
use crate::plan::Delays;
use crate::world::tasks::Role;

/// The name of the table, and of its first volume.
pub(super) const TABLE: &str = "disk";

#[derive(Default)]
pub(super) struct VolumeUsers {
    /// The number of the table, once it exists.
    pub(super) table: Option<u32>,
    history: Rc<RefCell<History>>,
    /// The images that exist as far as the operators know, besides the first volume.
    names: Rc<RefCell<Vec<String>>>,
}

impl World {
    /// Creates the table and its first volume before the load. Returns whether that has succeeded.
    pub(super) fn create_volumes(&mut self, cluster: &mut SimulatedCluster) -> bool {
        let Some(plan) = &self.schedule.extras.volumes else { return true };
        let table = NewTable::new(TABLE, NewKind::Volumes, register(plan.replicas.0));
        let change = self.creation_of(table, &plan.replicas.1);
        if !self.change_until(cluster, &change, |world| world.volumes.table.is_some()) {
            return false;
        }
        self.refresh_clients_and_wait(cluster);
        self.begin_user(cluster, 0, Delays::default(), async |user| {
            _ = user.insist(async || user.create(TABLE).await).await
        });
        self.wait_for_tasks(cluster);
        true
    }

    pub(super) fn plan_volumes(&mut self, cluster: &mut SimulatedCluster) {
        let Some(plan) = self.schedule.extras.volumes.clone() else { return };
        for (at, operation) in plan.operations.iter().enumerate() {
            self.plan(cluster, operation.at_ms, move |world, cluster| {
                world.begin_volume_operation(cluster, at)
            });
        }
        self.plan_snapshots(cluster, "volumes", &[plan.backup_ms]);
    }

    pub(super) fn begin_volume_operation(&mut self, cluster: &mut SimulatedCluster, at: usize) {
        let operation =
            self.schedule.extras.volumes.as_ref().expect("the run has volumes").operations[at];
        cluster.log(|| format!("VOLUMES {operation:?}"));
        let client = 1 + operation.id as usize % (cluster.client_count() - 1);
        self.begin_user(cluster, client, operation.delays, async move |user| {
            user.carry_out(operation).await
        });
    }

    pub(crate) fn check_volumes(&mut self) {
        if self.are_volumes_judged() {
            self.checks.volumes = self.volumes.history.take().judge();
        }
    }

    fn are_volumes_judged(&self) -> bool {
        self.volumes.table.is_some_and(|number| {
            !self.ledger.may_have_lost(number) && !self.tables.is_dropped(number)
        })
    }

    /// Runs a function as a process of a client.
    fn begin_user(
        &mut self,
        cluster: &mut SimulatedCluster,
        client: usize,
        delays: Delays,
        run: impl AsyncFnOnce(User) + 'static,
    ) {
        let id = self
            .volumes
            .table
            .and_then(|number| self.tables.get(number))
            .expect("the table was created before the load");
        let link = self.link(client, delays, Role::User);
        let volumes = Volumes::new(link.clone(), id, self.newest_record());
        let user = User {
            link: link.clone(),
            volumes,
            history: Rc::clone(&self.volumes.history),
            names: Rc::clone(&self.volumes.names),
        };
        self.spawn(cluster, link, Box::pin(run(user)));
    }
}
