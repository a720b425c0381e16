//! Runs this node's coders (section 26 of the design). A node converts the chunks of the virtual nodes whose first seat it has, and
//! rebuilds those in which it is the first marked owner that is up. Conversions need all seats, so nobody stands in for a node that is down.

use std::sync::Arc;

use quoit_client::Client;
use quoit_client::objects::{Chore, Counts};
use quoit_ring::{ClusterRecord, NodeId};
use tokio::time::{Instant, sleep};

use super::problems::{Problems, Report};
use super::{LOG_TARGET, LOOK_PAUSE};

/// Never ends. Rebuilds do not wait for conversions.
pub(super) async fn run(client: Client, node: NodeId, counts: Arc<Counts>, problems: Problems) {
    let conversions = problems.report("some chunks are not converted into fragments");
    let rebuilds = problems.report("some lost fragments are not rebuilt");
    tokio::join!(
        convert(&client, node, &counts, conversions),
        rebuild(&client, node, &counts, rebuilds)
    );
}

async fn convert(client: &Client, node: NodeId, counts: &Arc<Counts>, report: Report) {
    let mut coder = client.coder(Arc::clone(counts));
    loop {
        let record = client.record();
        report.note(&coder.convert(&record, |vnode| record.is_primary(node, vnode, 1)).await);
        sleep(LOOK_PAUSE).await;
    }
}

async fn rebuild(client: &Client, node: NodeId, counts: &Arc<Counts>, report: Report) {
    let (mut coder, mut whole) = (client.coder(Arc::clone(counts)), None::<ClusterRecord>);
    loop {
        sleep(LOOK_PAUSE).await;
        // Only the whole record has the marks.
        if whole
            .as_ref()
            .is_none_or(|it| it.epoch < client.record().epoch || !it.marks().is_empty())
        {
            whole = client.members(Some(node)).await.ok().and_then(|members| members.record);
        }
        let Some(record) = whole.as_ref().filter(|it| !it.marks().is_empty()) else {
            report.clear();
            continue;
        };
        let Ok(status) = client.status(node).await else { continue };
        let is_up = |owner: &NodeId| status.members.iter().any(|it| it.node == *owner && it.up);
        let (began, before) =
            (Instant::now(), [Chore::Rebuild, Chore::LostChunk].map(|it| counts.get(it)));
        let outcome = coder
            .rebuild(record, |vnode| record.marked_owners(vnode).find(is_up) == Some(node))
            .await;
        if let chunks @ 1.. = counts.get(Chore::LostChunk) - before[1] {
            tracing::error!(target: LOG_TARGET, chunks, "objects have lost too many fragments: restore their bucket from a backup");
        }
        report.note(&outcome);
        // While a member is away, each attempt lists the same keys in vain.
        if outcome.is_err() && counts.get(Chore::Rebuild) == before[0] {
            sleep(began.elapsed()).await;
        }
    }
}
