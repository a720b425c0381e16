//! `quoit repair status` and `quoit repair run`: show and start comparisons of replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use quoit_admin::{
    ask_nodes, bytes_text, count_of, count_text, datacenters_json, list_text, nodes_json,
    uptime_text,
};
use quoit_client::{Client, StatusError};
use quoit_protocol::AskRepair;
use quoit_protocol::status::{ExchangeStatus, NodeStatus, RepairStatus, VnodeRepair};
use quoit_ring::{ClusterRecord, HybridTime, NodeId, Placement, Table};
use serde_json::{Value, json};

use crate::command;
use crate::failure::CommandError;
use crate::members::member_ids;
use crate::output::{Output, note_silent};
use crate::progress::Steps;
use crate::render::Grid;

/// Pause between two requests for the progress of a round.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout of a node's answer.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(5_000);

/// Options that select the replicas to compare or to show.
#[derive(Debug, Args)]
struct ReplicaSelection {
    /// Only tables with the same N as this table. They are always compared together.
    #[arg(long)]
    table: Option<String>,
    /// Only this virtual node.
    #[arg(long)]
    vnode: Option<u32>,
}

#[derive(Debug, Args)]
pub(super) struct StatusArguments {
    #[command(flatten)]
    selection: ReplicaSelection,
    /// Also show each virtual node.
    #[arg(long)]
    vnodes: bool,
}

#[derive(Debug, Args)]
pub(super) struct RunArguments {
    #[command(flatten)]
    selection: ReplicaSelection,
    /// Wait until the comparison has ended, and show its progress.
    #[arg(long)]
    wait: bool,
}

impl ReplicaSelection {
    /// Returns the request for these replicas, if the table and the virtual node exist.
    fn request(&self, client: &Client) -> Result<AskRepair, CommandError> {
        let record = client.record();
        let table = match &self.table {
            Some(name) => match record.table(&quoit_admin::stored_name(name)) {
                Some(table) => Some(table.id),
                None => {
                    return Err(CommandError::BadInput(format!(
                        "there is no table {name}; `{quoit} tables list` shows those that there are",
                        quoit = command::client()
                    )));
                }
            },
            None => None,
        };
        let vnode = super::vnode_of(client, self.vnode)?;
        Ok(AskRepair { table, vnode, run: false })
    }
}

/// The status of each member that answered, and its comparisons with other replicas.
struct Answers {
    nodes: BTreeMap<NodeId, (NodeStatus, RepairStatus)>,
    silent: Vec<NodeId>,
}

impl Answers {
    /// # Errors
    /// [`CommandError::Forbidden`], if no member answers and this client's role does not allow the request.
    async fn ask(client: &Client, what: AskRepair) -> Result<Self, CommandError> {
        let ask = |node| client.repair(node, what);
        let mut answers = Self { nodes: BTreeMap::new(), silent: Vec::new() };
        let mut forbidden = None;
        for (id, answer) in ask_nodes(member_ids(client), ANSWER_TIMEOUT, ask).await {
            if let Some(Err(error @ StatusError::Forbidden { .. })) = &answer {
                forbidden = Some(CommandError::Forbidden(error.to_string()));
            }
            let reported = answer
                .and_then(Result::ok)
                .and_then(|mut status| Some((status.repair.take()?, status)));
            match reported {
                Some((repair, status)) => drop(answers.nodes.insert(id, (status, repair))),
                None => answers.silent.push(id),
            }
        }
        match forbidden {
            Some(error) if answers.nodes.is_empty() => Err(error),
            _ => Ok(answers),
        }
    }
}

/// Returns the time up to which this replica of a virtual node has everything that the other replicas had.
/// `None` if that time is unknown for one of them; `now` if there are no others.
fn in_sync_since(vnode: &VnodeRepair, now: HybridTime) -> Option<HybridTime> {
    let since = vnode.in_sync.iter().map(|(_, since)| *since).min().unwrap_or(now);
    (since > HybridTime::ZERO).then_some(since)
}

/// Formats how long ago `since` was.
fn age(since: HybridTime, now: HybridTime) -> String {
    format!("{} ago", uptime_text(now.wall().0.saturating_sub(since.wall().0)))
}

/// Estimates how long a running exchange still takes, in milliseconds, from the time that its virtual nodes
/// have taken so far.
fn left_ms(exchange: &ExchangeStatus, now: HybridTime) -> Option<u64> {
    let running = exchange.running?;
    let done = u64::from(running.vnodes - running.left.min(running.vnodes));
    let passed = now.wall().0.saturating_sub(running.began.wall().0);
    (done > 0).then(|| passed * u64::from(running.left) / done)
}

pub(super) async fn show(
    client: &Client,
    arguments: &StatusArguments,
    output: Output,
) -> Result<(), CommandError> {
    let answers = Answers::ask(client, arguments.selection.request(client)?).await?;
    if output.is_json() {
        return output.json(&repair_json(&answers, &client.record()));
    }
    note_silent(&answers.silent);
    let mut text = render(&answers);
    if arguments.vnodes {
        text.push('\n');
        text.push_str(&render_vnodes(&answers, &client.record()));
    }
    output.text(&text)
}

fn counter(status: &NodeStatus, name: &str) -> u64 {
    status.counter(name).unwrap_or(0)
}

fn render(answers: &Answers) -> String {
    let headings = [
        "NODE",
        "REPLICAS",
        "IN SYNC AS OF",
        "UNKNOWN",
        "RECOVERING",
        "KEYS IN",
        "KEYS OUT",
        "BYTES",
    ];
    let mut grid = Grid::new(&headings, &[1, 3, 4, 5, 6, 7]).expendable(&[6, 5, 7]);
    let (mut under_way, mut troubles) = (String::new(), String::new());
    for (node, (status, repair)) in &answers.nodes {
        let known = |vnode: &VnodeRepair| in_sync_since(vnode, repair.time);
        let oldest = repair.vnodes.iter().filter_map(known).min();
        let unknown = repair.vnodes.iter().filter(|vnode| known(vnode).is_none()).count();
        let recovering = repair.vnodes.iter().filter(|vnode| !vnode.is_trusted).count();
        let bytes = ["repair_bytes_in", "repair_bytes_out"].map(|name| counter(status, name));
        grid.row([
            node.to_string(),
            count_text(repair.vnodes.len() as u64),
            oldest.map_or_else(|| "-".to_owned(), |since| age(since, repair.time)),
            unknown.to_string(),
            recovering.to_string(),
            count_text(counter(status, "repair_keys_in")),
            count_text(counter(status, "repair_keys_out")),
            bytes_text(bytes.iter().sum()),
        ]);
        for exchange in &repair.peers {
            if let Some(running) = running_text(exchange, repair.time) {
                under_way.push_str(&format!("{node} compares itself with {running}\n"));
            }
            if let Some(failure) = &exchange.failure {
                let when = age(exchange.ended, repair.time);
                let peer = exchange.peer;
                troubles.push_str(&format!(
                    "the last exchange of {node} with {peer} failed {when}: {failure}; it is tried again\n"
                ));
            }
        }
    }
    grid.render() + &under_way + &troubles
}

fn running_text(exchange: &ExchangeStatus, now: HybridTime) -> Option<String> {
    let running = exchange.running?;
    let left = left_ms(exchange, now);
    let left = left.map_or_else(String::new, |left| format!(", {} left", uptime_text(left)));
    Some(format!(
        "{}: {} of {} virtual nodes, {}{left}",
        exchange.peer,
        running.vnodes - running.left.min(running.vnodes),
        running.vnodes,
        count_of(running.keys, "key")
    ))
}

/// Returns a table of the placement that a node has named. All tables of a placement have the same numbers of replicas.
fn table_of<'a>(record: &'a ClusterRecord, vnode: &VnodeRepair) -> Option<&'a Table> {
    record.tables.iter().find(|table| table.placement() == vnode.replication.into())
}

/// The N for which a placement stands; `None` for the temporary placement of a table whose N changes.
fn plain_replicas(vnode: &VnodeRepair) -> Option<u8> {
    Placement::new(vnode.replication).replicas()
}

fn render_vnodes(answers: &Answers, record: &ClusterRecord) -> String {
    let mut grid = Grid::new(&["VNODE", "N", "NODE", "IN SYNC AS OF", "COUNTS", "BEHIND"], &[0, 1]);
    let mut rows: Vec<(&VnodeRepair, NodeId, HybridTime)> = answers
        .nodes
        .iter()
        .flat_map(|(node, (_, repair))| {
            repair.vnodes.iter().map(move |vnode| (vnode, *node, repair.time))
        })
        .collect();
    rows.sort_by_key(|(vnode, node, _)| (vnode.vnode, vnode.replication, *node));
    for (vnode, node, now) in rows {
        let behind = vnode.in_sync.iter().filter(|(_, since)| *since == HybridTime::ZERO);
        let behind: Vec<NodeId> = behind.map(|(peer, _)| *peer).collect();
        grid.row([
            vnode.vnode.0.to_string(),
            (table_of(record, vnode).map(Table::replicas_text))
                .or_else(|| plain_replicas(vnode).map(|it| it.to_string()))
                .unwrap_or_else(|| "-".to_owned()),
            node.to_string(),
            in_sync_since(vnode, now).map_or_else(|| "-".to_owned(), |since| age(since, now)),
            if vnode.is_trusted { "yes" } else { "no: recovering" }.to_owned(),
            if behind.is_empty() { "-".to_owned() } else { list_text(&behind) },
        ]);
    }
    grid.render()
}

fn repair_json(answers: &Answers, record: &ClusterRecord) -> Value {
    let time = |time: HybridTime| (time > HybridTime::ZERO).then(|| time.wall().0);
    let nodes = answers.nodes.iter().map(|(node, (status, repair))| {
        let exchanges = repair.peers.iter().map(|exchange| {
            json!({
                "peer": exchange.peer.to_string(),
                "ended_ms": time(exchange.ended),
                "failure": exchange.failure,
                "running": exchange.running.map(|running| json!({
                    "began_ms": running.began.wall().0,
                    "vnodes": running.vnodes,
                    "vnodes_left": running.left,
                    "keys": running.keys,
                    "bytes": running.bytes,
                    "ms_left": left_ms(exchange, repair.time),
                })),
            })
        });
        let vnodes = repair.vnodes.iter().map(|vnode| {
            let since = vnode.in_sync.iter().map(|(peer, since)| (peer.to_string(), time(*since)));
            let table = table_of(record, vnode);
            let mut shown = json!({
                "vnode": vnode.vnode.0,
                "n": table.map(Table::replicas_max).or(plain_replicas(vnode)),
                "counts": vnode.is_trusted,
                "in_sync_as_of_ms": in_sync_since(vnode, repair.time).and_then(time),
                "in_sync_with_ms": since.collect::<BTreeMap<_, _>>(),
            });
            if let Some(datacenters) = table.and_then(datacenters_json) {
                shown["datacenters"] = datacenters;
            }
            shown
        });
        json!({
            "node": node.to_string(),
            "time_ms": repair.time.wall().0,
            "recovering_vnodes": status.recovering_vnodes,
            "keys_in": counter(status, "repair_keys_in"),
            "keys_out": counter(status, "repair_keys_out"),
            "bytes_in": counter(status, "repair_bytes_in"),
            "bytes_out": counter(status, "repair_bytes_out"),
            "exchanges": exchanges.collect::<Vec<_>>(),
            "vnodes": vnodes.collect::<Vec<_>>(),
        })
    });
    json!({ "nodes": nodes.collect::<Vec<_>>(), "silent": nodes_json(&answers.silent) })
}

pub(super) async fn run(
    client: &Client,
    arguments: &RunArguments,
    output: Output,
) -> Result<(), CommandError> {
    let what = arguments.selection.request(client)?;
    let begun = Answers::ask(client, AskRepair { run: true, ..what }).await?;
    note_silent(&begun.silent);
    if begun.nodes.is_empty() {
        return Err(CommandError::NotDone("no node answers: nothing was begun".to_owned()));
    }
    let since = begun.nodes.iter().map(|(node, (_, repair))| (*node, repair.time)).collect();
    let round = Round { since, silent: begun.silent.iter().copied().collect() };
    let (mut done, mut all) = round.progress(&begun);
    if arguments.wait {
        let mut steps = Steps::new("comparing", all);
        while done < all {
            steps.set(done);
            tokio::time::sleep(POLL_INTERVAL).await;
            let answers = Answers::ask(client, what).await?;
            if let Some(gone) = round.since.keys().find(|node| !answers.nodes.contains_key(node)) {
                return Err(CommandError::NotDone(format!(
                    "{gone} does not answer any more, after {done} of {all} comparisons; the others \
                     go on, and `{quoit} repair status` shows how far they are",
                    quoit = command::client()
                )));
            }
            (done, all) = round.progress(&answers);
        }
    }
    if output.is_json() {
        return output.json(&json!({
            "nodes": nodes_json(round.since.keys()),
            "silent": nodes_json(&begun.silent),
            "comparisons": all,
            "done": done,
        }));
    }
    match arguments.wait {
        true => output.text(&format!(
            "{} done: all nodes that answer are in sync as of the start of this command\n",
            count_of(all, "comparison")
        )),
        false => output.text(&format!(
            "{} started; `{quoit} repair status` shows the progress\n",
            count_of(all, "comparison"),
            quoit = command::client()
        )),
    }
}

/// A round of comparisons that `quoit repair run` started.
struct Round {
    /// The time at which each node received the request, by the node's own clock.
    since: BTreeMap<NodeId, HybridTime>,
    /// Nodes that did not answer. No replica can be compared with theirs, so a round does not wait for them.
    silent: BTreeSet<NodeId>,
}

impl Round {
    /// Returns the number of comparisons that are done, and the number of all.
    fn progress(&self, answers: &Answers) -> (u64, u64) {
        let (mut done, mut all) = (0, 0);
        for (node, (_, repair)) in &answers.nodes {
            let Some(asked) = self.since.get(node) else { continue };
            let pairs = repair.vnodes.iter().flat_map(|vnode| &vnode.in_sync);
            for (_, since) in pairs.filter(|(peer, _)| !self.silent.contains(peer)) {
                all += 1;
                done += u64::from(since >= asked);
            }
        }
        (done, all)
    }
}

#[cfg(test)]
mod tests {
    use quoit_admin::sample;
    use quoit_protocol::status::RunningExchange;
    use quoit_ring::{VnodeIndex, WallTime};

    use super::*;

    fn at(seconds: u64) -> HybridTime {
        HybridTime::at(WallTime(1_000_000 + 1_000 * seconds))
    }

    fn answers() -> Answers {
        let vnode = |vnode, with_2, with_3| VnodeRepair {
            vnode: VnodeIndex(vnode),
            replication: 3,
            in_sync: vec![(NodeId(2), with_2), (NodeId(3), with_3)],
            is_trusted: vnode == 0,
        };
        let running = RunningExchange { began: at(80), vnodes: 4, left: 3, keys: 1_200, bytes: 9 };
        let exchange = |peer, failure: Option<&str>, running| ExchangeStatus {
            peer: NodeId(peer),
            ended: at(90),
            failure: failure.map(str::to_owned),
            running,
        };
        let repair = RepairStatus {
            time: at(100),
            peers: vec![exchange(2, None, Some(running)), exchange(3, Some("it is late"), None)],
            vnodes: vec![vnode(0, at(70), at(60)), vnode(1, at(70), HybridTime::ZERO)],
        };
        let mut status = sample::status(1, &[]);
        status.counters = vec![("repair_keys_in".to_owned(), 1_200)];
        Answers { nodes: [(NodeId(1), (status, repair))].into(), silent: vec![NodeId(3)] }
    }

    #[test]
    fn the_summary_and_the_virtual_nodes_are_golden() {
        assert_eq!(
            render(&answers()),
            "NODE  REPLICAS  IN SYNC AS OF  UNKNOWN  RECOVERING  KEYS IN  KEYS OUT  BYTES\n\
             n1           2  40s ago              1           1    1,200         0    0 B\n\
             n1 compares itself with n2: 1 of 4 virtual nodes, 1,200 keys, 1m0s left\n\
             the last exchange of n1 with n3 failed 10s ago: it is late; it is tried again\n"
        );
        assert_eq!(
            render_vnodes(&answers(), &sample::record()),
            "VNODE  N  NODE  IN SYNC AS OF  COUNTS          BEHIND\n    \
                 0  3  n1    40s ago        yes             -\n    \
                 1  3  n1    -              no: recovering  n3\n"
        );
        assert_eq!(
            repair_json(&answers(), &sample::record())["nodes"][0]["exchanges"][0]["running"]["ms_left"],
            60_000
        );
    }

    #[test]
    fn a_round_is_done_when_all_that_can_be_compared_was_compared_since() {
        let round = |since, silent: &[u64]| Round {
            since: [(NodeId(1), since)].into(),
            silent: silent.iter().map(|id| NodeId(*id)).collect(),
        };
        assert_eq!(round(at(65), &[]).progress(&answers()), (2, 4));
        assert_eq!(round(at(70), &[3]).progress(&answers()), (2, 2));
        assert_eq!(round(at(71), &[3]).progress(&answers()), (0, 2));
    }
}
