//! `/v1/tables/{table}/rename` and `/v1/tables/{table}/truncate`.

use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use quoit_admin::stored_name;
use quoit_client::{Client, Renaming};
use quoit_gateway::{Need, Requester, TableDefinition};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{changed, document, find_table, invalid, receive_change, refusal};
use crate::body;
use crate::problem::{Kind, Problem};
use crate::query::Query;
use crate::response::{self, Response};

/// The body of a renaming.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RenamingJson {
    to: String,
    #[serde(default)]
    replace: bool,
}

/// The body of a truncation.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct TruncationJson {}

pub(crate) async fn rename(
    requester: &Requester,
    name: &str,
    request: Request<Incoming>,
) -> Result<Response, Problem> {
    let (client, table, RenamingJson { to, replace }) = receive(requester, name, request).await?;
    let (record, stored) = (client.record(), stored_name(&to));
    requester.check_action(Need::Change(&stored), "rename_table")?;
    let mut renaming = Renaming::new(&table, to);
    if let Some(holder) = record.table(&stored).filter(|_| replace) {
        renaming = renaming.replacing(holder);
    }
    let record = client.rename_tables([renaming]).await.map_err(|error| refusal(error, false))?;
    Ok(response::json(StatusCode::OK, &changed(requester, &record, &stored)?))
}

pub(crate) async fn truncate(
    requester: &Requester,
    name: &str,
    request: Request<Incoming>,
) -> Result<Response, Problem> {
    let (client, table, TruncationJson {}) = receive(requester, name, request).await?;
    if table.outlasts_drop() {
        requester.check_room_for_table(&client).await?;
    }
    let record = client.truncate_table(name).await.map_err(|error| refusal(error, false))?;
    Ok(response::json(StatusCode::OK, &changed(requester, &record, name)?))
}

/// Checks a request, and returns its table and its body.
async fn receive<T: DeserializeOwned>(
    requester: &Requester,
    name: &str,
    request: Request<Incoming>,
) -> Result<(Client, TableDefinition, T), Problem> {
    Query::parse(request.uri().query(), &[])?;
    // A web page of another site can send a POST without a type, but none with this one.
    if body::media_type(request.headers()).is_none() {
        let detail = "the body must be JSON: send Content-Type: application/json";
        return Err(Problem::new(Kind::UnsupportedMediaType, detail));
    }
    let (client, held) = receive_change(requester, name, request).await?;
    let document = Some(document(&held.bytes)?).filter(serde_json::Value::is_object);
    let document = document.ok_or_else(|| invalid("the body must be a JSON object".to_owned()))?;
    let body =
        T::deserialize(document).map_err(|it| invalid(format!("the body is wrong: {it}")))?;
    let record = client.refresh_record().await?;
    let table = find_table(&record, name)?.clone();
    Ok((client, table, body))
}
