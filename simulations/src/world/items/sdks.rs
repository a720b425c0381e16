//! SDKs, and the gateways that serve them with the library's [`Calls`].
//!
//! An SDK makes one call, in numbered attempts. After a failure or too long a wait, it closes its connection and goes
//! to the same gateway or another one. The earlier attempt may still be on its way, or running.

use std::future::pending;
use std::sync::Arc;

use quoit_client::runtime::unless;
use quoit_client::{CallAttempt, Calls, Edit, EditError};
use quoit_simulated_cluster::SimulatedCluster;
use tokio::sync::{oneshot, watch};

use crate::invariants::retries::id_of;
use crate::workloads::{self, items, items::Intent};
use crate::world::World;
use crate::world::requests::PATIENCE_US;
use crate::world::tasks::{Link, Role};

/// Maximum number of attempts of a call. Each SDK has a limit of its own, from 1 to this one.
const ATTEMPTS_MAX: u64 = 5;
/// How long SDKs wait for an answer. The shortest time is less than many rounds take.
const WAITS_US: [u64; 4] = [20_000, 200_000, 1_000_000, PATIENCE_US + 500_000];
/// Maximum pause before another attempt.
const PAUSE_US_MAX: u64 = 100_000;
/// Maximum delay between an SDK and a gateway: usually, and for a late attempt.
const DELAYS_US_MAX: (u64, u64) = (1_000, 3_000_000);
/// How long boto3 waits. Few runs have such SDKs, because they last a minute longer.
const LONG_WAIT_US: u64 = 60_000_000;
/// Share of the attempts that a gateway refuses by itself, as if it were overloaded.
const THROTTLED_PERCENT: u64 = 3;

/// The memory of a gateway. Dropping it breaks its connections.
#[derive(Default)]
pub(in crate::world) struct Gateway {
    calls: Calls,
    connections: watch::Sender<()>,
}

/// What an SDK learns about an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reply {
    Done,
    /// The call is not done, and to repeat it would not help.
    Refused,
    /// Neither this attempt nor an earlier one has made the call.
    NotDone,
    Unknown,
}

impl World {
    pub(super) fn begin_call(&mut self, cluster: &mut SimulatedCluster, intent: Intent) {
        let is_calm = self.items.is_calm;
        let is_unlucky = self.is_unlucky() && intent.id.is_multiple_of(2);
        let mut waits_us = Vec::from(if is_calm { &WAITS_US[3..] } else { &WAITS_US });
        waits_us.extend((self.schedule.seed % 16 == 5).then_some(LONG_WAIT_US));
        self.run_task(cluster, 0, Role::Sdk, async move |link| {
            let attempts_max =
                if is_calm || is_unlucky { ATTEMPTS_MAX } else { 1 + link.below(ATTEMPTS_MAX) };
            let (reply, attempts) =
                call(&link, intent, attempts_max as u32, link.pick(&waits_us), is_unlucky).await;
            link.tell(move |world, _| {
                if matches!(reply, Reply::Refused | Reply::NotDone) {
                    world.checks.items.on_refused(intent.id);
                }
                *world.tally.calls.entry(reply.name(attempts > 1)).or_default() += 1;
            });
        });
    }

    /// An attempt has reached a machine.
    fn serve(
        &mut self,
        cluster: &mut SimulatedCluster,
        node: usize,
        intent: Intent,
        number: u32,
        mut sdk: oneshot::Sender<Reply>,
    ) {
        let definition = self.newest_record().table(items::TABLE).cloned();
        let Some(definition) = definition.filter(|_| cluster.machines[node].process.is_some())
        else {
            return;
        };
        let gateway = self.items.gateways.entry(node).or_default();
        let calls = gateway.calls.clone();
        let mut connection = gateway.connections.subscribe();
        let may_throttle = !self.items.is_calm;
        let role = Role::Gateway { node, call: intent.id };
        self.run_task(cluster, node, role, async move |link| {
            let attempt = CallAttempt { call: id_of(intent.id), number };
            let reply = async {
                if may_throttle && link.below(100) < THROTTLED_PERCENT {
                    let may_be_done = calls.note_not_done(attempt, link.wall());
                    return if may_be_done { Reply::Unknown } else { Reply::NotDone };
                }
                let table = link.library().table_of(&definition);
                let key = workloads::key(intent.key);
                let edit = Edit::from(intent.edit());
                Reply::of(calls.edit(&table, &key, &edit, attempt, || link.wall()).await.err())
            };
            if let Some(reply) = unless(unless(connection.changed(), sdk.closed()), reply).await {
                let _ = sdk.send(reply);
            }
        });
    }

    pub(super) fn is_unlucky(&self) -> bool {
        !self.items.is_calm && self.schedule.extras.items.as_ref().is_some_and(|it| it.is_unlucky)
    }

    /// The shares of late attempts and of lost answers.
    fn troubles_percent(&self) -> (u64, u64) {
        let plan = self.schedule.extras.items.as_ref().filter(|_| !self.items.is_calm);
        plan.map_or((0, 0), |plan| (plan.late_percent, plan.lost_percent))
    }
}

/// Makes a call. Returns the last reply, and the number of attempts.
async fn call(
    link: &Arc<Link>,
    intent: Intent,
    attempts_max: u32,
    wait_us: u64,
    is_unlucky: bool,
) -> (Reply, u32) {
    let happens = |percent| link.below(100) < percent;
    let stays_percent = link.pick(&[0, 50, 100]);
    let mut gateway = 0;
    let mut number = 0;
    loop {
        let (running, (late_percent, lost_percent)) =
            link.look(|world, cluster| (cluster.running_nodes(), world.troubles_percent())).await;
        if is_unlucky && !running.is_empty() {
            // Each of two gateways remembers an attempt that the other one has outdated.
            gateway = running[(intent.id + number % 2) as usize % running.len()];
        } else if (number == 0 || !happens(stays_percent)) && !running.is_empty() {
            gateway = link.pick(&running);
        }
        number += 1;
        let (sdk, reply) = oneshot::channel();
        let delay_us =
            link.below(if happens(late_percent) { DELAYS_US_MAX.1 } else { DELAYS_US_MAX.0 });
        link.tell_in(delay_us, move |world, cluster| {
            world.serve(cluster, gateway, intent, number, sdk)
        });
        let received = async {
            let reply = reply.await.ok();
            link.pause_us(link.below(DELAYS_US_MAX.0)).await;
            if is_unlucky && number < attempts_max {
                return None;
            }
            if !happens(lost_percent) {
                return reply;
            }
            // The connection breaks, or stays silent.
            if happens(50) { None } else { pending().await }
        };
        let reply =
            unless(link.pause_us(wait_us), received).await.flatten().unwrap_or(Reply::Unknown);
        link.log(format!(
            "ITEMS attempt {number} of call {} at n{} ends: {reply:?}",
            intent.id,
            gateway + 1
        ));
        if matches!(reply, Reply::Done | Reply::Refused) || number == attempts_max {
            return (reply, number);
        }
        link.pause_us(link.below(PAUSE_US_MAX)).await;
    }
}

impl Reply {
    fn of(error: Option<EditError>) -> Self {
        match error {
            None | Some(EditError::ItemsLost { is_done: true }) => Self::Done,
            Some(error) if error.is_unknown() => Self::Unknown,
            Some(EditError::Write(_)) => Self::NotDone,
            Some(_) => Self::Refused,
        }
    }

    /// The name under which a report counts the calls that end like this.
    fn name(self, is_repeated: bool) -> &'static str {
        match (self, is_repeated) {
            (Self::Done, false) => "done at once",
            (Self::Done, true) => "done when repeated",
            (Self::Refused, false) => "refused at once",
            (Self::Refused, true) => "refused when repeated",
            (Self::NotDone, _) => "not done",
            (Self::Unknown, _) => "unknown",
        }
    }
}
