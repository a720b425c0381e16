//! Checks that a mirror may begin or continue, and makes both tables ready. Every refusal comes before the first change.

use serde_json::{Value, json};

use crate::definition::Definition;
use crate::error::MirrorError;
use crate::marking;
use crate::mirror::{Context, wall_time};
use crate::service::Retries;
use crate::shards::Shards;
use crate::state::{Binding, Counts, State};
use crate::stream::Stream;
use crate::table::{Cursor, Segment, Table};

/// Returns the definition of the source, and the state from which the work goes on.
pub(crate) async fn prepare(
    context: &Context<'_>,
    stored: Option<State>,
) -> Result<(Definition, State), MirrorError> {
    let source = context.source.definition().await?;
    let target = context.target.describe().await?;
    let Some(state) = stored else { return begin(context, source, target).await };
    let path = context.arguments.state_path();
    let target = target.map(|target| target.identity());
    if state.source.identity != source.identity() || Some(&state.target.identity) != target.as_ref()
    {
        let State { source, target, .. } = state;
        return Err(MirrorError::Refused(format!(
            "{} belongs to a mirror from {} at {} to {} at {}, and these are other tables, or one was deleted; to begin a \
             new mirror, remove the file or name another one with --state, and add --overwrite if the target has items",
            path.display(),
            source.table,
            source.url,
            target.table,
            target.url,
        )));
    }
    if source.stream() != Some(state.stream.as_str()) {
        return Err(MirrorError::Gap("the source's stream was turned off".to_owned()));
    }
    context.observer.note(&format!("continuing from {}", path.display()));
    if context.arguments.overwrite && !context.arguments.until_caught_up {
        context.observer.note("--overwrite begins no new copy while this file exists");
    }
    Ok((source, state))
}

/// Refuses two tables whose items cannot be compared, and one table under two URLs.
pub(crate) fn check_pair(source: &Definition, target: &Definition) -> Result<(), MirrorError> {
    if source.identity() == target.identity() {
        return Err(MirrorError::Refused("--from and --to lead to the same table".to_owned()));
    }
    if source.key_texts() != target.key_texts() {
        return Err(MirrorError::Refused(format!(
            "the source has the key {}, but the target has {}",
            source.key_texts().join(", "),
            target.key_texts().join(", ")
        )));
    }
    Ok(())
}

/// Refuses a target that deletes items by an attribute by which the source does not.
pub(crate) fn check_expiry(source: Option<&str>, target: Option<&str>) -> Result<(), MirrorError> {
    match target.filter(|_| target != source) {
        Some(attribute) => Err(MirrorError::Refused(format!(
            "the target's items expire by the attribute {attribute}, but the source's do not: turn the target's time to live off"
        ))),
        None => Ok(()),
    }
}

/// Each step may have been done by an earlier run, which was killed before it wrote a state file.
async fn begin(
    context: &Context<'_>,
    source: Definition,
    target: Option<Definition>,
) -> Result<(Definition, State), MirrorError> {
    let arguments = context.arguments;
    let expiry = context.source.expiry_attribute().await?;
    if target.is_some() {
        check_target(context, &source, expiry.as_deref()).await?;
    }
    let source = with_stream(context, source).await?;
    let arn = source.stream().expect("the source has a stream now").to_owned();
    // This call shows a wrong --from-streams before the target is created.
    let stream = Stream { service: &context.source.service, arn };
    let open_shards = Shards::before_copy(&stream.shards().await?).unfinished().count();
    if target.is_none() {
        let mut creation = source.creation(context.target.name, open_shards);
        // AWS chooses the number of shards by itself, and charges for warm throughput.
        if let Some(members) = creation.as_object_mut().filter(|_| arguments.is_target_in_aws()) {
            members.remove("WarmThroughput");
        }
        create_target(context, &creation).await?;
    }
    // Another program may have created the table in the meantime.
    let target = check_target(context, &source, expiry.as_deref()).await?;
    if let Some(attribute) = expiry.as_deref().filter(|_| !target.has_expiry) {
        context.target.set_expiry(attribute, true).await?;
    }
    for name in source.index_names() {
        if !target.definition.index_names().any(|present| present == name) {
            context
                .observer
                .note(&format!("the target lacks the index {name}: add it with UpdateTable"));
        }
    }
    let binding = |url: &str, table: &Table<'_>, definition: &Definition| Binding {
        url: url.to_owned(),
        table: table.name.to_owned(),
        identity: definition.identity(),
    };
    let began_s = wall_time().as_secs();
    let shards = marking::mark(&stream).await?;
    let segments = vec![Cursor::Start; arguments.segments.into()];
    let state = State {
        source: binding(&arguments.from, &context.source, &source),
        target: binding(&arguments.to, &context.target, &target.definition),
        stream: stream.arn,
        began_s,
        overwrites: target.has_items,
        sweep: if target.has_items { segments.clone() } else { Vec::new() },
        copy: segments,
        shards,
        counts: Counts::default(),
        settings: Some(source.settings()),
        expiry,
        must_copy_again: false,
    };
    context.observer.note(&format!("the progress is kept in {}", arguments.state_path().display()));
    Ok((source, state))
}

/// A target that may be used.
struct Target {
    definition: Definition,
    has_items: bool,
    has_expiry: bool,
}

async fn check_target(
    context: &Context<'_>,
    source: &Definition,
    source_expiry: Option<&str>,
) -> Result<Target, MirrorError> {
    let table = &context.target;
    let is_ready = |it: &Definition| ["ACTIVE", "UPDATING"].contains(&it.table_status.as_str());
    let definition = wait_until(table, "its table is not active", is_ready).await?;
    check_pair(source, &definition)?;
    let expiry = table.expiry_attribute().await?;
    check_expiry(source_expiry, expiry.as_deref())?;
    let mut cursor = Cursor::Start;
    let mut has_items = false;
    while cursor != Cursor::End && !has_items {
        has_items = !table.scan(Segment { index: 0, count: 1 }, &mut cursor, 1).await?.is_empty();
    }
    if has_items && !context.arguments.overwrite {
        return Err(MirrorError::Refused(format!(
            "the target's table {} has items; to continue a mirror, name its file with --state; to replace the items, and \
             to delete those that the source lacks, add --overwrite",
            table.name
        )));
    }
    Ok(Target { definition, has_items, has_expiry: expiry.is_some() })
}

/// Returns the definition of the source once it has a stream.
async fn with_stream(context: &Context<'_>, source: Definition) -> Result<Definition, MirrorError> {
    let table = &context.source;
    if source.stream().is_some() {
        return Ok(source);
    }
    if !context.arguments.enable_stream {
        return Err(MirrorError::Refused(format!(
            "the source's table {} has no stream: to turn it on, add --enable-stream",
            table.name
        )));
    }
    let stream = json!({ "StreamEnabled": true, "StreamViewType": "NEW_IMAGE" });
    let input = json!({ "TableName": table.name, "StreamSpecification": stream });
    let changed = table.change("DynamoDB_20120810.UpdateTable", &input).await;
    // An attempt is refused if an earlier one has taken effect.
    if changed.is_err() && table.definition().await?.stream().is_none() {
        changed?;
    }
    context.observer.note("turned the source's stream on");
    wait_until(table, "its table has no stream yet", |it| it.stream().is_some()).await
}

async fn create_target(context: &Context<'_>, input: &Value) -> Result<(), MirrorError> {
    let table = &context.target;
    match table.change("DynamoDB_20120810.CreateTable", input).await {
        Ok(()) => context.observer.note(&format!("created the table {} at the target", table.name)),
        Err(error) if error.is("ResourceInUse") => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

/// DescribeTable is eventually consistent, so it may miss a new table at first.
async fn wait_until(
    table: &Table<'_>,
    reason: &str,
    is_ready: impl Fn(&Definition) -> bool,
) -> Result<Definition, MirrorError> {
    let mut retries = Retries::new();
    loop {
        if let Some(definition) = table.describe().await?.filter(&is_ready) {
            return Ok(definition);
        }
        table.service.pause(&mut retries, reason).await?;
    }
}
