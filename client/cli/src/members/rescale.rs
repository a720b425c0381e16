//! Changes of a table's N: `quoit tables alter --n` stages one, and `quoit plan` and `quoit apply` treat it as a plan of its own.

use std::time::Instant;

use quoit_admin::{
    Assumptions, Changes, ClusterView, Durability, KnownChanges, ReplicaChange, ReplicaPlan,
    stored_name,
};
use quoit_client::{Client, TableSizes};
use quoit_protocol::members::MembersChange;
use quoit_ring::layout::{Change, Rejected, apply};
use quoit_ring::{ClusterRecord, Epoch, Replicas};
use serde_json::json;

use super::answers::Present;
use super::apply::{
    POLL_INTERVAL, STALLED_AFTER, changes_from, check_name, note_started, plan_waits, problem_lines,
};
use crate::command;
use crate::failure::CommandError;
use crate::output::{Output, note};
use crate::progress::Lines;
use crate::tables::find;

/// Stages other numbers of replicas for a table, and shows all changes of N that are staged then.
pub(crate) async fn stage(
    client: &Client,
    name: &str,
    replicas: Replicas,
    output: Output,
) -> Result<(), CommandError> {
    let table = find(client, name).await?.definition().id;
    let present = Present::ask(client).await?;
    let mut record = present.record.clone();
    // A script may ask again for what the table has, or is to get.
    if apply(&record, &Change::StageReplicas(table, replicas.clone())) != Err(Rejected::NothingToDo)
    {
        let answer = present.change(client, MembersChange::StageReplicas(table, replicas)).await?;
        record = answer.record.unwrap_or(record);
    }
    if output.is_json() {
        return output.json(&Changes::of(&record).json());
    }
    let changes = ReplicaChange::all_of(&record);
    changes.iter().for_each(|change| note(&change.text()));
    let is_staged = record.layout.iter().flat_map(|it| &it.rescalings).any(|it| it.table == table);
    if let Some(table) = record.table(&stored_name(name)).filter(|_| !is_staged) {
        note(&format!("the table {name} keeps N={}", table.replicas_text()));
    }
    Ok(())
}

/// `quoit plan`.
pub(super) async fn show(
    client: &Client,
    plan: &ReplicaPlan,
    output: Output,
) -> Result<(), CommandError> {
    let (view, _) = ClusterView::ask_reachable(client).await;
    let sizes = TableSizes::of(&view.record, &view.answers);
    let risks =
        plan.risk_changes(&Durability::ask(client, &view, Assumptions::default()).await, &sizes);
    if output.is_json() {
        let mut json = plan.json(&sizes);
        json["durability"] = risks.json();
        return output.json(&json);
    }
    let next =
        format!("To start this plan: {} apply {}", quoit_admin::command::client(), plan.name);
    output.text(&format!("{}\n{}{}{next}\n", plan.title(), plan.summary(&sizes), risks.render()))
}

/// `quoit apply`, with the plan's name if the operator has given one.
pub(super) async fn start(
    client: &Client,
    (present, plan): (&Present, &ReplicaPlan),
    (wanted, waits): (Option<&str>, bool),
    output: Output,
) -> Result<(), CommandError> {
    check_name(&plan.name, wanted)?;
    let answer = present.change(client, MembersChange::Rescale(plan.staged.clone())).await?;
    if waits {
        wait(client, answer.record.map_or(present.record.epoch, |record| record.epoch)).await?;
        check_replicas(&Present::ask(client).await?.record, plan)?;
    }
    if output.is_json() {
        return output
            .json(&json!({ "plan": plan.name, "moves": plan.moves(), "finished": waits }));
    }
    note_started(&plan.title(), waits);
    Ok(())
}

/// Waits until no change of N runs in a version from `epoch` on, and shows their progress.
pub(super) async fn wait(client: &Client, epoch: Epoch) -> Result<(), CommandError> {
    let (mut lines, mut known) = (Lines::new(), KnownChanges::default());
    let (mut last, mut changed_at) = (String::new(), Instant::now());
    loop {
        let changes = changes_from(client, epoch).await?;
        let running = changes.replica_changes().iter().filter(|it| it.is_applied());
        let mut text = running.map(ReplicaChange::text).collect::<Vec<_>>().join("\n");
        if text.is_empty() {
            return Ok(());
        }
        if text != last {
            (last, changed_at) = (text.clone(), Instant::now());
        }
        if changed_at.elapsed() >= STALLED_AFTER {
            text += &problem_lines(&plan_waits(client, &mut known).await);
        }
        lines.set(&text);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Checks that the tables have their new numbers: a change also ends if somebody cancels it, or drops the table.
fn check_replicas(record: &ClusterRecord, plan: &ReplicaPlan) -> Result<(), CommandError> {
    let has = |id| record.table_by_id(id).map(Replicas::of);
    if plan.staged.iter().all(|(table, to)| has(*table).as_ref() == Some(to)) {
        return Ok(());
    }
    Err(CommandError::NotDone(format!(
        "the plan was cancelled, or a table was dropped, before N had changed; see `{} tables`",
        command::client()
    )))
}
