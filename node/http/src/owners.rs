//! `GET .../owners`: the nodes that hold a key, according to the cluster record. No replica is asked, so a key
//! without a value has owners too.

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use quoit_admin::{datacenters_json, holder_json, put_bytes};
use quoit_client::ClusterRecord;
use quoit_gateway::{Need, Requester, TableDefinition};
use serde_json::{Map, Value};

use crate::keys;
use crate::problem::Problem;
use crate::query::{Query, TIMEOUT};
use crate::response::{self, Response};

/// Answers with the token, the virtual node and the replicas of a partition key.
pub(crate) async fn serve(
    requester: &Requester,
    table: &str,
    partition: Bytes,
    request: Request<Incoming>,
) -> Result<Response, Problem> {
    Query::parse(request.uri().query(), &[])?;
    let target = requester.readable_table(table, TIMEOUT).await?;
    let stored = keys::notation(&target).stored_partition(partition.clone())?;
    target.check_key_length(stored.len())?;
    let record = requester.client(Need::Read(table), TIMEOUT).await?.record();
    let owners = owners_json(&record, target.table.definition(), &partition, &stored);
    Ok(response::json(StatusCode::OK, &owners))
}

/// The answer, as JSON. `quoit ring KEY --json` has the same fields, and more.
fn owners_json(
    record: &ClusterRecord,
    table: &TableDefinition,
    partition: &[u8],
    stored: &[u8],
) -> Value {
    let token = record.token(stored);
    let vnode = record.vnodes.vnode_of(token);
    let replicas = record.primaries(vnode, table.placement());
    let replicas = replicas.filter_map(|node| record.member(node)).map(holder_json);
    let mut owners = Map::new();
    put_bytes(&mut owners, "key", partition);
    owners.insert("table".into(), table.name.clone().into());
    owners.insert("n".into(), table.replicas_max().into());
    if let Some(datacenters) = datacenters_json(table) {
        owners.insert("datacenters".into(), datacenters);
    }
    owners.insert("token".into(), token.to_string().into());
    owners.insert("vnode".into(), vnode.0.into());
    owners.insert("replicas".into(), replicas.collect());
    Value::Object(owners)
}
