//! `DELETE .../keys/{key}/items`: deletes all items of a partition key.

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use quoit_gateway::Requester;
use serde_json::json;

use crate::keys;
use crate::problem::{Problem, WriteOutcome};
use crate::query::{Query, TIMEOUT_MAX, with_levels};
use crate::response::{self, Response};
use crate::tag::Preconditions;

/// Answers with the number of deleted items.
pub(crate) async fn delete(
    requester: &Requester,
    table: &str,
    partition: Bytes,
    request: Request<Incoming>,
) -> Result<Response, Problem> {
    let query = Query::parse(request.uri().query(), &["level", "r", "w", "timeout"])?;
    let (read, write, timeout) = (query.level("r")?, query.level("w")?, query.timeout()?);
    let preconditions = Preconditions::of_headers(request.headers())?;
    let target = requester.writable_table(table, timeout).await?;
    let partition = keys::notation(&target).stored_partition(partition)?;
    target.check_key_length(partition.len())?;
    preconditions.check_untagged_write()?;
    let table = with_levels(target.table.with_timeout(timeout), read, write);
    let partly = |problem: Problem| problem.with_outcome(WriteOutcome::Unknown);
    match tokio::time::timeout(TIMEOUT_MAX, table.delete_partition(partition)).await {
        Ok(Ok(deleted)) => Ok(response::json(StatusCode::OK, &json!({ "deleted": deleted }))),
        Ok(Err(failure)) if failure.deleted == 0 => Err(failure.error.into()),
        Ok(Err(failure)) => Err(partly(failure.error.into())),
        Err(_) => {
            let detail = "not all items were deleted in time: send the request again to continue";
            Err(Problem::unknown(detail))
        }
    }
}
