//! Creates the table of a benchmark, and waits until it can be used.

use std::time::{Duration, Instant};

use quoit_cli::{CommandError, note};
use serde_json::{Value, json};

use super::call::{Call, TABLE_EXISTS, UNKNOWN_TABLE};
use super::{ItemTable, parse};
use crate::workload::Workload;

/// How long a new table may take to become active.
const ACTIVE_TIMEOUT: Duration = Duration::from_secs(120);
/// Pause between two questions about its status.
const STATUS_INTERVAL: Duration = Duration::from_millis(200);

impl ItemTable {
    /// Creates the table if it does not exist, waits until it is active, and checks its keys.
    pub(crate) async fn prepare(&self, workload: Workload) -> Result<(), CommandError> {
        let keys = &[("pk", "HASH"), ("sk", "RANGE")][..1 + usize::from(workload.scans())];
        let schema: Vec<_> = keys
            .iter()
            .map(|(name, role)| json!({"AttributeName": name, "KeyType": role}))
            .collect();
        let types: Vec<_> = keys
            .iter()
            .map(|(name, _)| json!({"AttributeName": name, "AttributeType": "S"}))
            .collect();
        let (name, schema) = (&self.name, Value::from(schema));
        let mut table = self.describe().await?;
        if table.is_null() {
            note(&format!("making the table {name}"));
            let text = format!(
                r#"{{"TableName":{name},"KeySchema":{schema},"AttributeDefinitions":{},"BillingMode":"PAY_PER_REQUEST"}}"#,
                json!(types)
            );
            match self.endpoints.call(Call::CreateTable, text).await {
                // If another benchmark has just created the table, the next question finds it.
                Err(error) if error.reason != TABLE_EXISTS || self.describe().await?.is_null() => {
                    return Err(error.into());
                }
                _ => table = self.describe().await?,
            }
        }
        let began = Instant::now();
        while table["TableStatus"] != "ACTIVE" {
            if began.elapsed() > ACTIVE_TIMEOUT {
                return Err(CommandError::NotDone(format!(
                    "the table {name} is not ACTIVE after {} s: try again later",
                    ACTIVE_TIMEOUT.as_secs()
                )));
            }
            tokio::time::sleep(STATUS_INTERVAL).await;
            table = self.describe().await?;
        }
        let defined = table["AttributeDefinitions"].as_array();
        if table["KeySchema"] != schema
            || !defined.is_some_and(|all| types.iter().all(|one| all.contains(one)))
        {
            return Err(CommandError::BadInput(format!(
                "workload {} needs a table whose keys are the strings {}, and {name} has other keys: name another table \
                 with --table, or leave --table out",
                workload.name(),
                if workload.scans() { "pk and sk" } else { "pk alone" },
            )));
        }
        Ok(())
    }

    /// The description of the table; null if there is no such table.
    async fn describe(&self) -> Result<Value, CommandError> {
        match self
            .endpoints
            .call(Call::DescribeTable, format!(r#"{{"TableName":{}}}"#, self.name))
            .await
        {
            Ok(answer) => {
                Ok(parse::<Value>(&answer)?.get_mut("Table").map(Value::take).unwrap_or_default())
            }
            Err(error) if error.reason == UNKNOWN_TABLE => Ok(Value::Null),
            Err(error) => Err(error.into()),
        }
    }
}
