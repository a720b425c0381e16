//! Sets a lifecycle rule for a prefix, removes it, and then writes objects with this prefix. These must stay.

use quoit_client::objects::{Bucket, Put};
use quoit_client::rules::LIFECYCLE_SETTING;
use quoit_client::{NewKind, NewTable, TableOptions};

use super::{LOGS, Outcome, Program};

pub(super) fn table(options: TableOptions) -> NewTable {
    NewTable::new(LOGS, NewKind::Bucket { grace_ms: 20_000, code: None }, options)
}

pub(super) async fn run(program: &Program) -> Outcome {
    let bucket = Bucket::try_from(program.table.clone())?;
    let put = async |key: &str| bucket.put(key, &b"line"[..], Put::default()).await.is_ok();
    let set_rule = async |prefix: Option<&str>| {
        bucket.configure(LIFECYCLE_SETTING, prefix.map(str::to_owned)).await
    };
    let mut kept = Vec::new();
    while program.goes_on(2_000).await {
        let key = format!("{}/", program.link.now_us());
        put(&key).await;
        // A rule whose outcome is unknown may come into force at any time.
        let is_set = set_rule(Some(&key)).await.is_ok();
        // Usually long enough for the job to begin.
        program.link.pause_us(1_500_000 + program.link.below(1_500_000)).await;
        if set_rule(None).await.is_ok() && is_set && put(&key).await {
            kept.push(key);
        }
    }
    program.after_faults().await?;
    for key in &kept {
        let object = program.insist(async || Ok(bucket.head(key).await?)).await?;
        program.expect(
            |it| &mut it.rules,
            object.is_some(),
            format!("{key} was written after its rule had ended, and is gone"),
        );
    }
    program.insist(async || Ok(set_rule(Some("")).await?)).await?;
    for key in &kept {
        let is_gone = program
            .insist(async || bucket.head(key).await?.map_or(Ok(()), |_| Err("it stays".into())))
            .await;
        program.expect(
            |it| &mut it.jobs,
            is_gone.is_ok(),
            format!("a rule does not delete {key}: {is_gone:?}"),
        );
    }
    Ok(())
}
