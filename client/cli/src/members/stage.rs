//! The commands that stage changes of members: `quoit join`, `leave`, `replace`, `alter` and `remove`; and `quoit
//! cancel`, which discards them.

use clap::Args;
use quoit_admin::{Changes, list_text, staged_in, staged_text};
use quoit_client::Client;
use quoit_protocol::members::MembersChange;
use quoit_ring::layout::Staged;
use quoit_ring::{ClusterRecord, Member, NodeId, Zone};

use super::answers::{Answers, Present};
use crate::command;
use crate::failure::CommandError;
use crate::members::MemberName;
use crate::output::{Output, note};

/// Check that a new node is waiting to join, or change its capacity or zone first.
///
/// The node stages its join by itself when it is started with `quoit serve` and a new name.
#[derive(Debug, Args)]
pub struct JoinArguments {
    /// The new node.
    node: MemberName,
    #[command(flatten)]
    place: Place,
}

/// Let members give their data to others and leave the cluster.
///
/// This has no effect before `quoit apply`. A node that has left stops by itself, unless it has a name.
#[derive(Debug, Args)]
pub struct LeaveArguments {
    /// The members.
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<MemberName>,
}

/// Let a new node take the place of a member.
///
/// The member leaves. If it does not answer, it is removed: it must never come back then. This has no effect before
/// `quoit apply`.
#[derive(Debug, Args)]
pub struct ReplaceArguments {
    /// The member.
    node: MemberName,
    /// The new node, which must run already.
    by: MemberName,
}

/// Change the capacity or the zone of a member.
///
/// This has no effect before `quoit apply`.
#[derive(Debug, Args)]
pub struct AlterArguments {
    /// The member.
    node: MemberName,
    #[command(flatten)]
    place: Place,
}

/// Remove members that are dead and never come back.
///
/// Others get their data from the remaining replicas. This has no effect before `quoit apply`. Members that still
/// answer are not removed: use `quoit leave`.
#[derive(Debug, Args)]
pub struct RemoveArguments {
    /// The members.
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<MemberName>,
}

/// Discard the staged changes of members, and end the running plan.
///
/// Moves that have ended are not undone. Members that were to join leave again if they have got no data yet.
#[derive(Debug, Args)]
pub struct CancelArguments {}

/// The share and the zone of a member.
#[derive(Debug, Clone, Default, Args)]
struct Place {
    /// The node's share of the data, relative to the other members.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    capacity: Option<u32>,
    /// The node's datacenter and rack, such as dc1/r2. The replicas of a key are in different racks if possible.
    #[arg(long, value_name = "DATACENTER/RACK")]
    zone: Option<Zone>,
}

impl Place {
    fn is_empty(&self) -> bool {
        self.capacity.is_none() && self.zone.is_none()
    }
}

pub(crate) async fn join(
    client: &Client,
    arguments: &JoinArguments,
    output: Output,
) -> Result<(), CommandError> {
    let present = Present::ask(client).await?;
    let node = arguments.node.id(client).await?;
    check_joining(&present.record, node)?;
    let change = altered(&present.record, node, &arguments.place)?;
    stage(client, &present, vec![change], output).await
}

pub(crate) async fn leave(
    client: &Client,
    arguments: &LeaveArguments,
    output: Output,
) -> Result<(), CommandError> {
    let present = Present::ask(client).await?;
    let changes =
        MemberName::ids(&arguments.nodes, client).await?.into_iter().map(Staged::Leave).collect();
    stage(client, &present, changes, output).await
}

pub(crate) async fn replace(
    client: &Client,
    arguments: &ReplaceArguments,
    output: Output,
) -> Result<(), CommandError> {
    let node = arguments.node.id(client).await?;
    let by = arguments.by.id(client).await?;
    let are_enough =
        |answers: &Answers| answers.have_newest() && answers.members.contains_key(&node);
    let answers = Answers::ask_until(client, are_enough).await;
    let is_up = answers.members.contains_key(&node);
    let present = answers.into_present()?;
    check_joining(&present.record, by)?;
    let change = if is_up { Staged::Leave(node) } else { Staged::Remove(node) };
    stage(client, &present, vec![change], output).await
}

pub(crate) async fn alter(
    client: &Client,
    arguments: &AlterArguments,
    output: Output,
) -> Result<(), CommandError> {
    if arguments.place.is_empty() {
        let text = "nothing to alter: say what is to change with --capacity or --zone";
        return Err(CommandError::BadInput(text.to_owned()));
    }
    let present = Present::ask(client).await?;
    let change = altered(&present.record, arguments.node.id(client).await?, &arguments.place)?;
    stage(client, &present, vec![change], output).await
}

pub(crate) async fn remove(
    client: &Client,
    arguments: &RemoveArguments,
    output: Output,
) -> Result<(), CommandError> {
    let present = Present::ask(client).await?;
    let changes =
        MemberName::ids(&arguments.nodes, client).await?.into_iter().map(Staged::Remove).collect();
    stage(client, &present, changes, output).await
}

pub(crate) async fn cancel(
    client: &Client,
    _: &CancelArguments,
    output: Output,
) -> Result<(), CommandError> {
    let present = Present::ask(client).await?;
    let after = present.change(client, MembersChange::Cancel).await?.record;
    let before = present.record;
    let changes = after.as_ref().map(Changes::of).unwrap_or_default();
    if output.is_json() {
        return output.json(&changes.json());
    }
    let was_running = before.layout.as_ref().is_some_and(|layout| !layout.moves.is_empty());
    let has_staged = !staged_in(&before).is_empty()
        || before.layout.as_ref().is_some_and(|layout| !layout.staged_replicas().is_empty());
    let turns_back = |record: &ClusterRecord| record.rescaling().is_some_and(|it| it.is_cancelled);
    let ended = match (!has_staged, was_running) {
        _ if after.as_ref().is_some_and(turns_back) && !turns_back(&before) => {
            "the change of N is being taken back"
        }
        (false, true) => "the staged changes are discarded, and the plan has ended",
        (false, false) => "the staged changes are discarded",
        (true, _) => "the plan has ended",
    };
    let mut text = ended.to_owned();
    if !changes.replica_changes().is_empty() && !after.as_ref().is_some_and(turns_back) {
        text.push_str("; a change of N is left");
    }
    let joining = nodes_of(staged_in(&before), |change| matches!(change, Staged::Join(_)));
    if !joining.is_empty() {
        let nodes = list_text(&joining);
        text.push_str(&format!("; stop {nodes} now to prevent another request to join"));
    }
    note(&text);
    output.text(&changes.render())
}

/// Checks that a node has staged its join.
fn check_joining(record: &ClusterRecord, node: NodeId) -> Result<(), CommandError> {
    if record.staged_join(node).is_some() {
        return Ok(());
    }
    Err(CommandError::BadInput(if record.member(node).is_some() {
        format!(
            "{node} is a member already: change its capacity or zone with `{quoit} alter`, or let another member \
             leave with `{quoit} leave`",
            quoit = command::client()
        )
    } else {
        format!(
            "no node has asked to join as {node}: start a node with a new name, and `{quoit} plan` shows its id",
            quoit = command::client()
        )
    }))
}

/// The change that gives a node another capacity or zone. What is staged for the node otherwise stays as it is.
fn altered(record: &ClusterRecord, node: NodeId, place: &Place) -> Result<Staged, CommandError> {
    let capacity = |present: u32| place.capacity.unwrap_or(present);
    let zone = |present: &Zone| place.zone.clone().unwrap_or_else(|| present.clone());
    let staged = staged_in(record).iter().find(|change| change.node() == node);
    match (staged, record.member(node)) {
        (Some(Staged::Join(member)), _) => Ok(Staged::Join(Member {
            capacity: capacity(member.capacity),
            zone: zone(&member.zone),
            ..member.clone()
        })),
        (Some(Staged::Leave(_) | Staged::Remove(_)), _) => Err(CommandError::BadInput(format!(
            "{node} is to leave, so its capacity and zone do not matter: run `{} cancel` first if it is to stay",
            command::client()
        ))),
        (Some(Staged::Set { capacity: present, zone: present_zone, .. }), _) => {
            Ok(Staged::Set { node, capacity: capacity(*present), zone: zone(present_zone) })
        }
        (None, Some(member))
            if capacity(member.capacity) == member.capacity
                && zone(&member.zone) == member.zone =>
        {
            Err(CommandError::BadInput(format!("{node} has this capacity and zone already")))
        }
        (None, Some(member)) => {
            Ok(Staged::Set { node, capacity: capacity(member.capacity), zone: zone(&member.zone) })
        }
        (None, None) => Err(CommandError::BadInput(format!(
            "{node} is not a member: `{} status` lists the members",
            command::client()
        ))),
    }
}

/// Stages the changes that `missing` finds in the present record.
///
/// # Errors
/// If no member answers, or if the cluster refuses the changes.
pub async fn stage_missing(
    client: &Client,
    missing: impl FnOnce(&ClusterRecord) -> Vec<Staged>,
) -> Result<(), CommandError> {
    let present = Present::ask(client).await?;
    let changes = missing(&present.record);
    if !changes.is_empty() {
        present.change(client, MembersChange::Stage(changes)).await?;
    }
    Ok(())
}

/// Stages changes, unless the record has them already, and shows all that is staged then.
async fn stage(
    client: &Client,
    present: &Present,
    changes: Vec<Staged>,
    output: Output,
) -> Result<(), CommandError> {
    let removed = nodes_of(&changes, |change| matches!(change, Staged::Remove(_)));
    let answer;
    let record = &present.record;
    let record = if changes.iter().all(|change| staged_in(record).contains(change)) {
        record
    } else {
        answer = present.change(client, MembersChange::Stage(changes)).await?.record;
        answer.as_ref().unwrap_or(record)
    };
    output.tell(&Changes::of(record).json(), &staged_note(staged_in(record), &removed))
}

/// Says what is staged, and what to do next. `removed` are the members that the command has removed.
fn staged_note(staged: &[Staged], removed: &[NodeId]) -> String {
    let mut text = format!("staged: {}", staged_text(staged));
    if !removed.is_empty() {
        let nodes = list_text(removed);
        text.push_str(&format!(
            "\nmake sure that {nodes} cannot start again: clients that still reach a removed node may read old \
             values there, and lose writes"
        ));
    }
    text.push_str(&format!("\nto see what follows from that: {} plan", command::client()));
    text
}

fn nodes_of(changes: &[Staged], is_wanted: fn(&Staged) -> bool) -> Vec<NodeId> {
    changes.iter().filter(|change| is_wanted(change)).map(Staged::node).collect()
}

#[cfg(test)]
mod tests {
    use quoit_admin::sample;
    use quoit_ring::layout::{Change, apply};

    use super::*;

    fn zone(rack: &str) -> Zone {
        Zone { datacenter: "local".to_owned(), rack: rack.to_owned() }
    }

    /// Member 4 is to join, and member 2 gets capacity 3.
    fn staged() -> ClusterRecord {
        let record = sample::record();
        let joining = Member { id: NodeId(4), ..record.members[0].clone() };
        let set = Staged::Set { node: NodeId(2), capacity: 3, zone: zone("rack2") };
        let changes = vec![Staged::Join(joining), set];
        apply(&record, &Change::Stage(changes)).expect("possible changes")
    }

    #[test]
    fn settings_that_are_not_named_keep_their_present_or_staged_values() {
        let record = staged();
        let place = Place { capacity: None, zone: Some(zone("r9")) };
        let set = |node, capacity| Staged::Set { node: NodeId(node), capacity, zone: zone("r9") };
        assert_eq!(altered(&record, NodeId(2), &place), Ok(set(2, 3)));
        assert_eq!(altered(&record, NodeId(3), &place), Ok(set(3, 1)));
        let Ok(Staged::Join(member)) = altered(&record, NodeId(4), &place) else {
            panic!("the node joins still")
        };
        assert_eq!((member.capacity, member.zone), (1, zone("r9")));
        assert!(altered(&record, NodeId(9), &place).is_err());
        // Member 3 has capacity 1 already.
        let same = Place { capacity: Some(1), zone: None };
        assert!(altered(&record, NodeId(3), &same).is_err());
    }

    #[test]
    fn only_a_node_that_has_asked_can_join() {
        let mut record = staged();
        record.layout.as_mut().expect("a change is staged").former = vec![NodeId(6)];
        assert_eq!(check_joining(&record, NodeId(4)), Ok(()));
        for (node, why) in [
            (1, "n1 is a member already"),
            (5, "no node has asked to join as n5"),
            (6, "no node has asked to join as n6"),
        ] {
            let error = check_joining(&record, NodeId(node)).expect_err("it has not asked");
            assert!(error.to_string().starts_with(why), "{error}");
        }
    }

    #[test]
    fn a_removal_warns_of_nodes_that_come_back() {
        let removed = [Staged::Remove(NodeId(2))];
        let text = staged_note(&removed, &[NodeId(2)]);
        assert!(
            text.starts_with("staged: n2 is removed\nmake sure that n2 cannot start"),
            "{text}"
        );
        assert!(!staged_note(&[Staged::Leave(NodeId(2))], &[]).contains("make sure"));
    }
}
