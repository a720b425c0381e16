//! `/v1/tables` and `/v1/tables/{table}`: lists, shows, creates and alters tables.

mod feeds;
pub(crate) mod names;
mod schemas;

use std::collections::BTreeMap;

use hyper::body::Incoming;
use hyper::{Method, Request, StatusCode};
use quoit_admin::fields::whole_number;
use quoit_admin::{
    create_table, datacenters_json, feed_json, index_json, quota_json, recovery_json, restore_json,
    schema_json, set_expiry_attribute, size_json, stored_name,
};
use quoit_client::TableKind;
use quoit_client::runtime::{Runtime, Tokio};
use quoit_client::tracking::TrackingChange;
use quoit_client::{
    Client, ClusterRecord, ConflictPolicy, DefaultTtl, Level, TableAlteration, TableChangeError,
    TableOptions,
};
use quoit_client::{NewKind, NewTable};
use quoit_gateway::{Need, Requester, TableDefinition, WholeBody};
use serde::{Deserialize, Serialize};
use serde_json::value::to_raw_value;
use serde_json::{Value as Json, json};

use self::schemas::{ExpiryAlteration, SchemaOptions, impossible};
use crate::body;
use crate::problem::{Kind, Problem};
use crate::query::{Query, TIMEOUT};
use crate::response::{self, Response};

/// Greatest time to live of a table's values: a hundred years, in milliseconds. The OpenAPI document has the same
/// limit.
const TTL_MS_MAX: u64 = 3_153_600_000_000;
/// Default for the number of replicas (N). Smaller clusters have one replica for each member.
const REPLICATION: usize = 3;

/// A consistency level in JSON.
#[derive(Debug, Deserialize)]
#[serde(
    untagged,
    expecting = "r and w must each be a number of replicas or a level such as \"quorum\""
)]
enum LevelJson {
    Count(u8),
    Name(String),
}

/// The options of a table that cannot be altered.
const FIXED_OPTIONS: [&str; 3] = ["policy", "sloppy", "ordered"];
/// Why an alteration cannot change N.
const N_NEEDS_PLAN: &str = "another N moves data, so an operator must plan it: run `quoit tables alter TABLE --n N`, \
    `quoit plan` and `quoit apply`";

/// The options in a request body. An option that is left out gets its default when a table is created, and stays as
/// it is when a table is altered.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with the options of a table")]
struct OptionsJson {
    n: Option<u8>,
    r: Option<LevelJson>,
    w: Option<LevelJson>,
    policy: Option<String>,
    ttl_ms: Option<u64>,
    #[serde(default)]
    sloppy: bool,
    #[serde(default)]
    ordered: bool,
}

/// A table in an answer.
#[derive(Debug, Serialize)]
struct TableJson<'a> {
    name: &'a str,
    id: u32,
    n: u8,
    r: String,
    w: String,
    policy: String,
    ttl_ms: Option<u64>,
    sloppy: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    ordered: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    bucket: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    volumes: bool,
    /// The number of replicas in each datacenter. Absent unless datacenters count separately.
    #[serde(skip_serializing_if = "Option::is_none")]
    datacenters: Option<Json>,
    /// Absent unless the values are items with key attributes.
    #[serde(skip_serializing_if = "Option::is_none")]
    schema: Option<Json>,
    /// Absent unless the table has a feed.
    #[serde(skip_serializing_if = "Option::is_none")]
    feed: Option<Json>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    indexes: Vec<Json>,
    /// Absent unless point-in-time recovery is on.
    #[serde(skip_serializing_if = "Option::is_none")]
    recovery: Option<Json>,
    /// Absent unless the table comes from a restore to a point in time.
    #[serde(skip_serializing_if = "Option::is_none")]
    restore: Option<Json>,
    /// Absent unless the table has a limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    quota: Option<Json>,
    /// The members that have not confirmed a change of the time to live.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unconfirmed: Vec<String>,
    /// Absent unless the request asks for it, and the client may read the table.
    #[serde(flatten)]
    size: Option<serde_json::Map<String, Json>>,
}

impl<'a> TableJson<'a> {
    fn of(requester: &Requester, table: &'a TableDefinition) -> Self {
        let TableOptions { read_level, write_level, policy, ttl_ms, sloppy, .. } = table.options;
        Self {
            name: &table.name,
            id: table.id.0,
            n: table.replicas_max(),
            r: read_level.to_string(),
            w: write_level.to_string(),
            policy: policy.to_string(),
            ttl_ms,
            sloppy,
            ordered: table.facts().has_directory,
            bucket: table.kind() == TableKind::Bucket,
            volumes: table.kind() == TableKind::Volumes,
            datacenters: datacenters_json(table),
            schema: schema_json(table),
            feed: feed_json(table),
            indexes: table.indexes().iter().map(index_json).collect(),
            recovery: recovery_json(table, Tokio::start().wall()),
            restore: restore_json(&requester.censor(table)),
            quota: quota_json(table),
            unconfirmed: Vec::new(),
            size: None,
        }
    }
}

/// A table as `GET /v1/tables` lists it, without its size.
pub(crate) fn definition_json(requester: &Requester, table: &TableDefinition) -> Json {
    json!(TableJson::of(requester, table))
}

/// Answers `GET /v1/tables` with the tables in which the client has a role, from the newest cluster record.
pub(crate) async fn list(
    requester: &Requester,
    request: Request<Incoming>,
) -> Result<Response, Problem> {
    let with_size = Query::parse(request.uri().query(), &["size"])?.wants_size()?;
    let client = requester.client(Need::Connect, TIMEOUT).await?;
    let record = client.refresh_record().await?;
    let seen = record.tables.iter().filter(|table| requester.sees_table(&table.name));
    let seen: Vec<TableDefinition> = seen.cloned().collect();
    let tables = shown(requester, &client, &seen, with_size).await;
    Ok(response::json(StatusCode::OK, &json!({ "tables": tables })))
}

/// Answers a request for one table: shows, creates or alters it.
pub(crate) async fn serve(
    requester: &Requester,
    full_name: &str,
    request: Request<Incoming>,
) -> Result<Response, Problem> {
    let is_change = matches!(*request.method(), Method::PUT | Method::PATCH);
    let query = Query::parse(request.uri().query(), if is_change { &[] } else { &["size"] })?;
    let name = &stored_name(full_name);
    match *request.method() {
        Method::PUT => create(requester, full_name, request).await,
        Method::PATCH => alter(requester, name, request).await,
        _ => show(requester, name, query.wants_size()?).await,
    }
}

async fn show(requester: &Requester, name: &str, with_size: bool) -> Result<Response, Problem> {
    let client = requester.client(Need::Read(name), TIMEOUT).await?;
    // Another client may have altered the table since this node's client asked for the record.
    client.refresh_record().await?;
    let target = requester.readable_table(name, TIMEOUT).await?;
    let table = std::slice::from_ref(target.table.definition());
    Ok(response::json(StatusCode::OK, &shown(requester, &client, table, with_size).await[0]))
}

/// Tables as the answer to a `GET` has them.
async fn shown<'a>(
    requester: &Requester,
    client: &Client,
    tables: &'a [TableDefinition],
    with_size: bool,
) -> Vec<TableJson<'a>> {
    let mut shown: Vec<_> = tables.iter().map(|table| TableJson::of(requester, table)).collect();
    if with_size {
        for (table, size) in shown.iter_mut().zip(requester.table_sizes(client, tables).await) {
            table.size = size.map(size_json);
        }
    }
    shown
}

async fn create(
    requester: &Requester,
    full_name: &str,
    request: Request<Incoming>,
) -> Result<Response, Problem> {
    let name = &stored_name(full_name);
    let (client, held) = receive_change(requester, name, request).await?;
    let known = client.refresh_record().await?;
    let table = new_table(&held.bytes, full_name, &known)?;
    let NewTable { kind, options, datacenters, tracking, .. } = &table;
    // Only a table with a schema may have a longer name.
    options
        .check(
            if matches!(kind, NewKind::Items { .. }) { name } else { full_name },
            known.members.len(),
        )
        .map_err(TableChangeError::Options)?;
    let existed = known.table(name).is_some();
    let is_plain =
        options.policy != ConflictPolicy::Register && datacenters.is_empty() && tracking.is_empty();
    let differs = existed || is_plain;
    let record = create_table(&client, table).await.map_err(|error| refusal(error, differs))?;
    let status = if existed { StatusCode::OK } else { StatusCode::CREATED };
    Ok(response::json(status, &changed(requester, &record, name)?))
}

async fn alter(
    requester: &Requester,
    name: &str,
    request: Request<Incoming>,
) -> Result<Response, Problem> {
    let (client, held) = receive_change(requester, name, request).await?;
    let mut document = document(&held.bytes)?;
    let expiry = ExpiryAlteration::of(&mut document)?;
    let feed = feeds::take(&mut document)?;
    let alteration = alteration(document)?;
    let known = client.refresh_record().await?;
    let table = find_table(&known, name)?;
    let altered = table.altered(alteration.apply(&table.options));
    altered.check(known.members.len()).map_err(TableChangeError::Options)?;
    if expiry.is_some() && (table.schema.is_none() || alteration != TableAlteration::default()) {
        return Err(impossible(
            "ttl_attribute needs a table with a schema, and no other change in the same request",
        ));
    }
    if feed.is_some() && (expiry.is_some() || alteration != TableAlteration::default()) {
        return Err(impossible("change the feed with a request of its own"));
    }
    let mut unconfirmed = Vec::new();
    let record = match expiry {
        // A background job corrects the expiry of the existing items.
        Some(expiry) => set_expiry_attribute(&client, name, expiry.attribute.as_deref()).await,
        None if feed.is_some() => client.change_tracking(name, feed).await,
        None => client.alter_table_and_confirm(name, alteration).await.map(|(record, nodes)| {
            unconfirmed.extend(nodes.iter().map(ToString::to_string));
            record
        }),
    };
    let record = record.map_err(|error| refusal(error, false))?;
    Ok(response::json(
        StatusCode::OK,
        &TableJson { unconfirmed, ..changed(requester, &record, name)? },
    ))
}

/// The problem of a change that a node has refused. Usually a table with this name has other options (`differs`).
/// Otherwise no `register` table can have these options, or a node is too old for such tables.
pub(crate) fn refusal(error: TableChangeError, differs: bool) -> Problem {
    let differs = differs || error == TableChangeError::Exists;
    let mut problem = Problem::from(error);
    if problem.kind == Kind::TableDiffers && !differs {
        problem.kind = Kind::CannotBeHad;
    }
    problem
}

/// The answer to a change that has been made: the table, as the new cluster record has it.
fn changed<'a>(
    requester: &Requester,
    record: &'a ClusterRecord,
    name: &str,
) -> Result<TableJson<'a>, Problem> {
    let Some(table) = record.table(name) else {
        let detail = "the change was made, but another client has dropped the table since";
        return Err(Problem::unknown(detail));
    };
    Ok(TableJson::of(requester, table))
}

/// Checks the head of a request that changes a table or its indexes, and reads the body.
pub(crate) async fn receive_change(
    requester: &Requester,
    name: &str,
    request: Request<Incoming>,
) -> Result<(Client, WholeBody), Problem> {
    let headers = request.headers();
    body::check_headers(headers)?;
    // Accepting only JSON also keeps out web pages of other sites, which cannot send this type: see `access`.
    if body::media_type(headers).is_some_and(|it| !it.eq_ignore_ascii_case("application/json")) {
        let detail = "the options must be JSON: send Content-Type: application/json";
        return Err(Problem::new(Kind::UnsupportedMediaType, detail));
    }
    let client = requester.client(Need::Change(name), TIMEOUT).await?;
    let held = requester.read(request.into_body(), body::JSON_BYTES_MAX).await?;
    Ok((client, held))
}

pub(crate) fn find_table<'a>(
    record: &'a ClusterRecord,
    name: &str,
) -> Result<&'a TableDefinition, TableChangeError> {
    record.table(name).ok_or_else(|| TableChangeError::UnknownTable { table: name.to_owned() })
}

/// The problem of options that are not valid. The table has not been changed.
fn invalid(message: String) -> Problem {
    Problem::not_done(Kind::Invalid, message)
}

/// Reads the options of a new table. An empty body means the defaults.
fn new_table(bytes: &[u8], full_name: &str, record: &ClusterRecord) -> Result<NewTable, Problem> {
    let mut document = if bytes.is_empty() { json!({}) } else { document(bytes)? };
    let replicas = take_replicas(&mut document)?;
    let schema = SchemaOptions::take(&mut document)?;
    let feed = feeds::take(&mut document)?.filter(|it| *it != TrackingChange::DisableFeed);
    let given = options_of(document)?;
    let policy = match given.policy {
        None if schema.has_key() || given.ordered => ConflictPolicy::Register,
        None => ConflictPolicy::Latest,
        Some(word) => word.parse().map_err(|error| invalid(format!("policy: {error}")))?,
    };
    if given.ordered && (policy != ConflictPolicy::Register || schema.has_key()) {
        return Err(impossible("only a register table without a schema can be ordered"));
    }
    let usual = u8::try_from(record.members.len().clamp(1, REPLICATION)).expect("at most three");
    let options = TableOptions {
        replication: given.n.unwrap_or(usual),
        read_level: level(given.r, "r")?.unwrap_or(Level::Quorum),
        write_level: level(given.w, "w")?.unwrap_or(Level::Quorum),
        policy,
        ttl_ms: given.ttl_ms,
        sloppy: given.sloppy,
    };
    let kind = match schema.schema(full_name, &options)? {
        Some(schema) => NewKind::Items { schema, replication: given.n },
        None if given.ordered => NewKind::Ordered,
        None => NewKind::Plain,
    };
    Ok(NewTable::new(full_name, kind, options)
        .growing(given.n.is_none())
        .in_datacenters(Vec::from_iter(replicas))
        .tracked(feed))
}

/// Removes `n` from the options if it is an object, which has a number of replicas for each datacenter. Otherwise the
/// result is empty.
fn take_replicas(options: &mut Json) -> Result<BTreeMap<String, u8>, Problem> {
    if !options.get("n").is_some_and(Json::is_object) {
        return Ok(BTreeMap::new());
    }
    let mut numbers = take_option(options, "n").unwrap_or_default();
    normalize_numbers(&mut numbers);
    let wrong = "n is wrong: write a number, or one from 1 to 127 for each datacenter, such as {\"dc1\": 3, \"dc2\": 2}";
    let numbers = serde_json::from_value::<BTreeMap<String, u8>>(numbers).unwrap_or_default();
    if numbers.is_empty() {
        return Err(invalid(wrong.to_owned()));
    }
    if !numbers.values().all(|number| (1..=127).contains(number)) {
        return Err(impossible(wrong));
    }
    Ok(numbers)
}

/// Reads the changes of an existing table. `"ttl_ms": null` removes the default time to live.
fn alteration(document: Json) -> Result<TableAlteration, Problem> {
    if document.get("n").is_some() {
        return Err(invalid(N_NEEDS_PLAN.to_owned()));
    }
    if FIXED_OPTIONS.iter().any(|name| document.get(name).is_some()) {
        return Err(invalid(TableAlteration::FIXED.to_owned()));
    }
    let is_endless = document.get("ttl_ms").is_some_and(Json::is_null);
    let given = options_of(document)?;
    Ok(TableAlteration {
        read_level: level(given.r, "r")?,
        write_level: level(given.w, "w")?,
        ttl: match given.ttl_ms {
            Some(ttl_ms) => Some(DefaultTtl::Milliseconds(ttl_ms)),
            None => is_endless.then_some(DefaultTtl::Forever),
        },
    })
}

/// Parses a request body.
fn document(bytes: &[u8]) -> Result<Json, Problem> {
    let mut document: Json = serde_json::from_slice(bytes)
        .map_err(|error| invalid(format!("the options are not valid JSON: {error}")))?;
    normalize_numbers(&mut document);
    Ok(document)
}

/// Reads the options of a JSON document.
fn options_of(document: Json) -> Result<OptionsJson, Problem> {
    if let Some(name) = null_of(&document) {
        return Err(invalid(format!("{name} is null: leave it out instead")));
    }
    let given: OptionsJson = serde_json::from_value(document)
        .map_err(|error| invalid(format!("the options are wrong: {error}")))?;
    if given.ttl_ms.is_some_and(|ttl_ms| ttl_ms > TTL_MS_MAX) {
        return Err(invalid(format!("ttl_ms may be at most a hundred years: {TTL_MS_MAX}")));
    }
    Ok(given)
}

fn level(given: Option<LevelJson>, name: &str) -> Result<Option<Level>, Problem> {
    match given {
        None => Ok(None),
        Some(LevelJson::Count(count)) => Ok(Some(Level::Exactly(count))),
        Some(LevelJson::Name(level)) => match level.parse::<Level>() {
            Ok(level) => Ok(Some(level)),
            Err(error) => Err(invalid(format!("{name} is wrong: {error}"))),
        },
    }
}

/// Turns numbers such as 3.0 into integers. JSON does not distinguish them, but serde does.
fn normalize_numbers(document: &mut Json) {
    for value in document.as_object_mut().into_iter().flat_map(|object| object.values_mut()) {
        if let Some(number) = to_raw_value(value).ok().as_deref().and_then(whole_number) {
            *value = number.into();
        }
    }
}

/// The name of an option that is null, if there is one. Only `ttl_ms` may be null.
fn null_of(document: &Json) -> Option<&str> {
    let mut options = document.as_object()?.iter();
    options
        .find(|(name, value)| value.is_null() && *name != "ttl_ms")
        .map(|(name, _)| name.as_str())
}

fn take_option(options: &mut Json, name: &str) -> Option<Json> {
    options.as_object_mut()?.remove(name)
}
