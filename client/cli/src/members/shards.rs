//! `quoit shards`: shows the shards of the members, or raises their number.
//!
//! The command has each member confirm that it can run more shards, and changes the cluster record. Each member then splits its
//! data and restarts by itself, so the command may be interrupted and repeated at any time.

use std::time::{Duration, Instant};

use clap::Args;
use futures_util::future::join_all;
use quoit_admin::{ClusterView, count_of, count_text, list_text};
use quoit_client::{Client, MembersError};
use quoit_protocol::FailureCode;
use quoit_protocol::disks::DisksAction;
use quoit_protocol::members::MembersChange;
use quoit_ring::{ClusterRecord, NodeId, SEATS_WANTED, ShardCount, ShardId};

use super::answers::Present;
use crate::command;
use crate::consent::Consent;
use crate::failure::CommandError;
use crate::output::{Output, note};
use crate::progress::Lines;
use crate::render::Grid;
use crate::status::AnswerTimeout;

/// The word that the user types to confirm the split.
const CONFIRMATION: &str = "split";
/// Pause between two rounds of asking the members whether they have split.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long the command waits for the members. A split takes seconds.
const WAIT_MAX: Duration = Duration::from_secs(120);

/// Show the shards of each member, or split the members into more shards.
///
/// A shard is a part of the ring with its own thread and its own UDP port, so more shards use more cores. All members
/// have the same number, and it can only grow. For a split, each member restarts by itself, and all keys wait for a
/// second or two. Open one more UDP port between the members for each further shard: by default the ports after the
/// node's own, or those from `[node] shard_port` on.
#[derive(Debug, Args)]
#[command(mut_arg("yes", |yes| yes.requires("count")))]
pub struct ShardsArguments {
    /// The new number of shards of each member: 2, 4, 8, 16, 32 or 64.
    #[arg(value_parser = parse_count)]
    count: Option<ShardCount>,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    timeout: AnswerTimeout,
}

fn parse_count(text: &str) -> Result<ShardCount, String> {
    let count = text.parse().ok().and_then(|count| ShardCount::new(count).ok());
    count.ok_or_else(|| format!("choose a power of two from 1 to {}", ShardCount::MAX))
}

pub(crate) async fn run(
    client: &Client,
    arguments: &ShardsArguments,
    output: Output,
) -> Result<(), CommandError> {
    let Some(count) = arguments.count else {
        let view = arguments.timeout.ask_members(client).await?;
        return match output.is_json() {
            true => output.json(&view.shards_json()),
            false => output.text(&render(&view)),
        };
    };
    let present = Present::ask(client).await?;
    let record = &present.record;
    record.with_shards(count).map_err(|error| CommandError::BadInput(error.to_string()))?;
    // A script may ask again for the number that the cluster has.
    if count > record.shard_count() {
        seats_warning(record, count).iter().for_each(|warning| note(warning));
        check_members(client, record, count).await?;
        arguments.consent.require(client, &consequences(count), CONFIRMATION)?;
        if !arguments.consent.is_given() {
            // The question may have been open for a long time.
            check_members(client, record, count).await?;
        }
        match present.change(client, MembersChange::Shards(count)).await {
            // The member may have restarted before its answer was sent. The statuses show the outcome.
            Ok(_) | Err(MembersError::Unknown { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let view = wait(client, &arguments.timeout, record, count).await?;
    let text = format!("each member runs {}", count_of(view.shards().unwrap_or(1), "shard"));
    output.of_change().tell(&view.shards_json(), &text)
}

/// Fails unless each living member confirms that it can run `count` shards.
async fn check_members(
    client: &Client,
    record: &ClusterRecord,
    count: ShardCount,
) -> Result<(), CommandError> {
    let living = record.members.iter().map(|member| member.id).filter(|it| !record.is_dead(*it));
    let ask =
        |node| async move { (node, client.disks(node, DisksAction::CheckSplit(count)).await) };
    let mut reasons = Vec::new();
    let mut is_refused = false;
    for (node, answer) in join_all(living.map(ask)).await {
        match answer {
            Ok(_) => {}
            Err(error @ MembersError::Forbidden { .. }) => return Err(error.into()),
            Err(MembersError::Refused { code: FailureCode::Invalid, message }) => {
                is_refused = true;
                reasons.push(format!("{node}: {message}"));
            }
            Err(error) => reasons.push(format!(
                "{node} has not confirmed ({error}): start, upgrade or remove {node}"
            )),
        }
    }
    if reasons.is_empty() {
        return Ok(());
    }
    let text = format!(
        "not split: each member must confirm that it can run {count} shards\n{}",
        reasons.join("\n")
    );
    Err(if is_refused { CommandError::BadInput(text) } else { CommandError::NotDone(text) })
}

/// Returns the table of members, and that of the shards if there are several.
fn render(view: &ClusterView) -> String {
    let mut members = Grid::new(&["NODE", "STATE", "SHARDS"], &[2]);
    for member in &view.record.members {
        let shards = view.answers.get(&member.id).map(|status| status.shards().to_string());
        let shards = shards.unwrap_or_else(|| "-".to_owned());
        members.row([member.id.to_string(), view.state(member.id), shards]);
    }
    let requests = view.shard_requests();
    if requests.is_empty() {
        return members.render();
    }
    let all: f64 = requests.iter().map(|count| *count as f64).sum();
    let mut shards = Grid::new(&["SHARD", "REQUESTS", "SHARE"], &[1, 2]);
    for (index, count) in requests.into_iter().enumerate() {
        let share = match all > 0.0 {
            true => format!("{:.1}%", 100.0 * count as f64 / all),
            false => "-".to_owned(),
        };
        shards.row([index.to_string(), count_text(count), share]);
    }
    format!("{}\n{}", members.render(), shards.render())
}

/// Names the members that would have too few seats in one of `count` shards.
fn seats_warning(record: &ClusterRecord, count: ShardCount) -> Option<String> {
    let seats_min = |at: usize| {
        let is_owner =
            |vnode: &u32| record.owners[*vnode as usize].iter().any(|it| usize::from(*it) == at);
        let seats = |shard: ShardId| shard.range(record.vnodes).filter(is_owner).count();
        count.all().map(seats).min().unwrap_or(0)
    };
    let members = record.members.iter().enumerate().map(|(at, member)| (member.id, seats_min(at)));
    // A member that has just joined owns nothing yet, whatever the number of shards.
    let (nodes, seats): (Vec<NodeId>, Vec<usize>) = members
        .filter(|(node, _)| !record.is_dead(*node) && record.owned_vnodes(*node) > 0)
        .filter(|(_, seats)| *seats < SEATS_WANTED)
        .unzip();
    let least = seats.into_iter().min()?;
    Some(format!(
        "warning: {} would own fewer than {SEATS_WANTED} virtual nodes in a shard (as few as {least}), so the load would \
         be uneven; fewer shards avoid that",
        list_text(&nodes)
    ))
}

fn consequences(count: ShardCount) -> String {
    format!(
        "a split into {count} shards cannot be undone; all keys wait for a second or two; each member reads its \
         configuration again, and needs {} that the others can reach: after its own port, or from `[node] shard_port` on",
        count_of(u64::from(u32::from(count)) - 1, "further UDP port")
    )
}

/// Waits until all living members serve with `count` shards, and shows the progress. `record` says which are dead.
async fn wait(
    client: &Client,
    timeout: &AnswerTimeout,
    record: &ClusterRecord,
    count: ShardCount,
) -> Result<ClusterView, CommandError> {
    let (mut lines, began) = (Lines::delayed(), Instant::now());
    loop {
        let view = timeout.ask_members(client).await?;
        let Some(progress) = progress(&view, count, |node| record.is_dead(node)) else {
            return Ok(view);
        };
        if began.elapsed() >= WAIT_MAX {
            return Err(CommandError::Unknown(format!(
                "the split has not ended after {} s: {progress}; look at `{} status` and the members' logs, and check \
                 that the UDP ports of the shards are free and open; the command can be repeated",
                WAIT_MAX.as_secs(),
                command::client()
            )));
        }
        lines.set(&progress);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Says which living members do not serve with `count` shards yet, and why. `None` if all do.
fn progress(
    view: &ClusterView,
    count: ShardCount,
    is_dead: impl Fn(NodeId) -> bool,
) -> Option<String> {
    let members = view.record.members.iter().map(|member| member.id);
    let living: Vec<NodeId> = members.filter(|node| !is_dead(*node)).collect();
    let hindrance = |node: &NodeId| {
        let Some(status) = view.answers.get(node) else {
            return Some(format!("{node} does not answer"));
        };
        let down = status.members.iter().filter(|it| !it.up && living.contains(&it.node));
        let down: Vec<NodeId> = down.map(|it| it.node).collect();
        // A degraded member serves too, and its problem may be older than the split.
        if status.shards() < u64::from(u32::from(count)) {
            Some(format!("{node} has not split yet"))
        } else if status.state == "starting" {
            Some(format!("{node} is starting"))
        } else {
            (!down.is_empty()).then(|| format!("{node} cannot reach {}", list_text(&down)))
        }
    };
    let hindrances: Vec<String> = living.iter().filter_map(hindrance).collect();
    // One reason is enough: the line must stay short in a large cluster.
    let first = hindrances.first()?;
    let (done, all) = (living.len() - hindrances.len(), living.len());
    let shards = count_of(u32::from(count).into(), "shard");
    Some(format!("{done} of {all} members serve with {shards}; {first}"))
}

#[cfg(test)]
mod tests {
    use quoit_admin::sample::{self, sharded_status, status, view};
    use quoit_protocol::status::NodeStatus;
    use quoit_ring::VnodeCount;

    use super::*;

    fn count(count: u32) -> ShardCount {
        ShardCount::new(count).unwrap()
    }

    #[test]
    fn members_with_one_shard_have_no_table_of_shards() {
        assert_eq!(
            render(&view(vec![status(1, &[2]), status(3, &[2])], &[2])),
            "NODE  STATE    SHARDS\n\
             n1    serving       1\n\
             n2    down          -\n\
             n3    serving       1\n"
        );
    }

    #[test]
    fn each_shard_has_its_share_of_the_requests() {
        let answers = (1..=3).map(|id| sharded_status(id, &[1_500, 500])).collect();
        assert_eq!(
            render(&view(answers, &[])),
            "NODE  STATE    SHARDS\n\
             n1    serving       2\n\
             n2    serving       2\n\
             n3    serving       2\n\
             \n\
             SHARD  REQUESTS  SHARE\n\
             0         4,500  75.0%\n\
             1         1,500  25.0%\n"
        );
        let idle = render(&view(vec![sharded_status(1, &[0, 0])], &[]));
        assert!(idle.ends_with("1             0      -\n"), "{idle}");
    }

    #[test]
    fn the_wait_ends_when_all_living_members_serve_with_the_new_number() {
        let split = |id| sharded_status(id, &[0; 4]);
        let with = |third: Option<NodeStatus>, dead: u64| {
            let view = view([split(1), split(2)].into_iter().chain(third).collect(), &[]);
            progress(&view, count(4), |node| node == NodeId(dead))
        };
        let in_state = |state: &str| Some(NodeStatus { state: state.into(), ..split(3) });
        let cut_off = NodeStatus { members: status(3, &[1]).members, ..split(3) };
        for (third, reason) in [
            (None, "n3 does not answer"),
            (Some(status(3, &[])), "n3 has not split yet"),
            (in_state("starting"), "n3 is starting"),
            (Some(cut_off), "n3 cannot reach n1"),
        ] {
            assert_eq!(
                with(third, 9),
                Some(format!("2 of 3 members serve with 4 shards; {reason}"))
            );
        }
        assert_eq!(with(in_state("serving"), 9), None);
        assert_eq!(with(in_state("degraded"), 9), None);
        assert_eq!(with(None, 3), None, "a dead member is not waited for");
    }

    #[test]
    fn members_with_too_few_seats_in_a_shard_get_a_warning() {
        // Of each four virtual nodes, n1 and n2 own three, and n3 owns two.
        let owners = sample::record().owners.into_iter().cycle().take(64).collect();
        let vnodes = VnodeCount::new(64).unwrap();
        let record = ClusterRecord { vnodes, owners, ..sample::record() };
        assert_eq!(seats_warning(&record, count(4)), None);
        let warning = seats_warning(&record, count(8)).unwrap();
        let begins =
            "warning: n1, n2 and n3 would own fewer than 8 virtual nodes in a shard (as few as 4)";
        assert!(warning.starts_with(begins), "{warning}");
    }
}
