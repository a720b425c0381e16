//! `/v1/tables/{table}/indexes`: lists, shows, creates and drops the indexes of a table. `query` reads one.

mod query;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Method, Request, StatusCode};
use quoit_admin::{WrittenIndex, index_json};
use quoit_client::index::IndexError;
use quoit_client::tracking::{IndexProjection, TrackingChange, TrackingError};
use quoit_client::{Client, ClusterRecord};
use quoit_gateway::{Need, Requester};
use serde::Deserialize;
use serde_json::{Value as Json, json};

use crate::problem::{Kind, Problem, WriteOutcome};
use crate::query::{Query, TIMEOUT};
use crate::response::{self, Response};
use crate::tables;

/// What follows `/v1/tables/{table}/indexes` in a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum IndexRoute {
    /// Nothing.
    All,
    /// `/{index}`
    One(String),
    /// `/{index}/keys/{key}/items`
    Items(String, Bytes),
}

/// The definition in a request body.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct DefinitionJson {
    partition: Option<Json>,
    sort: Option<Json>,
    #[serde(default)]
    local: bool,
    projection: Option<Json>,
}

/// Answers a request for the indexes of a table.
pub(crate) async fn serve(
    requester: &Requester,
    table: &str,
    route: IndexRoute,
    request: Request<Incoming>,
) -> Result<Response, Problem> {
    let name = match route {
        IndexRoute::Items(name, partition) => {
            return query::serve(requester, table, &name, partition, request).await;
        }
        IndexRoute::One(name) => Some(name),
        IndexRoute::All => None,
    };
    Query::parse(request.uri().query(), &[])?;
    match (name, request.method().clone()) {
        (Some(name), Method::PUT) => create(requester, table, &name, request).await,
        (Some(name), Method::DELETE) => drop_index(requester, table, name).await,
        (name, _) => show(requester, table, name.as_deref()).await,
    }
}

async fn show(requester: &Requester, table: &str, name: Option<&str>) -> Result<Response, Problem> {
    let client = requester.client(Need::Read(table), TIMEOUT).await?;
    let record = client.refresh_record().await?;
    let unknown =
        || Problem::new(Kind::UnknownTable, format!("the cluster has no table {table:?}"));
    let table = record.table(table).ok_or_else(unknown)?;
    let document = match name {
        Some(name) => index_json(table.index(name).ok_or_else(|| unknown_index(name))?),
        None => json!({ "indexes": table.indexes().iter().map(index_json).collect::<Vec<_>>() }),
    };
    Ok(response::json(StatusCode::OK, &document))
}

async fn create(
    requester: &Requester,
    table: &str,
    name: &str,
    request: Request<Incoming>,
) -> Result<Response, Problem> {
    let (client, held) = tables::receive_change(requester, table, request).await?;
    let written =
        written_index(&held.bytes).map_err(|reason| Problem::not_done(Kind::Invalid, reason))?;
    let record = client.refresh_record().await?;
    let known = tables::find_table(&record, table)?;
    let definition = written.definition(name, known)?;
    let existing = known.index(name);
    if existing.is_some_and(|index| index.definition != definition) {
        return Err(Problem::not_done(
            Kind::IndexDiffers,
            TrackingError::IndexExists(name.to_owned()).to_string(),
        ));
    }
    let changed = change(&client, table, TrackingChange::CreateIndex(definition)).await?;
    let Some(index) = changed.table(table).and_then(|table| table.index(name)) else {
        let detail = "the index was created, but another client has dropped it since";
        return Err(Problem::unknown(detail));
    };
    let status = if existing.is_some() { StatusCode::OK } else { StatusCode::CREATED };
    Ok(response::json(status, &index_json(index)))
}

async fn drop_index(requester: &Requester, table: &str, name: String) -> Result<Response, Problem> {
    let client = requester.client(Need::Change(table), TIMEOUT).await?;
    let record = client.refresh_record().await?;
    if tables::find_table(&record, table)?.index(&name).is_none() {
        return Err(unknown_index(&name).with_outcome(WriteOutcome::NotDone));
    }
    change(&client, table, TrackingChange::DropIndex(name)).await?;
    Ok(response::empty(StatusCode::NO_CONTENT))
}

async fn change(
    client: &Client,
    table: &str,
    change: TrackingChange,
) -> Result<std::sync::Arc<ClusterRecord>, Problem> {
    client.change_tracking(table, [change]).await.map_err(|error| tables::refusal(error, false))
}

/// Reads a definition. The error is the reason for the client.
pub(crate) fn written_index(bytes: &[u8]) -> Result<WrittenIndex, String> {
    let wrong =
        |error: serde_json::Error| format!("the body is no definition of an index: {error}");
    let object: serde_json::Map<String, Json> = serde_json::from_slice(bytes).map_err(wrong)?;
    let given: DefinitionJson = serde_json::from_value(object.into()).map_err(wrong)?;
    let projection = match given.projection {
        None => IndexProjection::All,
        Some(word) if word == "all" => IndexProjection::All,
        Some(word) if word == "keys" => IndexProjection::Keys,
        Some(fields) => IndexProjection::Fields(
            serde_json::from_value(fields)
                .map_err(|_| "projection must be \"all\", \"keys\" or a list of fields")?,
        ),
    };
    Ok(WrittenIndex {
        partition: fields(given.partition, "partition")?,
        sort: fields(given.sort, "sort")?,
        is_local: given.local,
        projection,
    })
}

/// The fields of a key, which is one text or a list of them.
fn fields(key: Option<Json>, member: &str) -> Result<Vec<String>, String> {
    match key {
        None => Ok(Vec::new()),
        Some(Json::String(field)) => Ok(vec![field]),
        Some(list) => serde_json::from_value(list)
            .map_err(|_| format!("{member} must be a field or a list of fields")),
    }
}

fn unknown_index(name: &str) -> Problem {
    Problem::new(
        Kind::UnknownIndex,
        TrackingError::UnknownIndex(name.chars().take(80).collect()).to_string(),
    )
}

impl From<IndexError> for Problem {
    fn from(error: IndexError) -> Self {
        match error {
            IndexError::Read(error) => error.into(),
            IndexError::Unknown { name, .. } => unknown_index(&name),
            IndexError::NotActive { .. } => Self::new(Kind::IndexNotActive, error.to_string()),
            _ => Self::new(Kind::Internal, error.to_string()),
        }
    }
}
