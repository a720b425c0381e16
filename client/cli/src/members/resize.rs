//! `quoit resize`: makes the nodes with certain names the members of the cluster.
//!
//! The command takes one step at a time, and computes each one from the present record. So it can be interrupted and
//! repeated, and it continues a plan that runs. If two commands want different members, the earlier one gives up.

use std::collections::BTreeSet;

use clap::Args;
use quoit_admin::{Changes, ClusterView, KnownChanges, Proposal, count_text, names_text};
use quoit_client::Client;
use quoit_protocol::founding::Finding;
use quoit_protocol::members::MembersChange;
use quoit_ring::layout::{Change, Staged, apply};
use quoit_ring::{ClusterRecord, NodeId, NodeName};
use serde_json::json;

use super::addresses::check_addresses;
use super::answers::Present;
use super::apply::{approve_unattended, plan_waits, problem_lines};
use super::init::{Findings, survey};
use super::patience::Patience;
use crate::arguments::ConnectionOptions;
use crate::command;
use crate::failure::{CommandError, one_line};
use crate::output::{Output, note};

/// Let nodes join and leave until exactly these are the members, and wait for the end.
///
/// The command discards other staged changes. It waits for nodes that have not asked to join yet, and for members that are
/// down and have to leave: it never gives up the data of a dead member. With --timeout-ms, it stops waiting after that time.
/// If somebody else cancels or replaces its plan, it ends with exit code 1.
#[derive(Debug, Args)]
pub struct ResizeArguments {
    /// The names of all members. For a member without a name, write its id.
    #[arg(long, value_name = "NAME", required = true, num_args = 1.., value_delimiter = ',')]
    members: Vec<NodeName>,
    /// Only let the other members leave. Names that are no members are ignored, and no node joins. Succeeds also if the nodes
    /// still wait for `quoit init`.
    #[arg(long)]
    leave_only: bool,
}

/// The next step towards the wanted members.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Done,
    /// Wait for nodes to ask to join.
    Miss(String),
    /// Wait for members without data to depart.
    Wait(String),
    /// Wait for this many moves.
    Follow(usize),
    /// End the running plan, because it lets a wanted member leave.
    Cancel,
    /// Start the plan for these changes.
    Start(Vec<Staged>),
}

/// How far the command has come. A step that belongs to an earlier phase shows that somebody else has changed the plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// A plan from before the command may be in the way.
    Clearing,
    Preparing,
    /// The running plan leads to the wanted members.
    Following,
}

impl Phase {
    /// The phase in which a step is taken. Fails instead of going back: two commands would undo each other's plans for ever.
    fn at(self, step: &Step) -> Result<Self, CommandError> {
        let next = match step {
            Step::Cancel => Self::Clearing,
            // The members that leave are still the same.
            Step::Start(staged) if staged.is_empty() => self,
            Step::Miss(_) | Step::Start(_) => Self::Preparing,
            Step::Follow(_) | Step::Wait(_) | Step::Done => Self::Following,
        };
        if next < self {
            return Err(CommandError::ConditionFalse(format!(
                "somebody else has cancelled the plan or started one for other members, so this command gives up: see \
                 `{} plan`, and repeat the command if these members are still wanted",
                command::client()
            )));
        }
        Ok(next)
    }
}

pub(crate) async fn resize(
    arguments: &ResizeArguments,
    options: &ConnectionOptions,
    output: Output,
) -> Result<(), CommandError> {
    let wanted: BTreeSet<&NodeName> = arguments.members.iter().collect();
    let mut patience = Patience::new(options);
    let client = loop {
        if arguments.leave_only && has_no_cluster(options, wanted.len()).await? {
            let text = "all nodes are empty, so no member has to leave";
            return output.tell(&json!({ "members": [] }), text);
        }
        if let Some(client) = patience.try_connect(options).await? {
            break client;
        }
    };
    let resized = run(&client, &wanted, arguments.leave_only, &mut patience).await;
    client.close().await;
    let record = resized?;
    if output.is_json() {
        let members = record.members.iter().map(|member| {
            json!({ "node": member.id.to_string(), "name": record.names().name_of(member.id) })
        });
        return output.json(&json!({ "members": members.collect::<Vec<_>>() }));
    }
    let is_member =
        |name: &&NodeName| id_of(&record, name).is_some_and(|node| record.member(node).is_some());
    note(&format!("the members are {}", listed(wanted.into_iter().filter(is_member))));
    Ok(())
}

/// Whether the nodes at the contacts still wait for `quoit init`.
async fn has_no_cluster(options: &ConnectionOptions, wanted: usize) -> Result<bool, CommandError> {
    let (client, contacts) = options.builder()?.for_founding()?;
    let (findings, unresolved) = survey(&client, &contacts).await?;
    Ok(unresolved.is_none() && are_unfounded(&findings, wanted))
}

/// Whether `quoit init` would take these nodes for a new cluster. A silent address may be a member's, a node with a genesis
/// may be the last to start, and a few empty nodes may be the wiped ones of a cluster that is down.
fn are_unfounded(findings: &Findings, wanted: usize) -> bool {
    let names = findings.values().map(|finding| match finding {
        Finding::Empty(vacancy) if vacancy.genesis.is_none() => Some(&vacancy.applicant.name),
        _ => None,
    });
    names.collect::<Option<BTreeSet<_>>>().is_some_and(|names| names.len() >= wanted)
}

/// Returns the record that has the wanted members.
async fn run(
    client: &Client,
    wanted: &BTreeSet<&NodeName>,
    is_leave_only: bool,
    patience: &mut Patience,
) -> Result<ClusterRecord, CommandError> {
    let mut phase = Phase::Clearing;
    loop {
        let present = match Present::ask_majority(client).await {
            Ok(present) => present,
            Err(CommandError::NotDone(reason)) => {
                patience.wait(&reason).await?;
                continue;
            }
            Err(error) => return Err(error),
        };
        let step = next_step(&present.record, wanted, is_leave_only);
        phase = phase.at(&step)?;
        let is_start = matches!(step, Step::Start(_));
        let change = match step {
            Step::Done => return Ok(present.record),
            Step::Miss(reason) | Step::Wait(reason) => Err(reason),
            Step::Follow(moves) => Err(progress(client, moves).await),
            Step::Cancel => Ok((MembersChange::Cancel, "the running plan is cancelled".to_owned())),
            Step::Start(staged) => prepare(client, &present.record, staged).await?,
        };
        let (change, title) = match change {
            Ok(change) => change,
            Err(reason) => {
                patience.wait(&reason).await?;
                continue;
            }
        };
        patience.on_change();
        match present.change(client, change).await {
            Ok(_) => {
                note(&title);
                phase = if is_start { Phase::Following } else { Phase::Preparing };
            }
            Err(error @ quoit_client::MembersError::Forbidden { .. }) => return Err(error.into()),
            // The change was valid for the record, so another one has come first. The next record shows what is left.
            Err(error) => patience.wait(&one_line(&error)).await?,
        }
    }
}

/// Says how many moves are left, and what keeps them from ending.
async fn progress(client: &Client, moves: usize) -> String {
    let waits = problem_lines(&plan_waits(client, &mut KnownChanges::default()).await);
    format!("moves left: {}{waits}", count_text(moves as u64))
}

/// The request that starts the plan for these changes, and the plan's title. The inner error is a reason to wait.
async fn prepare(
    client: &Client,
    record: &ClusterRecord,
    staged: Vec<Staged>,
) -> Result<Result<(MembersChange, String), String>, CommandError> {
    let mut restaged = record.clone();
    restaged.layout.iter_mut().for_each(|layout| layout.staged.clear());
    if !staged.is_empty() {
        restaged = apply(&restaged, &Change::Stage(staged))?;
    }
    let proposal = Proposal::of(&restaged)?;
    // Addresses are used again, so one of the two nodes may be about to announce its new one.
    if let Err(error) = check_addresses(&proposal) {
        return Ok(Err(error.to_string()));
    }
    approve_unattended(&proposal)?;
    let (view, _) = ClusterView::ask_reachable(client).await;
    let is_down = |change: &&Staged| matches!(change, Staged::Leave(node) if view.is_down(*node));
    if let Some(node) = proposal.plan.staged.iter().find(is_down).map(Staged::node) {
        return Ok(Err(format!(
            "{} is down, and must hand over its data before it leaves: start it, or give its data up with `{} remove {node}`",
            label(record, node),
            command::client()
        )));
    }
    Ok(Ok((MembersChange::ApplyInstead(proposal.plan.clone()), proposal.title())))
}

fn next_step(record: &ClusterRecord, wanted: &BTreeSet<&NodeName>, is_leave_only: bool) -> Step {
    let layout = record.layout.clone().unwrap_or_default();
    let (mut staged, mut staying, mut absent) = (Vec::new(), BTreeSet::new(), Vec::new());
    for &name in wanted {
        let node = id_of(record, name).filter(|node| !layout.is_dead(*node));
        match (
            node.filter(|node| record.member(*node).is_some()),
            node.and_then(|it| record.staged_join(it)),
        ) {
            // A cancellation would also bring dead members back.
            (Some(node), _)
                if layout.is_leaving(node)
                    && record.owned_vnodes(node) > 0
                    && layout.dead.is_empty() =>
            {
                return Step::Cancel;
            }
            (Some(node), _) if !layout.is_leaving(node) => drop(staying.insert(node)),
            _ if is_leave_only => {}
            (_, Some(member)) => staged.push(Staged::Join(member.clone())),
            _ => absent.push(name),
        }
    }
    if !absent.is_empty() {
        return Step::Miss(format!(
            "no node has asked to join as {}: start the node, also if it has left before, and see its /readyz",
            listed(absent)
        ));
    }
    let members = record.members.iter().map(|member| member.id);
    let going = members.filter(|node| !staying.contains(node));
    let (leaving, new): (Vec<NodeId>, Vec<NodeId>) =
        going.partition(|node| layout.is_leaving(*node));
    staged.extend(new.into_iter().map(Staged::Leave));
    staged.sort_by_key(Staged::node);
    let moves = Changes::of(record).moves_left();
    // `quoit recover` leaves dead members behind that have seats, and no plan.
    let is_unplanned = moves == 0 && leaving.iter().any(|node| record.owned_vnodes(*node) > 0);
    match leaving.first() {
        _ if !staged.is_empty() || is_unplanned => Step::Start(staged),
        _ if moves > 0 => Step::Follow(moves),
        Some(node) => Step::Wait(format!("{} is about to leave", label(record, *node))),
        None => Step::Done,
    }
}

/// The node with this name, or the one without a name that has this id.
fn id_of(record: &ClusterRecord, name: &NodeName) -> Option<NodeId> {
    let unnamed =
        || name.as_str().parse().ok().filter(|node| record.names().name_of(*node).is_none());
    record.names().id_of(name).or_else(unnamed)
}

fn listed<'a>(names: impl IntoIterator<Item = &'a NodeName>) -> String {
    names_text(&names.into_iter().map(NodeName::as_str).collect::<Vec<_>>())
}

/// A member's name and id.
fn label(record: &ClusterRecord, node: NodeId) -> String {
    record.names().name_of(node).map_or_else(|| node.to_string(), |name| format!("{name} ({node})"))
}

#[cfg(test)]
mod tests {
    use quoit_admin::sample;
    use quoit_protocol::founding::Vacancy;
    use quoit_ring::{Applicant, Naming};

    use super::*;

    fn name(text: &str) -> NodeName {
        text.parse().expect("a name")
    }

    /// The members a, b and n3, and the staged joins of d (n4) and e (n5).
    fn record() -> ClusterRecord {
        let mut record = sample::record();
        for (id, text) in [(1, "a"), (2, "b")] {
            record.names_mut().set(NodeId(id), Naming { name: Some(name(text)), host: None });
        }
        ["d", "e"].into_iter().fold(record, |record, text| {
            let (address, zone) = (([10, 0, 0, 1], 1).into(), record.members[0].zone.clone());
            let applicant = Applicant { name: name(text), host: None, address, zone, capacity: 1 };
            record.with_claim(&applicant).expect("a possible join")
        })
    }

    fn step(record: &ClusterRecord, names: &str) -> Step {
        let names: Vec<NodeName> = names.split(' ').map(name).collect();
        next_step(record, &names.iter().collect(), false)
    }

    #[test]
    fn only_the_wanted_joins_are_planned_and_all_other_members_leave() {
        let record = record();
        let join = Staged::Join(record.staged_join(NodeId(5)).expect("e").clone());
        assert_eq!(step(&record, "a b n3"), Step::Done);
        assert_eq!(step(&record, "a n3 e"), Step::Start(vec![Staged::Leave(NodeId(2)), join]));
    }

    #[test]
    fn with_leave_only_no_node_joins_or_is_waited_for() {
        let step = |names: [&str; 4]| next_step(&record(), &names.map(name).iter().collect(), true);
        assert_eq!(step(["a", "b", "n3", "later"]), Step::Done);
        assert_eq!(step(["a", "n3", "e", "later"]), Step::Start(vec![Staged::Leave(NodeId(2))]));
    }

    #[test]
    fn nothing_leaves_while_a_name_is_unknown() {
        for names in ["a b typo", "a n2 n3"] {
            assert!(
                matches!(step(&record(), names), Step::Miss(text) if text.contains("asked to join"))
            );
        }
    }

    #[test]
    fn a_running_plan_is_waited_for_or_cancelled_if_it_lets_a_wanted_member_leave() {
        let staged = apply(&record(), &Change::Stage(vec![Staged::Leave(NodeId(2))]));
        let running = Proposal::of(&staged.expect("possible")).expect("possible").started;
        assert!(matches!(step(&running, "a n3 d e"), Step::Follow(1..)));
        assert_eq!(step(&running, "a b n3"), Step::Cancel);
    }

    #[test]
    fn the_earlier_of_two_commands_gives_up_and_the_later_one_goes_on() {
        let started = |change| {
            let staged = apply(&record(), &Change::Stage(vec![change])).expect("possible");
            Proposal::of(&staged).expect("possible").started
        };
        let cancelled = |record| apply(record, &Change::Cancel).expect("a plan runs");
        let ends_well = |names, records: &[&ClusterRecord]| {
            records.iter().try_fold(Phase::Clearing, |phase, it| phase.at(&step(it, names))).is_ok()
        };
        let (before, leaving) = (record(), started(Staged::Leave(NodeId(2))));
        assert!(ends_well("a n3 d e", &[&before, &leaving, &leaving]));
        assert!(!ends_well("a n3 d e", &[&before, &leaving, &cancelled(&leaving)]));
        assert!(ends_well("a b n3", &[&leaving, &leaving, &cancelled(&leaving)]));
        // This command has been waiting for a node, and the plan is newer.
        assert!(!ends_well("a b n3 later", &[&before, &leaving]));
    }

    #[test]
    fn only_enough_empty_nodes_and_no_others_show_that_there_is_no_cluster() {
        let empty = |text, genesis| {
            let (address, zone) = (([10, 0, 0, 1], 1).into(), record().members[0].zone.clone());
            let applicant = Applicant { name: name(text), host: None, address, zone, capacity: 1 };
            let abilities = quoit_protocol::founding::Abilities {
                version: quoit_ring::VERSION,
                shards: quoit_ring::ShardCount::ONE,
            };
            Finding::Empty(Box::new(Vacancy { applicant, genesis, abilities }))
        };
        let beside_two = |third, wanted| {
            let addresses = (1..).map(|port| ([10, 0, 0, 1], port).into());
            are_unfounded(
                &addresses.zip([empty("a", None), empty("b", None), third]).collect(),
                wanted,
            )
        };
        assert!(beside_two(empty("c", None), 2) && beside_two(empty("c", None), 3));
        assert!(!beside_two(empty("c", None), 4) && !beside_two(empty("a", None), 3));
        let (silent, foreign) = (Finding::Silent(String::new()), Finding::Foreign(String::new()));
        for third in [silent, foreign, Finding::Member(NodeId(3)), empty("c", Some(record()))] {
            assert!(!beside_two(third, 2));
        }
    }
}
