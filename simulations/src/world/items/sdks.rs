//! SDKs: each makes one call, in numbered attempts. After a failure or too long a wait, it closes its connection and goes
//! to the same gateway or another one. The earlier attempt may still be on its way, or running.

use quoit_core::random::Random;
use quoit_simulated_cluster::SimulatedCluster;

use super::gateways::{Attempt, Reply};
use super::{ItemEvent, happens};
use crate::workloads::items::Intent;
use crate::world::World;
use crate::world::requests::PATIENCE_US;

/// Maximum number of attempts of a call. Each SDK has a limit of its own, from 1 to this one.
const ATTEMPTS_MAX: u64 = 5;
/// How long SDKs wait for an answer. The shortest time is less than many rounds take.
const WAITS_US: [u64; 4] = [20_000, 200_000, 1_000_000, PATIENCE_US + 500_000];
/// Maximum pause before another attempt.
const PAUSE_US_MAX: u64 = 100_000;
/// Maximum delay between an SDK and a gateway: usually, and for a late attempt.
const DELAYS_US_MAX: (u64, u64) = (1_000, 3_000_000);

/// An SDK that is making a call.
pub(super) struct Sdk {
    intent: Intent,
    random: Random,
    attempts_max: u32,
    wait_us: u64,
    /// Chance that an attempt goes to the gateway of the one before, in percent.
    stays_percent: u64,
    /// The latest attempt; its number is 0 before the first one.
    attempt: Attempt,
    /// When that attempt reaches its gateway; `None` if the SDK does not wait for it.
    arrives_us: Option<u64>,
}

impl World {
    pub(super) fn begin_call(
        &mut self,
        cluster: &mut SimulatedCluster,
        intent: Intent,
        mut random: Random,
    ) {
        let (attempts_max, wait_us) = match self.items.is_calm {
            true => (ATTEMPTS_MAX, WAITS_US[WAITS_US.len() - 1]),
            false => (1 + random.below(ATTEMPTS_MAX), WAITS_US[random.below(4) as usize]),
        };
        let sdk = Sdk {
            intent,
            attempts_max: attempts_max as u32,
            wait_us,
            stays_percent: [0, 50, 100][random.below(3) as usize],
            attempt: Attempt { call: intent.id, number: 0, gateway: 0 },
            arrives_us: None,
            random,
        };
        self.items.sdks.insert(intent.id, sdk);
        self.make_attempt(cluster, intent.id);
    }

    pub(super) fn make_attempt(&mut self, cluster: &mut SimulatedCluster, call: u32) {
        let (late_percent, _) = self.troubles_percent();
        let running = cluster.running_nodes();
        let sdk = self.items.sdks.get_mut(&call).expect("the call has not ended");
        if sdk.attempt.number == 0 || !happens(sdk.stays_percent, &mut sdk.random) {
            let at = sdk.random.below(running.len() as u64) as usize;
            sdk.attempt.gateway = running.get(at).copied().unwrap_or_default();
        }
        sdk.attempt.number += 1;
        let is_late = happens(late_percent, &mut sdk.random);
        let delay_us = sdk.random.below(if is_late { DELAYS_US_MAX.1 } else { DELAYS_US_MAX.0 });
        sdk.arrives_us = Some(cluster.time_us() + delay_us);
        let (attempt, intent, wait_us) = (sdk.attempt, sdk.intent, sdk.wait_us);
        self.plan_item_event(cluster, delay_us, ItemEvent::Arrive(attempt, Box::new(intent)));
        self.plan_item_event(cluster, wait_us, ItemEvent::GiveUp(attempt));
    }

    /// Whether an SDK waits for the answer to this attempt.
    pub(super) fn is_awaited(&self, attempt: Attempt) -> bool {
        let sdk = self.items.sdks.get(&attempt.call);
        sdk.is_some_and(|sdk| sdk.attempt == attempt && sdk.arrives_us.is_some())
    }

    pub(super) fn give_up_attempt(&mut self, cluster: &mut SimulatedCluster, attempt: Attempt) {
        if !self.is_awaited(attempt) {
            return;
        }
        let sdk = self.items.sdks.get_mut(&attempt.call).expect("the SDK waits");
        // The end of a connection never overtakes its request.
        let closes_us = cluster.time_us() + sdk.random.below(DELAYS_US_MAX.0);
        let delay_us = closes_us.max(sdk.arrives_us.unwrap_or(0)) - cluster.time_us();
        self.plan_item_event(cluster, delay_us, ItemEvent::Close(attempt));
        self.on_reply(cluster, attempt, Reply::Unknown);
    }

    /// Sends a gateway's answer to an SDK. It may get lost.
    pub(super) fn reply(&mut self, cluster: &mut SimulatedCluster, attempt: Attempt, reply: Reply) {
        let (_, lost_percent) = self.troubles_percent();
        let Some(sdk) = self.items.sdks.get_mut(&attempt.call) else { return };
        let delay_us = sdk.random.below(DELAYS_US_MAX.0);
        let reply = match happens(lost_percent, &mut sdk.random) {
            false => reply,
            // The connection breaks, or stays silent.
            true if happens(50, &mut sdk.random) => Reply::Unknown,
            true => return,
        };
        self.plan_item_event(cluster, delay_us, ItemEvent::Reply(attempt, reply));
    }

    pub(super) fn on_reply(
        &mut self,
        cluster: &mut SimulatedCluster,
        attempt: Attempt,
        reply: Reply,
    ) {
        if !self.is_awaited(attempt) {
            return;
        }
        cluster.log(|| format!("ITEMS {attempt:?} ends: {reply:?}"));
        let sdk = self.items.sdks.get_mut(&attempt.call).expect("the SDK waits");
        sdk.arrives_us = None;
        if matches!(reply, Reply::NotDone | Reply::Unknown) && attempt.number < sdk.attempts_max {
            let pause_us = sdk.random.below(PAUSE_US_MAX);
            return self.plan_item_event(cluster, pause_us, ItemEvent::Attempt(attempt.call));
        }
        self.items.sdks.remove(&attempt.call);
        if matches!(reply, Reply::Refused | Reply::NotDone) {
            self.checks.items.on_refused(attempt.call);
        }
        *self.tally.calls.entry(reply.name(attempt.number > 1)).or_default() += 1;
    }

    /// The shares of late attempts and of lost answers.
    fn troubles_percent(&self) -> (u64, u64) {
        let plan = self.schedule.extras.items.as_ref().filter(|_| !self.items.is_calm);
        plan.map_or((0, 0), |plan| (plan.late_percent, plan.lost_percent))
    }
}
