//! What a load balancer learns of a node: whether it can serve, and that it is about to stop.
//!
//! A stop has three stages. The probes fail while the node still takes requests. Then the ports close, and each answer closes its
//! connection. At last idle connections are closed, and the open requests may end.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;

use crate::{Gateway, GatewaySettings, Health};

/// How long connections stay open after the ports. A request that is on its way must not meet the end of its connection.
const LAST_REQUESTS: Duration = Duration::from_secs(1);

/// How much time a server has to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// The node still works: balancers get notice, and transfers may end.
    Orderly,
    /// The node has ended, or its whole cluster does.
    Quick,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    Serving,
    Unready,
    Closing,
    Draining,
}

#[derive(Debug)]
pub(crate) struct Stopping {
    stage: watch::Sender<Stage>,
    /// Whether a load balancer may send requests here. Otherwise nobody would use the notice.
    is_balanced: AtomicBool,
    notice: Duration,
}

impl Stop {
    /// How long open requests may go on. With the default notice and the node's own stop, that is less than the 90 s of units and pods.
    pub(crate) fn drain(self) -> Duration {
        Duration::from_secs(match self {
            Self::Orderly => 30,
            Self::Quick => 2,
        })
    }
}

impl Stopping {
    pub(crate) fn new(settings: &GatewaySettings) -> Self {
        let is_exposed =
            settings.s3_listen.iter().chain([&settings.listen]).any(|it| !it.ip().is_loopback());
        let is_balanced = settings.connects_at_once
            && settings.test_access.is_none()
            && (is_exposed || !settings.trusted_proxies.0.is_empty());
        Self {
            stage: watch::Sender::new(Stage::Serving),
            is_balanced: is_balanced.into(),
            notice: settings.stop_notice,
        }
    }

    pub(crate) fn stage(&self) -> Stage {
        *self.stage.borrow()
    }

    /// Begins a stage, and completes when it is over.
    pub(crate) async fn pass(&self, stage: Stage, stop: Stop) {
        self.stage.send_replace(stage);
        if stop == Stop::Orderly && self.is_balanced.load(Ordering::Relaxed) {
            match stage {
                Stage::Unready => tokio::time::sleep(self.notice).await,
                Stage::Closing => tokio::time::sleep(LAST_REQUESTS).await,
                Stage::Serving | Stage::Draining => {}
            }
        }
    }

    /// Completes when a stage has begun.
    pub(crate) fn reached(&self, wanted: Stage) -> impl Future<Output = ()> + Send + use<> {
        let mut stage = self.stage.subscribe();
        async move { _ = stage.wait_for(|it| *it >= wanted).await }
    }
}

impl Gateway {
    /// The health of the node, which is unready from the beginning of its stop.
    pub fn health(&self) -> Health {
        let mut health = self.host().health();
        if self.0.stopping.stage() > Stage::Serving && health.unready_reasons.is_empty() {
            health.unready_reasons.push("stopping".to_owned());
        }
        health
    }

    /// Answers the probe of a load balancer: the reasons why requests should go to another node.
    pub fn obstacles(&self) -> Vec<String> {
        self.0.stopping.is_balanced.store(true, Ordering::Relaxed);
        let Health { mut unready_reasons, isolation, .. } = self.health();
        unready_reasons.extend(isolation);
        if !self.serves_data() {
            unready_reasons.push("this node serves no data by HTTP: see http.data".to_owned());
        } else if !self.is_connected() {
            unready_reasons.push("the endpoints are not connected to the cluster yet".to_owned());
        }
        unready_reasons
    }
}
