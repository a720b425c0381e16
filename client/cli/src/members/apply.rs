//! `quoit apply`: starts the plan that `quoit plan` shows, and waits for its end if asked to.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::Args;
use quoit_admin::{
    Changes, ClusterView, Disks, KnownChanges, Learner, Problem, Proposal, ReplicaPlan,
    STATUS_PATIENCE, count_text, list_text, uptime_text,
};
use quoit_client::Client;
use quoit_protocol::members::MembersChange;
use quoit_ring::layout::{Plan, Rejected, Staged};
use quoit_ring::{ClusterRecord, Epoch, NodeId};
use serde_json::json;

use super::addresses::check_addresses;
use super::answers::Present;
use super::rescale;
use crate::command;
use crate::consent::Consent;
use crate::failure::CommandError;
use crate::output::{Output, note};
use crate::progress::Lines;

/// The word that the user types to confirm that data is given up.
const CONFIRMATION: &str = "remove";
/// Pause between two questions about the progress of a plan.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long a plan must have run before the remaining time is estimated. The first moves wait until the nodes have
/// connected, so an earlier estimate would be far too long.
const ESTIMATE_AFTER: Duration = Duration::from_secs(10);
/// Part of its moves, in percent, that a learner must have finished before its remaining time is estimated.
const ESTIMATE_FROM_PERCENT: u64 = 5;
/// Number of questions in a row that may be unanswered before the command stops waiting.
const UNANSWERED_MAX: u32 = 60;
/// Number of questions in a row after which a member that answers none of them is reported.
const SILENT_FROM: u32 = 5;
/// Time without a finished move after which the members are asked what the plan waits for.
pub(super) const STALLED_AFTER: Duration = Duration::from_secs(5);
/// Time without a finished move after which that is reported, even if no member knows a reason and nothing is copied. It
/// is longer than the pause after a move that was abandoned.
const UNEXPLAINED_AFTER: Duration = Duration::from_secs(45);

/// Start the plan that `quoit plan` shows.
///
/// The cluster serves requests meanwhile. `quoit status` shows the progress, and `quoit cancel` ends the plan.
///
/// If the plan removes members that alone may have some writes, this command asks for confirmation.
#[derive(Debug, Args)]
pub struct ApplyArguments {
    /// The name of the plan, as `quoit plan` shows it. If the plan has changed since then, nothing is started.
    plan: Option<String>,
    /// Wait until all moves have ended, and show their progress.
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    consent: Consent,
    /// Start the plan even if a rack may hold more replicas of a key meanwhile than before and after it, or more fragments
    /// afterwards than an erasure code can lose; or if R + W > N stops holding for a table.
    #[arg(long)]
    force: bool,
}

impl ApplyArguments {
    /// Refuses a plan unless the operator has accepted its risk.
    fn check_risk(&self, risk: Option<&str>) -> Result<(), CommandError> {
        risk.filter(|_| !self.force).map_or(Ok(()), |risk| Err(force_refused(risk)))
    }
}

pub(crate) async fn apply(
    client: &Client,
    arguments: &ApplyArguments,
    output: Output,
) -> Result<(), CommandError> {
    let approve = |proposal: &Proposal| {
        arguments.check_risk(proposal.force_text().as_deref())?;
        let require = |loss: String| arguments.consent.require(client, &loss, CONFIRMATION);
        proposal.new_loss_text().map_or(Ok(()), require)
    };
    let (present, wanted) = (Present::ask(client).await?, arguments.plan.as_deref());
    if let Some(plan) = ReplicaPlan::of(&present.record)? {
        arguments.check_risk(plan.force_text().as_deref())?;
        return rescale::start(client, (&present, &plan), (wanted, arguments.wait), output).await;
    }
    let started = start(client, &present, wanted, arguments.wait, approve).await?;
    // A change of N that runs already is part of what the operator waits for.
    let is_rescaling =
        present.record.layout.iter().any(|it| it.applied_rescalings().next().is_some());
    if is_rescaling && arguments.wait {
        rescale::wait(client, present.record.epoch).await?;
    }
    if output.is_json() {
        return output.json(&json!({
            "plan": started.as_ref().map(|started| &started.name),
            "moves": started.as_ref().map_or(0, Proposal::moves),
            "finished": arguments.wait || (started.is_none() && !is_rescaling),
        }));
    }
    let Some(started) = started else {
        note(&match (is_rescaling, arguments.wait) {
            (true, true) => "the change of N has ended".to_owned(),
            (true, false) => {
                format!("nothing to start: a change of N runs; see `{} status`", command::client())
            }
            (false, _) => {
                "nothing to do: no change of members is staged, and the ring is balanced".to_owned()
            }
        });
        return Ok(());
    };
    note_started(&started.title(), arguments.wait);
    // Nodes with names have no list of members, and wait to join again after they have left.
    let names = present.record.names();
    if present.record.members.iter().any(|member| names.name_of(member.id).is_some()) {
        return Ok(());
    }
    if let Some(layout) = &started.started.layout
        && !layout.leaving.is_empty()
    {
        note(&leaving_note(&layout.leaving));
    }
    if started.plan.staged.iter().any(|change| !matches!(change, Staged::Set { .. })) {
        note(
            "in the configuration of each node, write `contacts` in place of `[[cluster.members]]`, if that is not \
             done yet: that list has only the first members",
        );
    }
    Ok(())
}

/// Names a plan that was started, and says whether the plan still runs.
pub(super) fn note_started(title: &str, has_ended: bool) {
    if has_ended {
        note(&format!("{title}; it has ended"));
    } else {
        note(&format!("{title}; it runs: see `{} status`", command::client()));
    }
}

/// Says until when members that leave are needed. That may be longer than they have data.
fn leaving_note(leaving: &[NodeId]) -> String {
    let verb = if leaving.len() == 1 { "stops by itself" } else { "stop by themselves" };
    format!(
        "{} {verb} when the cluster no longer needs {}: do not switch off the host before",
        list_text(leaving),
        if leaving.len() == 1 { "it" } else { "them" }
    )
}

/// Starts the plan for the staged changes, if there is anything to do, and names it on standard error. With `wait`,
/// shows its progress there too, and returns once no move is left.
///
/// # Errors
/// [`CommandError::BadInput`], if the plan has another name than `wanted`, if the staged changes are not possible, or if
/// data would be lost. If the wait fails, the plan continues.
pub async fn start_plan(
    client: &Client,
    wanted: Option<&str>,
    wait: bool,
) -> Result<(), CommandError> {
    let approve =
        |proposal: &Proposal| approve_unattended(proposal).inspect(|()| note(&proposal.title()));
    start(client, &Present::ask(client).await?, wanted, wait, approve).await.map(drop)
}

/// Refuses a plan that an operator would have to confirm.
pub(super) fn approve_unattended(proposal: &Proposal) -> Result<(), CommandError> {
    match (proposal.force_text(), proposal.new_loss_text()) {
        (Some(risk), _) => Err(force_refused(&risk)),
        (None, Some(loss)) => Err(loss_refused(&loss)),
        (None, None) => Ok(()),
    }
}

/// Returns the plan that was started; `None` if there is nothing to do. `approve` is called before the start, and may
/// refuse the plan.
async fn start(
    client: &Client,
    present: &Present,
    wanted: Option<&str>,
    wait: bool,
    approve: impl FnOnce(&Proposal) -> Result<(), CommandError>,
) -> Result<Option<Proposal>, CommandError> {
    let proposal = match Proposal::of(&present.record) {
        Ok(proposal) => proposal,
        Err(Rejected::NothingToDo) if wanted.is_none() => return Ok(None),
        Err(rejected) => return Err(rejected.into()),
    };
    check_name(&proposal.name, wanted)?;
    check_addresses(&proposal)?;
    approve(&proposal)?;
    if !proposal.going().is_empty()
        && let Some(text) = proposal.snapshots_text(&Disks::ask(client).await)
    {
        note(&text);
    }
    let change = MembersChange::Apply(proposal.plan.clone());
    let answer = present.change(client, change).await?;
    if wait {
        let epoch = answer.record.map_or(proposal.started.epoch, |record| record.epoch);
        wait_for_moves(client, &proposal, epoch).await?;
        check_moves(&Present::ask(client).await?.record, &proposal.plan)?;
        wait_for_fragments(client).await?;
    }
    Ok(Some(proposal))
}

pub(super) fn check_name(name: &str, wanted: Option<&str>) -> Result<(), CommandError> {
    match wanted {
        Some(wanted) if wanted != name => Err(CommandError::BadInput(format!(
            "this is not the plan that `{quoit} plan` shows now: look at it, and then run `{quoit} apply {name}`",
            quoit = command::client()
        ))),
        _ => Ok(()),
    }
}

fn force_refused(risk: &str) -> CommandError {
    CommandError::BadInput(format!(
        "nothing was started. {risk}. To accept that, run `{} apply --force`",
        command::client()
    ))
}

fn loss_refused(loss: &str) -> CommandError {
    CommandError::BadInput(format!(
        "nothing was started. {loss}. To confirm, run `{} apply --yes`",
        command::client()
    ))
}

/// Waits until no move is left in a version from `epoch` on. Nodes may be some versions behind.
async fn wait_for_moves(
    client: &Client,
    proposal: &Proposal,
    epoch: Epoch,
) -> Result<(), CommandError> {
    let totals = Changes::of(&proposal.started).learners();
    let (began, mut lines) = (Instant::now(), Lines::new());
    let (mut last, mut silent) = (Changes::default(), BTreeMap::new());
    let (mut moved_at, mut known) = (began, KnownChanges::default());
    loop {
        let changes = changes_from(client, epoch).await?;
        if changes.are_over() {
            return Ok(());
        }
        let counted = |node| (node, silent.get(&node).map_or(1, |count| count + 1));
        silent = changes.silent_learners().into_iter().map(counted).collect();
        let is_silent = |node| silent.get(&node).is_some_and(|count| *count >= SILENT_FROM);
        let changes = changes.with_progress_of(&last);
        if changes.moves_left() != last.moves_left() {
            moved_at = Instant::now();
        }
        let mut waits = Vec::new();
        if moved_at.elapsed() >= STALLED_AFTER {
            waits = plan_waits(client, &mut known).await;
        }
        let waits = waits_text(&waits, &changes, moved_at.elapsed());
        // An estimate would assume that the moves go on as before.
        let elapsed = waits.is_empty().then(|| began.elapsed());
        lines.set(&(progress_text(&totals, &changes, is_silent, elapsed) + &waits));
        last = changes;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until no seat has a mark. A seat of a removed member moves without its fragments, and an operator who goes on before they are
/// rebuilt could destroy the last ones.
async fn wait_for_fragments(client: &Client) -> Result<(), CommandError> {
    let mut lines = Lines::new();
    while let left @ 1.. = Present::ask(client).await?.record.marks().len() {
        lines.set(&format!(
            "rebuilding fragments in {} vnodes; if that stalls, see `{} status`",
            count_text(left as u64),
            command::client()
        ));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Asks for the changes of members until a node answers with a version from `epoch` on.
pub(super) async fn changes_from(client: &Client, epoch: Epoch) -> Result<Changes, CommandError> {
    let mut unanswered = 0;
    loop {
        match Changes::ask(client, STATUS_PATIENCE).await {
            Some(changes) if changes.epoch >= epoch => return Ok(changes),
            _ if unanswered >= UNANSWERED_MAX => break,
            _ => unanswered += 1,
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(CommandError::Unknown(format!(
        "the plan was started, but no node answers any more: it continues once the nodes do; see `{} status`",
        command::client()
    )))
}

/// Asks the members what the running plan waits for.
pub(super) async fn plan_waits(client: &Client, known: &mut KnownChanges) -> Vec<Problem> {
    let (view, _) = ClusterView::ask_reachable(client).await;
    known.add_to(view, client, STATUS_PATIENCE).await.plan_waits()
}

/// Returns each problem after a line break.
pub(super) fn problem_lines(problems: &[Problem]) -> String {
    problems.iter().map(|problem| format!("\n{}", problem.render().trim_end())).collect()
}

/// Returns the lines that say what the plan waits for and what to do, each after a line break. Empty while the plan goes on.
/// `stalled` is the time since a move has ended.
fn waits_text(waits: &[Problem], changes: &Changes, stalled: Duration) -> String {
    let is_copying = changes.learners().iter().any(|learner| learner.bytes_per_second > 0);
    if waits.is_empty() && !is_copying && stalled >= UNEXPLAINED_AFTER {
        return format!(
            "\nno move has ended for {}, and nothing is copied: see `{quoit} status` and the logs of the members, or run \
             `{quoit} cancel`",
            uptime_text(1_000 * stalled.as_secs()),
            quoit = command::client()
        );
    }
    problem_lines(waits)
}

/// Returns a line for each member that gets data, and one for the removals of datacenters. `totals` are these members at the
/// start of the plan. `elapsed` is the time since then; `None` if the remaining time is not to be estimated.
fn progress_text(
    totals: &[Learner],
    changes: &Changes,
    is_silent: impl Fn(NodeId) -> bool,
    elapsed: Option<Duration>,
) -> String {
    let learners = changes.learners();
    let line = |Learner { node, moves_left: total, .. }: &Learner| {
        let Some(learner) = learners.iter().find(|learner| learner.node == *node) else {
            return format!("{node}  all {} vnodes", count_text(*total));
        };
        let done = total.saturating_sub(learner.moves_left);
        let rest = if is_silent(*node) {
            format!("; it does not answer: see `{} status`", command::client())
        } else {
            let time_left = elapsed.and_then(|elapsed| time_left_ms(done, *total, elapsed));
            let time_left =
                time_left.map(|left_ms| format!(", about {} left", uptime_text(left_ms)));
            format!(", {}{}", learner.copied_text(), time_left.unwrap_or_default())
        };
        format!("{node}  {} of {} vnodes{rest}", count_text(done), count_text(*total))
    };
    let removals = Some(changes.removals_text().trim().to_owned()).filter(|it| !it.is_empty());
    totals.iter().map(line).chain(removals).collect::<Vec<_>>().join("\n")
}

/// Estimates the remaining time, once enough moves have ended.
fn time_left_ms(done: u64, total: u64, elapsed: Duration) -> Option<u64> {
    if elapsed < ESTIMATE_AFTER || 100 * done < ESTIMATE_FROM_PERCENT * total {
        return None;
    }
    let elapsed_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
    elapsed_ms.saturating_mul(total - done).checked_div(done)
}

/// Checks that all seats of a plan have moved: a plan also ends if somebody cancels or replaces it.
fn check_moves(record: &ClusterRecord, plan: &Plan) -> Result<(), CommandError> {
    // A move that removes a datacenter names a member that stays, which has its seat before and after the move. So only
    // the members that leave show whether such a move has ended.
    let is_gone = |change: &Staged| match change {
        Staged::Leave(node) | Staged::Remove(node) => record.owned_vnodes(*node) == 0,
        Staged::Join(_) | Staged::Set { .. } => true,
    };
    let is_done = plan.moves.iter().all(|it| record.has_seat(it.to, it.vnode))
        && (!record.is_separate() || plan.staged.iter().all(is_gone));
    if is_done {
        return Ok(());
    }
    Err(CommandError::NotDone(format!(
        "the plan was cancelled or replaced before all its moves had ended; see `{} plan`",
        command::client()
    )))
}

#[cfg(test)]
mod tests {
    use quoit_admin::sample;
    use quoit_ring::layout::{Change, apply, rows_after};

    use super::*;

    /// The proposal that member 2 leaves and member 4 joins.
    fn proposal() -> Proposal {
        let record = sample::record();
        let joining = quoit_ring::Member { id: NodeId(4), ..record.members[1].clone() };
        let changes = vec![Staged::Leave(NodeId(2)), Staged::Join(joining)];
        let staged = apply(&record, &Change::Stage(changes)).expect("possible changes");
        Proposal::of(&staged).expect("a possible plan")
    }

    #[test]
    fn only_the_plan_that_was_shown_is_started() {
        assert_eq!(check_name("7c41", Some("7c41")), Ok(()));
        assert_eq!(check_name("7c41", None), Ok(()));
        let Err(CommandError::BadInput(text)) = check_name("7c41", Some("0001")) else {
            panic!("another plan was accepted")
        };
        assert!(text.ends_with("run `quoit apply 7c41`"), "{text}");
    }

    #[test]
    fn the_progress_of_each_learner_has_a_line_of_its_own() {
        let changes = Changes::of(&proposal().started);
        let total = |node, moves_left| Learner {
            node: NodeId(node),
            moves_left,
            copied_bytes: 0,
            bytes_per_second: 0,
        };
        let text = |is_silent: bool| {
            let totals = [total(4, 12), total(5, 3)];
            progress_text(&totals, &changes, |_| is_silent, Some(Duration::from_secs(60)))
        };
        assert_eq!(
            text(false),
            "n4  8 of 12 vnodes, 0 B copied, 0 B/s, about 30s left\n\
             n5  all 3 vnodes"
        );
        assert_eq!(
            text(true),
            "n4  8 of 12 vnodes; it does not answer: see `quoit status`\n\
             n5  all 3 vnodes"
        );
    }

    #[test]
    fn a_plan_that_does_not_go_on_says_why_or_where_to_look() {
        let changes = Changes::of(&proposal().started);
        let down = changes.problem(|node| node == NodeId(2)).expect("n2 is a source");
        assert_eq!(
            waits_text(&[down], &changes, STALLED_AFTER),
            "\nPROBLEM  n2 is down, and 4 moves wait for it\n         \
             -> start n2. If it never comes back, run `quoit remove n2`"
        );
        assert_eq!(waits_text(&[], &changes, STALLED_AFTER), "");
        assert!(waits_text(&[], &changes, UNEXPLAINED_AFTER).contains("no move has ended for 45s"));
    }

    #[test]
    fn members_that_leave_are_to_stay_on_until_they_stop() {
        assert_eq!(
            leaving_note(&[NodeId(2)]),
            "n2 stops by itself when the cluster no longer needs it: do not switch off the host before"
        );
        assert!(leaving_note(&[NodeId(1), NodeId(2)]).starts_with("n1 and n2 stop by themselves"));
    }

    #[test]
    fn the_first_moves_say_nothing_about_the_remaining_time() {
        let minute = Duration::from_secs(60);
        assert_eq!(time_left_ms(0, 100, minute), None);
        assert_eq!(time_left_ms(1, 100, minute), None);
        assert_eq!(time_left_ms(50, 100, minute), Some(60_000));
        assert_eq!(time_left_ms(50, 100, Duration::from_secs(5)), None);
    }

    #[test]
    fn a_plan_that_ended_early_is_no_success() {
        let proposal = proposal();
        let error = check_moves(&proposal.started, &proposal.plan).expect_err("4 moves are left");
        assert!(matches!(error, CommandError::NotDone(_)), "{error}");
        let mut ended = proposal.started.clone();
        let layout = ended.layout.take().expect("a plan runs");
        ended.owners = rows_after(&proposal.started, layout.moves.iter());
        assert_eq!(check_moves(&ended, &proposal.plan), Ok(()));
    }

    #[test]
    fn only_force_accepts_a_risk_for_the_racks() {
        let arguments =
            |force| ApplyArguments { plan: None, wait: false, consent: Consent::GIVEN, force };
        assert!(arguments(false).check_risk(None).is_ok());
        assert!(arguments(true).check_risk(Some("a risk")).is_ok());
        let refusal = arguments(false).check_risk(Some("a risk")).expect_err("it is not forced");
        assert!(refusal.to_string().contains("apply --force"), "{refusal}");
    }
}
