//! Finds the problems of a cluster, the most severe first, with advice.
//!
//! A problem that several nodes or tables share is reported once, with all their names.

use std::collections::BTreeMap;

use quoit_client::CERTIFICATE_REFUSED;
use quoit_protocol::status::NodeStatus;
use quoit_protocol::status::PLAN_WAITS;
use quoit_ring::{ConflictPolicy, Epoch, Level, NodeId, Placement, VnodeIndex};

use super::ClusterView;
use super::cluster_view::{Opinion, Outage};
use crate::advice::{certificate_advice, start_advice};
use crate::command;
use crate::problem::Problem;
use crate::shortage::counted_level;
use crate::text::{count_of, count_text, list_text, names_text, uptime_text};

/// Age from which hints count as stuck if their target answers but receives none of them, in milliseconds. A target
/// that was started later than this ago is given time: other nodes have to notice the start first.
const HINTS_STUCK_MS: u64 = 60_000;
/// How many versions of the cluster record a node may be behind while a plan runs. Its moves create several versions a
/// second, and the nodes do not answer at the same moment.
const VERSIONS_BEHIND_MAX: u64 = 5;
/// Maximum number of table names in a message.
const TABLES_LISTED_MAX: usize = 10;
/// Maximum number of members that a message names as those which reach a node, or which do not.
const OBSERVERS_LISTED_MAX: usize = 5;

/// What is wrong with a node. Nodes with equal troubles share one [`Problem`].
#[derive(PartialEq, Eq)]
enum Trouble<'a> {
    /// The node does not answer. Contains the reason, and how the other members see the node.
    Silent { why: &'a str, opinion: Opinion },
    /// The node is down, and an operator has declared it dead.
    Removed,
    /// The node is in another state than `serving`.
    State(&'a str),
    /// A problem that the node reports about itself.
    Reported(&'a str),
    /// The node answers, but these other nodes see it as down.
    SeenDown(Vec<NodeId>),
    /// The node has this version of the cluster record, which is not the newest.
    Outdated(Epoch),
    /// The node has damaged data, and could not read some of its records.
    Unreadable,
}

/// Troubles, each with all nodes that have it.
#[derive(Default)]
struct Troubles<'a> {
    shared: Vec<(Trouble<'a>, Vec<NodeId>)>,
}

impl<'a> Troubles<'a> {
    fn add(&mut self, node: NodeId, trouble: Trouble<'a>) {
        match self.shared.iter_mut().find(|(known, _)| *known == trouble) {
            Some((_, nodes)) => nodes.push(node),
            None => self.shared.push((trouble, vec![node])),
        }
    }
}

/// The levels of a table that cannot be reached.
#[derive(PartialEq, Eq)]
enum LostLevel {
    Read(Level),
    Write(Level),
    /// Both levels. The variant does not say which, so tables with different levels share one message.
    Both,
}

impl ClusterView {
    /// Returns all problems, the most severe first.
    pub fn problems(&self) -> Vec<Problem> {
        let newest = self.answers.values().map(|status| status.epoch).max().unwrap_or_default();
        let is_plan_running = !self.changes.learners().is_empty();
        let behind_max = if is_plan_running { VERSIONS_BEHIND_MAX } else { 0 };
        let (mut troubles, mut minor) = (Troubles::default(), Troubles::default());
        let outage = self.outage();
        let lost_datacenters = self.lost_datacenters(&outage);
        for member in &self.record.members {
            let id = member.id;
            let opinion = self.opinion(id);
            let Some(status) = self.answers.get(&id) else {
                if self.changes.is_removed(id) && self.is_down(id) {
                    troubles.add(id, Trouble::Removed);
                    continue;
                }
                if lost_datacenters.contains(&member.zone.datacenter.as_str()) {
                    continue;
                }
                let why = self.silent.get(&id).map_or("not asked", String::as_str);
                troubles.add(id, Trouble::Silent { why, opinion });
                continue;
            };
            if status.state != "serving" {
                troubles.add(id, Trouble::State(&status.state));
            }
            for what in &status.problems {
                troubles.add(id, Trouble::Reported(what));
            }
            if !opinion.down.is_empty() {
                troubles.add(id, Trouble::SeenDown(opinion.down));
            }
            if newest.0.saturating_sub(status.epoch.0) > behind_max {
                minor.add(id, Trouble::Outdated(status.epoch));
            }
            // Reads of incomplete keys are counted too. They are normal in a member that joins or is refilled.
            let has_damage = status.scrub.damaged > 0 || status.scrub.hidden > 0;
            if has_damage && status.storage.unreadable > 0 {
                minor.add(id, Trouble::Unreadable);
            }
        }
        let mut problems = self.unreachable_levels(&outage, &lost_datacenters);
        problems.extend(self.unreadable_buckets(&outage));
        problems.extend(self.lost_datacenters_problem(&outage, &lost_datacenters));
        problems.extend(self.lost_voters(&outage));
        problems.extend(self.returned_members());
        let of_nodes = troubles.shared.into_iter().chain(minor.shared);
        problems.extend(of_nodes.map(|(trouble, nodes)| self.problem(&trouble, &nodes, newest)));
        problems.extend(self.slow_processors());
        problems.extend(self.slow_links());
        problems.extend(self.waiting_moves());
        problems.extend(self.high_lags(&outage));
        problems.extend(self.differing_rules());
        problems.extend(self.missing_services());
        problems.extend(self.backup_problems());
        problems.extend(self.stuck_hints());
        problems.extend(crate::quotas::full_tables(&self.record));
        problems.extend(self.placement_problems());
        // Other problems say to wait for the plan, which never ends without the operator's decision.
        problems
            .sort_by_key(|it| !(it.what.contains(PLAN_WAITS) && it.what.contains("accept-loss")));
        problems
    }

    /// Returns the problem that nobody can change members or tables, because too many voters are down.
    pub(super) fn lost_voters(&self, outage: &Outage<'_>) -> Option<Problem> {
        let voters = &self.record.voters;
        let is_down = |voter: &NodeId| outage.down.contains(voter);
        let down: Vec<NodeId> = voters.iter().copied().filter(is_down).collect();
        if voters.len() - down.len() > voters.len() / 2 {
            return None;
        }
        let what = format!(
            "members and tables cannot be changed while {} are down: that needs {} of the voters {}",
            list_text(&down),
            voters.len() / 2 + 1,
            list_text(voters)
        );
        Some(Problem::of_nodes(&down, what).remedied(format!(
            "start them; if their data is lost for good, see `{} recover --help`",
            command::client()
        )))
    }

    /// Describes a trouble of these nodes.
    fn problem(&self, trouble: &Trouble<'_>, nodes: &[NodeId], newest: Epoch) -> Problem {
        let ids = list_text(nodes);
        let one_or_more = |one: &'static str, more| if nodes.len() == 1 { one } else { more };
        let is = one_or_more("is", "are");
        match trouble {
            Trouble::Silent { why, opinion } => self.no_answer(nodes, why, opinion),
            Trouble::Removed => {
                let what = format!("{ids} {is} down, and {is} to be removed");
                let (it, its) = (one_or_more("it", "them"), one_or_more("its", "their"));
                Problem::of_nodes(nodes, what).remedied(format!(
                    "keep {it} off: once `{quoit} apply` has started the plan, others get {its} data from \
                     the remaining replicas",
                    quoit = command::client()
                ))
            }
            Trouble::State(state) => Problem::of_nodes(nodes, format!("{ids} {is} {state}")),
            Trouble::Reported(what) => Problem::of_nodes(nodes, format!("{ids}: {what}")),
            Trouble::SeenDown(observers) => {
                let observers = list_text(observers);
                let answer = one_or_more("answers", "answer");
                let ports = match self.shards() > Some(1) {
                    true => ", also on the port of each further shard",
                    false => "",
                };
                let what = format!("{ids} {answer}, but {is} seen as down by {observers}");
                Problem::of_nodes(nodes, what).remedied(format!(
                    "normal for some seconds after a start; if it stays, check whether UDP passes \
                     between {} and {observers}, both ways{ports}",
                    self.addresses_text(nodes)
                ))
            }
            Trouble::Outdated(epoch) => {
                let has = one_or_more("has", "have");
                let what = format!(
                    "{ids} {has} version {epoch} of the cluster record, the newest is {newest}"
                );
                Problem::of_nodes(nodes, what).remedied(
                    "the newest version comes from the other nodes within seconds, if they can be reached",
                )
            }
            Trouble::Unreadable => {
                let answers = nodes.iter().filter_map(|node| self.answers.get(node));
                let reads: u64 = answers.map(|status| status.storage.unreadable).sum();
                let have = if reads == 1 { "has" } else { "have" };
                let (its, disk) = (one_or_more("its", "their"), one_or_more("disk", "disks"));
                let what = format!(
                    "{} of {ids} {have} met lost or damaged data since {its} start",
                    count_of(reads, "read")
                );
                Problem::of_nodes(nodes, what).remedied(format!(
                    "unless the data directory was lost or replaced, run `{quoit} scrub status`, and check \
                     the {disk} of {ids}; a restart ends this report",
                    quoit = command::client()
                ))
            }
        }
    }

    /// Describes that these nodes do not answer. The advice depends on whether they refuse this client, and on whether
    /// other members can reach them.
    fn no_answer(&self, nodes: &[NodeId], why: &str, opinion: &Opinion) -> Problem {
        let ids = list_text(nodes);
        let is_one = nodes.len() == 1;
        if let Some(reason) = why.strip_prefix(CERTIFICATE_REFUSED) {
            let refuse = if is_one { "refuses" } else { "refuse" };
            let what = format!("{ids} {refuse} the certificate of this client: {reason}");
            return Problem::of_nodes(nodes, what).remedied(certificate_advice());
        }
        let (is, does, it) = if is_one { ("is", "does", "it") } else { ("are", "do", "them") };
        let start = start_advice(nodes, &self.changes.names, &self.record);
        let reach = format!(
            "if {} just stopped, the others notice within seconds; otherwise check the load of {}, and \
             whether UDP to {} works from this host",
            if is_one { "it has" } else { "they have" },
            if is_one { "its host" } else { "their hosts" },
            self.addresses_text(nodes)
        );
        let (what, remedy) = match (opinion.up.as_slice(), opinion.down.as_slice()) {
            ([], []) => (format!("{ids} {is} down or out of reach: {why}"), start),
            ([], down) => (
                format!("{ids} {is} down: {why}, and {} cannot reach {it}", observers_text(down)),
                start,
            ),
            (up, []) => {
                let up = observers_text(up);
                (format!("{ids} {does} not answer here ({why}), but {up} can reach {it}"), reach)
            }
            (up, down) => {
                let (up, down) = (observers_text(up), observers_text(down));
                let what = format!(
                    "{ids} {does} not answer here ({why}); {up} can reach {it}, {down} cannot"
                );
                (what, reach)
            }
        };
        Problem::of_nodes(nodes, what).remedied(remedy)
    }

    /// Lists nodes with their addresses: `n1 (127.0.0.1:7101) and n2 (127.0.0.1:7102)`.
    fn addresses_text(&self, nodes: &[NodeId]) -> String {
        let members = nodes.iter().filter_map(|node| self.record.member(*node));
        let texts: Vec<String> =
            members.map(|member| format!("{} ({})", member.id, member.address)).collect();
        names_text(&texts)
    }

    /// Returns the tables whose levels cannot be reached because too many members are down, as problems. Tables
    /// in the same situation share one problem.
    fn unreachable_levels(&self, outage: &Outage<'_>, lost_datacenters: &[&str]) -> Vec<Problem> {
        // A member that answers other members, but not this client, is not down: it still serves requests.
        if outage.down.is_empty() {
            return Vec::new();
        }
        let mut shared: Vec<((LostLevel, usize, bool), Vec<String>)> = Vec::new();
        for table in &self.record.tables {
            let options = &table.options;
            let lost = |level: Level| {
                let level = counted_level(options, level);
                let is_lost = |vnode: &VnodeIndex| {
                    !self.is_possible(level, table.placement(), *vnode, outage)
                };
                self.record.vnodes.all().filter(is_lost).count()
            };
            let (level, vnodes) = match (lost(options.read_level), lost(options.write_level)) {
                (0, 0) => continue,
                (0, writes) => (LostLevel::Write(options.write_level), writes),
                (reads, 0) => (LostLevel::Read(options.read_level), reads),
                (reads, writes) => (LostLevel::Both, reads.max(writes)),
            };
            // A lower level helps only in virtual nodes that still have a replica which counts, and never in a `register` table,
            // which always asks a majority.
            let helps = |vnode: VnodeIndex| {
                let is_met = |level| {
                    self.is_possible(
                        counted_level(options, level),
                        table.placement(),
                        vnode,
                        outage,
                    )
                };
                !(is_met(options.read_level) && is_met(options.write_level))
                    && self
                        .record
                        .primaries(vnode, table.placement())
                        .any(|it| self.may_answer(it, outage))
            };
            let may_lower =
                options.policy != ConflictPolicy::Register && self.record.vnodes.all().any(helps);
            let lost = (level, vnodes, may_lower);
            match shared.iter_mut().find(|(known, _)| *known == lost) {
                Some((_, tables)) => tables.push(table.name.clone()),
                None => shared.push((lost, vec![table.name.clone()])),
            }
        }
        // Members that were declared dead must not start again.
        let (removed, down): (Vec<NodeId>, Vec<NodeId>) =
            outage.down.iter().copied().partition(|node| self.changes.is_removed(*node));
        let remedy = if down.is_empty() {
            format!("wait until others have the data of {}", list_text(&removed))
        } else {
            format!("start {} again", list_text(&down))
        };
        // Without a whole datacenter, the others can still promise that a read sees the writes of its own datacenter.
        let lower = if lost_datacenters.is_empty() { "one" } else { "local-quorum" };
        let problem = |(lost, tables): ((LostLevel, usize, bool), Vec<String>)| {
            let (level, vnodes, may_lower) = lost;
            let (subject, its) =
                if tables.len() == 1 { ("table", "its") } else { ("tables", "their") };
            let cannot = match level {
                LostLevel::Write(level) => format!("written at {its} level ({level})"),
                LostLevel::Read(level) => format!("read at {its} level ({level})"),
                LostLevel::Both => format!("read or written at {its} levels"),
            };
            let what = format!(
                "{subject} {} cannot be {cannot} in {vnodes} of {} virtual nodes: too many of their \
                 replicas are down",
                tables_text(tables),
                self.record.vnodes.get()
            );
            Problem::of_cluster(what).remedied(match may_lower {
                true => {
                    format!("{remedy}; until then a lower level may work: --r {lower}, --w {lower}")
                }
                false => remedy.clone(),
            })
        };
        shared.into_iter().map(problem).collect()
    }

    /// Whether a member may count as a replica. One that has started alone cannot know whether its disk has lost data.
    fn may_answer(&self, node: NodeId, outage: &Outage<'_>) -> bool {
        let counts =
            |it: &NodeStatus| it.state != "starting" && it.recovering_vnodes < it.replica_vnodes;
        !outage.down.contains(&node) && self.answers.get(&node).is_none_or(counts)
    }

    /// Returns a problem for each bucket that lacks more fragments than its code can lose.
    fn unreadable_buckets(&self, outage: &Outage<'_>) -> Vec<Problem> {
        let is_up = |_, owner| !outage.down.contains(&owner);
        let problem = |(bucket, code): (&quoit_ring::Table, _)| {
            let lacking = |vnode| self.record.lacking_fragments((vnode, code), &[], is_up);
            let count = self.record.vnodes.all().filter(|it| !lacking(*it).is_empty()).count();
            let what = format!(
                "large objects of {} cannot be read in {}: too many holders of their fragments are down",
                bucket.name,
                count_of(count as u64, "vnode")
            );
            (count > 0).then(|| Problem::of_cluster(what).remedied("start them again".to_owned()))
        };
        self.record.coded_buckets().filter_map(problem).collect()
    }

    /// Whether a level can be reached in a virtual node during an outage. A local level must be possible in each
    /// datacenter that has a member which is up.
    pub(super) fn is_possible(
        &self,
        level: Level,
        placement: Placement,
        vnode: VnodeIndex,
        outage: &Outage<'_>,
    ) -> bool {
        let is_up = |node: &NodeId| !outage.down.contains(node);
        let replicas: Vec<NodeId> = self.record.primaries(vnode, placement).collect();
        let up: Vec<NodeId> = replicas.iter().copied().filter(is_up).collect();
        let is_met = |near: &str| {
            let quorum = self.record.quorum(level, placement, &replicas, near);
            // The datacenter may be about to get its replicas.
            quorum.map_or(true, |quorum| quorum.is_met(up.iter().copied()))
        };
        !up.is_empty() && outage.datacenters_up.iter().copied().all(is_met)
    }

    /// Returns the problem that moves of a plan wait for members that are down.
    pub(super) fn waiting_moves(&self) -> Option<Problem> {
        // A member that has joined a moment ago was not asked, so it is neither in `answers` nor in `silent`.
        self.changes.problem(|node| self.silent.contains_key(&node) && self.is_down(node))
    }

    /// Returns a problem for each node that answers, but does not receive the hints that others store for it.
    fn stuck_hints(&self) -> Vec<Problem> {
        /// The hints that are stored for one node.
        #[derive(Default)]
        struct Waiting {
            holders: Vec<NodeId>,
            number: u64,
            oldest_ms: u64,
        }
        let mut targets = BTreeMap::<NodeId, Waiting>::new();
        for (holder, status) in &self.answers {
            for hints in &status.hints {
                let is_stuck = hints.oldest_ms > HINTS_STUCK_MS && hints.per_second == 0;
                let target = self.answers.get(&hints.target);
                if is_stuck && target.is_some_and(|target| target.uptime_ms > HINTS_STUCK_MS) {
                    let waiting = targets.entry(hints.target).or_default();
                    if !waiting.holders.contains(holder) {
                        waiting.holders.push(*holder);
                    }
                    waiting.number += hints.number;
                    waiting.oldest_ms = waiting.oldest_ms.max(hints.oldest_ms);
                }
            }
        }
        let problem = |(target, waiting): (NodeId, Waiting)| {
            let holders = list_text(&waiting.holders);
            let (have, deliver, log, they) = match waiting.holders.len() {
                1 => ("has", "delivers", "log", "it"),
                _ => ("have", "deliver", "logs", "they"),
            };
            let what = format!(
                "{holders} {have} kept {} writes for {target} for {}, which answers, but {deliver} none \
                 of them",
                count_text(waiting.number),
                uptime_text(waiting.oldest_ms),
            );
            Problem::of_nodes(&waiting.holders, what).remedied(format!(
                "run `{quoit} hints`, and check the {log} of {holders}, and whether {they} can reach \
                 {target}",
                quoit = command::client()
            ))
        };
        targets.into_iter().map(problem).collect()
    }
}

/// Names the members that agree about a silent node, or only counts them: a long list would hide the node itself.
fn observers_text(observers: &[NodeId]) -> String {
    match observers.len() {
        ..=OBSERVERS_LISTED_MAX => list_text(observers),
        count => format!("{count} other members"),
    }
}

/// Lists table names. A long list ends with the number of the remaining tables.
pub fn tables_text(mut names: Vec<String>) -> String {
    let surplus = names.len().saturating_sub(TABLES_LISTED_MAX);
    if surplus > 0 {
        names.truncate(TABLES_LISTED_MAX);
        names.push(format!("{} more", count_text(surplus as u64)));
    }
    names_text(&names)
}

#[cfg(test)]
mod tests;
