//! `quoit backup schedule`, `show`, `now` and `stop`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use quoit_admin::{BackupState, ClusterView, list_text};
use quoit_backup::name_of;
use quoit_cli::{CommandError, Consent, Output, Progress, bytes_text, command, note};
use quoit_client::{Client, NodeId};
use quoit_protocol::backup::{BackupAnswer, Inspection};
use quoit_ring::backup::{BackupChange, BackupPolicy, BackupTime, LATE_SECONDS_MAX, Schedule};
use serde_json::{Value, json};

use super::cluster::{Answers, PAUSES, inspect, inspect_through_any};
use super::{keeping, latest, period_text, show};

/// Number of kept backups from which a schedule gets a warning. After each backup, a node reads all its manifests.
const KEPT_USUAL_MAX: u64 = 1_000;

pub(super) async fn set(
    client: &Client,
    policy: BackupPolicy,
    consent: Consent,
    output: Output,
) -> Result<(), CommandError> {
    let answers = Answers::ask(client).await?;
    let probed = probe(client, &answers, &policy).await;
    let times = probed.map_err(|error| error.advised("nothing was changed"))?;
    let present = answers.schedule().map(|schedule| &schedule.policy);
    if let Some(loss) = keeping::loss(present, &policy, &times, latest::host_time()) {
        consent.require(client, &loss, "delete")?;
    }
    let kept = policy.keep_seconds / policy.interval_seconds;
    let schedule = answers.change(client, BackupChange::Schedule(policy)).await?;
    if !answers.silent.is_empty() {
        note(&format!("not checked: whether {} can use the bucket", list_text(&answers.silent)));
    }
    match kept {
        0 => note(
            "warning: --keep is shorter than --every, so only the newest complete backup is kept",
        ),
        1..=KEPT_USUAL_MAX => {}
        _ => note(&format!(
            "warning: {kept} backups will be kept, which makes lists and deletions slow"
        )),
    }
    let output = output.of_change();
    if output.is_json() {
        return output.json(&json!({ "schedule": schedule.as_ref().map(schedule_json) }));
    }
    output.text(&schedule_text(schedule.as_ref()))?;
    if let Some(schedule) = schedule {
        let (name, program) = (name_of(schedule.requested), command::client());
        note(&format!("the backup {name} has begun: see `{program} backup list`"));
    }
    Ok(())
}

/// Checks that each member which answers can use the destination, and that all have the same key. Returns the times of
/// the backups there, ascending.
async fn probe(
    client: &Client,
    answers: &Answers,
    policy: &BackupPolicy,
) -> Result<Vec<BackupTime>, CommandError> {
    let probe = Inspection::Probe(Box::new(policy.destination.clone()));
    let results = join_all(answers.nodes().map(|node| inspect(client, node, probe.clone()))).await;
    let (mut series, mut failures) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
    let mut times = Vec::new();
    for (node, result) in answers.nodes().zip(results) {
        match result? {
            Ok(found) => {
                times = found.backups.iter().map(|backup| backup.time).collect();
                series.entry(found.series).or_default().push(node);
            }
            Err(why) => failures.entry(why).or_default().push(node),
        }
    }
    if !failures.is_empty() {
        return Err(CommandError::NotDone(grouped_text(&failures)));
    }
    let lists: Vec<String> = series.values().map(|nodes| list_text(nodes)).collect();
    if lists.len() > 1 {
        return Err(CommandError::NotDone(format!(
            "the members have different backup keys ({}): give all the same [backup] key_file",
            lists.join(" | ")
        )));
    }
    Ok(times)
}

pub(super) async fn stop(client: &Client, output: Output) -> Result<(), CommandError> {
    let answers = Answers::ask(client).await?;
    answers.change(client, BackupChange::Stop).await?;
    let output = output.of_change();
    match answers.schedule() {
        _ if output.is_json() => output.json(&json!({ "schedule": null })),
        Some(former) => output.text(&format!(
            "backups are stopped; those in {} stay until you delete them\n",
            former.policy.destination
        )),
        None => output.text(&schedule_text(None)),
    }
}

pub(super) async fn show(client: &Client, output: Output) -> Result<(), CommandError> {
    let answers = Answers::ask(client).await?;
    let state = ClusterView::ask_reachable(client).await.0.backups();
    let mut nodes: Vec<&BackupAnswer> = answers.answered.iter().collect();
    nodes.sort_by_key(|answer| answer.node);
    let pending =
        |it: &BackupAnswer| Vec::from_iter(it.progress.pending.iter().copied().map(name_of));
    if output.is_json() {
        let nodes = nodes.iter().map(|answer| {
            json!({
                "node": answer.node.to_string(),
                "pending": pending(answer),
                "uploaded_bytes": answer.progress.uploaded_bytes,
                "problem": answer.progress.problem,
            })
        });
        return output.json(&json!({
            "schedule": answers.schedule().map(schedule_json),
            "state": state.as_ref().map(BackupState::json),
            "nodes": nodes.collect::<Vec<_>>(),
            "silent": answers.silent.iter().map(NodeId::to_string).collect::<Vec<_>>(),
        }));
    }
    let mut text = schedule_text(answers.schedule());
    if let Some(state) = state {
        let newest = state.newest_complete.map(|time| name_of(BackupTime::of(time)));
        let late = if state.is_late { " (late)" } else { "" };
        text.push_str(&format!(
            "newest complete backup: {}{late}\n",
            newest.as_deref().unwrap_or("none")
        ));
        for answer in nodes {
            let (node, pending) = (answer.node, pending(answer));
            if !pending.is_empty() {
                text.push_str(&format!("{node} has to upload {}\n", pending.join(", ")));
            }
            text.extend(answer.progress.problem.iter().map(|why| format!("{node} fails: {why}\n")));
        }
        text.extend(answers.silent.iter().map(|node| format!("{node} does not answer\n")));
    }
    output.text(&text)
}

pub(super) async fn now(client: &Client, waits: bool, output: Output) -> Result<(), CommandError> {
    let (before, began) = (Answers::ask(client).await?, Instant::now());
    let stopped = || CommandError::NotDone("the backups were stopped meanwhile".to_owned());
    let time = before.change(client, BackupChange::Request).await?.ok_or_else(stopped)?.requested;
    let (name, output) = (name_of(time), output.of_change());
    if !waits {
        return match output.is_json() {
            true => output.json(&json!({ "name": name })),
            false => output.text(&format!("backup {name} begun\n")),
        };
    }
    let goes_on =
        |error: CommandError| error.advised("the nodes keep trying to upload their parts");
    let after = wait_for_parts(client, &before, time).await.map_err(goes_on)?;
    let mut failures = BTreeMap::<String, Vec<NodeId>>::new();
    for answer in &after.answered {
        if let Some(why) = &answer.progress.problem {
            failures.entry(why.clone()).or_default().push(answer.node);
        }
    }
    let listed = inspect_through_any(client, &after, &Inspection::ListFrom(time))
        .await
        .map_err(goes_on)?
        .backups;
    // A later backup has all writes from before this command too.
    let cluster_time = BackupTime(time.0 + began.elapsed().as_secs());
    let Some(backup) = latest::complete(listed.iter(), cluster_time).find(|it| it.time >= time)
    else {
        let own = listed.iter().find(|backup| backup.time == time);
        let shortage = own.and_then(|it| it.shortage.as_deref()).unwrap_or("no part has arrived");
        let text = format!("the backup {name} is not complete: {shortage}");
        return Err(match failures.is_empty() {
            true => CommandError::NotDone(text),
            false => goes_on(CommandError::NotDone(format!("{text}; {}", grouped_text(&failures)))),
        });
    };
    if !failures.is_empty() {
        note(&format!("warning: {}", grouped_text(&failures)));
    }
    let (uploaded, seconds) = (uploaded_bytes(&before, &after), began.elapsed().as_secs_f64());
    if output.is_json() {
        let mut document = show::backup_json(backup);
        (document["uploaded_bytes"], document["seconds"]) = (uploaded.into(), seconds.into());
        return output.json(&document);
    }
    output.text(&format!(
        "backup {} is complete, with {}: {}, {} uploaded, in {seconds:.1} s\n",
        name_of(backup.time),
        list_text(&backup.nodes),
        bytes_text(backup.bytes),
        bytes_text(uploaded)
    ))
}

/// Waits until each member that answers has uploaded its part, has failed, or has let the time pass.
async fn wait_for_parts(
    client: &Client,
    before: &Answers,
    time: BackupTime,
) -> Result<Answers, CommandError> {
    let (began, mut pauses) = (Instant::now(), PAUSES);
    let mut progress = Progress::new("upload", None);
    loop {
        tokio::time::sleep(pauses.pause()).await;
        let answers = before.ask_again(client).await?;
        // A node that has begun in time may need as long again to flush its memory.
        let may_begin = began.elapsed() <= Duration::from_secs(2 * LATE_SECONDS_MAX);
        let is_at_work = |BackupAnswer { progress, schedule, .. }: &BackupAnswer| {
            let has_begun = progress.requested >= Some(time) || schedule.is_none();
            let uploads = progress.pending.contains(&time) && progress.problem.is_none();
            uploads || (!has_begun && may_begin)
        };
        progress.set(uploaded_bytes(before, &answers), 0);
        if !answers.answered.iter().any(is_at_work) {
            progress.finish();
            return Ok(answers);
        }
    }
}

fn uploaded_bytes(before: &Answers, after: &Answers) -> u64 {
    let of = |answer: &BackupAnswer| {
        let earlier = before.answered.iter().find(|it| it.node == answer.node);
        answer
            .progress
            .uploaded_bytes
            .saturating_sub(earlier.map_or(0, |it| it.progress.uploaded_bytes))
    };
    after.answered.iter().map(of).sum()
}

/// Each reason once, after the nodes that have it.
fn grouped_text(reasons: &BTreeMap<String, Vec<NodeId>>) -> String {
    let texts = reasons.iter().map(|(why, nodes)| format!("{}: {why}", list_text(nodes)));
    texts.collect::<Vec<_>>().join("; ")
}

fn schedule_text(schedule: Option<&Schedule>) -> String {
    let Some(schedule) = schedule else { return "no backups are scheduled\n".to_owned() };
    let BackupPolicy { destination, interval_seconds, keep_seconds } = &schedule.policy;
    format!(
        "backups go to {destination} every {}, and are kept for {}; the next one is {}\n",
        period_text(*interval_seconds),
        period_text(*keep_seconds),
        next_name(schedule)
    )
}

fn schedule_json(schedule: &Schedule) -> Value {
    json!({
        "to": schedule.policy.destination.to_string(),
        "interval_seconds": schedule.policy.interval_seconds,
        "keep_seconds": schedule.policy.keep_seconds,
        "next": next_name(schedule),
    })
}

/// The name of the next scheduled backup, by this host's clock.
fn next_name(schedule: &Schedule) -> String {
    name_of(schedule.next_slot(latest::host_time()))
}
