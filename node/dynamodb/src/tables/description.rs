//! AWS's `TableDescription` of a table.

use quoit_client::tracking::{Index, IndexDefinition, IndexProjection, Phase, RestoreState};
use quoit_client::{ClusterId, SchemaKey, SchemaKeyType, SchemaKeys, TableSchema, TableSize};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_128;

use super::settings::{Throughput, Units};
use super::stream::{View, stream_arn, stream_label};
use super::{Catalog, StoredTable};
use crate::context::Context;
use crate::table_name::arn;

/// The warm throughput that AWS reports for a new table with `PAY_PER_REQUEST`.
const WARM_ON_DEMAND: Units = Units { read: Some(12_000), write: Some(4_000) };

impl Catalog {
    /// The description of a table with its present size. The size is 0 if none of the table's replicas answers: programs
    /// wait for a table by this description, so it must not fail for that.
    pub(super) async fn describe_with_size(
        &self,
        context: &Context<'_>,
        table: &StoredTable,
    ) -> Value {
        let mut description = describe(table, context, self.cluster());
        let Some(definition) = self.record.table_by_id(table.id) else { return description };
        let (size, of_indexes) =
            context.requester.table_and_index_sizes(&self.client, definition).await;
        description["ItemCount"] = size.live_keys.into();
        description["TableSizeBytes"] = size.bytes.into();
        let described = description.get_mut("GlobalSecondaryIndexes").and_then(Value::as_array_mut);
        for index in described.into_iter().flatten() {
            let size = index["IndexName"].as_str().and_then(|name| of_indexes.get(name));
            let TableSize { live_keys, bytes, .. } = size.copied().unwrap_or_default();
            index["ItemCount"] = live_keys.into();
            index["IndexSizeBytes"] = bytes.into();
        }
        description
    }
}

/// The description of a table without items.
pub(super) fn describe(table: &StoredTable, context: &Context<'_>, cluster: ClusterId) -> Value {
    let StoredTable { schema, settings, .. } = table;
    let arn = arn(context.region(), cluster, &schema.full_name);
    let mut attributes = key_attributes(schema, table.indexes().iter().map(|it| &it.definition));
    let position = |name: &String| settings.attributes.iter().position(|known| known == name);
    attributes.sort_by_key(|key| position(&key.name).unwrap_or(usize::MAX));
    let indexes = |is_local: bool| {
        let chosen = table.indexes().iter().filter(|it| it.definition.is_local() == is_local);
        let described: Vec<_> = chosen.map(|it| index(it, table, &arn)).collect();
        Some(described).filter(|described| !described.is_empty())
    };
    let billing = (settings.is_on_demand() || settings.on_demand_since_ms.is_some()).then(|| {
        json!({
            "BillingMode": if settings.is_on_demand() { "PAY_PER_REQUEST" } else { "PROVISIONED" },
            "LastUpdateToPayPerRequestDateTime": settings.on_demand_since_ms.map(seconds),
        })
    });
    let latest = table.feeds().last();
    let stream = latest.filter(|feed| feed.last.is_none());
    let stream =
        stream.map(|it| json!({ "StreamEnabled": true, "StreamViewType": View::of(it).name }));
    let mut description = json!({
        "TableName": schema.full_name,
        "TableArn": arn,
        "TableId": uuid(table, cluster),
        "TableStatus": status(table),
        "CreationDateTime": seconds(settings.created_ms),
        "AttributeDefinitions": attributes.into_iter().map(attribute).collect::<Vec<_>>(),
        "KeySchema": describe_keys(&schema.keys),
        "LocalSecondaryIndexes": indexes(true),
        "GlobalSecondaryIndexes": indexes(false),
        "StreamSpecification": stream,
        "LatestStreamArn": latest.map(|feed| stream_arn(&arn, feed)),
        "LatestStreamLabel": latest.map(stream_label),
        "BillingModeSummary": billing,
        "TableClassSummary": settings.class.as_ref().map(|class| json!({ "TableClass": class })),
        "SSEDescription": settings.protections.describe_encryption(context, cluster),
        "RestoreSummary": table.restore.as_ref().map(|restore| json!({
            "SourceTableArn": Some(&restore.source_name)
                .filter(|name| context.requester.sees_table(&TableSchema::table_name(name)))
                .map(|name| crate::table_name::arn(context.region(), cluster, name)),
            "RestoreDateTime": seconds(restore.at.0),
            "RestoreInProgress": restore.state == RestoreState::Copying,
        })),
        "ArchivalSummary": failure_of_restore(table).map(|reason| json!({ "ArchivalReason": reason })),
        "DeletionProtectionEnabled": settings.is_protected,
        "ItemCount": 0,
        "TableSizeBytes": 0,
    });
    add_throughput(&mut description, &settings.throughput);
    remove_nulls(&mut description);
    description
}

fn status(table: &StoredTable) -> &'static str {
    match table.restore.as_ref().map(|restore| &restore.state) {
        Some(RestoreState::Copying) => "CREATING",
        // AWS has no other status for a table that exists, and cannot be used.
        Some(RestoreState::Failed(_)) => "ARCHIVED",
        _ if is_updating(table) => "UPDATING",
        _ => "ACTIVE",
    }
}

fn failure_of_restore(table: &StoredTable) -> Option<String> {
    let RestoreState::Failed(reason) = &table.restore.as_ref()?.state else { return None };
    Some(format!("The restore has failed, because {reason}"))
}

/// Programs wait until their table is `ACTIVE`, and then rely on its stream and its local indexes, which have no status in the
/// description. As in AWS, the table is `ACTIVE` again while a global index is filled.
fn is_updating(table: &StoredTable) -> bool {
    let is_awaited = |index: &Index| match index.definition.is_local() {
        true => index.phase != Phase::Active,
        false => index.phase == Phase::Preparing,
    };
    table.feed().is_some_and(|feed| feed.phase != Phase::Active)
        || table.indexes().iter().any(is_awaited)
}

/// The description in the answer to DeleteTable, from which AWS leaves out the definitions.
pub(super) fn describe_deleted(
    table: &StoredTable,
    context: &Context<'_>,
    cluster: ClusterId,
) -> Value {
    let mut description = describe(table, context, cluster);
    description["TableStatus"] = "DELETING".into();
    for member in [
        "CreationDateTime",
        "AttributeDefinitions",
        "KeySchema",
        "LocalSecondaryIndexes",
        "GlobalSecondaryIndexes",
    ] {
        description[member].take();
    }
    remove_nulls(&mut description);
    description
}

/// The key attributes of a table and its indexes, each once.
pub(super) fn key_attributes<'a>(
    schema: &'a TableSchema,
    indexes: impl IntoIterator<Item = &'a IndexDefinition>,
) -> Vec<&'a SchemaKey> {
    let mut attributes: Vec<&SchemaKey> = Vec::new();
    for key in schema.keys.iter().chain(indexes.into_iter().flat_map(IndexDefinition::attributes)) {
        if !attributes.contains(&key) {
            attributes.push(key);
        }
    }
    attributes
}

fn attribute(key: &SchemaKey) -> Value {
    let attribute_type = match key.key_type {
        SchemaKeyType::String => "S",
        SchemaKeyType::Number => "N",
        SchemaKeyType::Binary => "B",
    };
    json!({ "AttributeName": key.name, "AttributeType": attribute_type })
}

pub(crate) fn describe_keys(keys: &SchemaKeys) -> Value {
    key_schema([&keys.partition], &keys.sort)
}

fn key_schema<'a>(
    partition: impl IntoIterator<Item = &'a SchemaKey>,
    sort: impl IntoIterator<Item = &'a SchemaKey>,
) -> Value {
    let partition = partition.into_iter().map(|key| (key, "HASH"));
    let elements = partition.chain(sort.into_iter().map(|key| (key, "RANGE")));
    elements.map(|(key, role)| json!({ "AttributeName": key.name, "KeyType": role })).collect()
}

fn index(index: &Index, table: &StoredTable, table_arn: &str) -> Value {
    let definition = &index.definition;
    let projection = match &definition.projection {
        IndexProjection::All => json!({ "ProjectionType": "ALL" }),
        IndexProjection::Keys => json!({ "ProjectionType": "KEYS_ONLY" }),
        IndexProjection::Fields(names) => {
            json!({ "ProjectionType": "INCLUDE", "NonKeyAttributes": names })
        }
    };
    let mut description = json!({
        "IndexName": definition.name,
        "IndexArn": format!("{table_arn}/index/{}", definition.name),
        "KeySchema": key_schema(definition.partition_attributes(&table.schema.keys), definition.sort_attributes()),
        "Projection": projection,
        "ItemCount": 0,
        "IndexSizeBytes": 0,
    });
    if !definition.is_local() {
        let is_active = index.phase == Phase::Active;
        description["IndexStatus"] = if is_active { "ACTIVE" } else { "CREATING" }.into();
        description["Backfilling"] = (!is_active).then_some(index.phase == Phase::Filling).into();
        add_throughput(&mut description, &table.settings.of_index(&definition.name));
    }
    description
}

fn add_throughput(description: &mut Value, throughput: &Throughput) {
    let provisioned = throughput.provisioned.unwrap_or_default();
    description["ProvisionedThroughput"] = json!({
        "ReadCapacityUnits": provisioned.read.unwrap_or(0),
        "WriteCapacityUnits": provisioned.write.unwrap_or(0),
        "LastIncreaseDateTime": throughput.increased_ms.map(seconds),
        "LastDecreaseDateTime": throughput.decreased_ms.map(seconds),
        "NumberOfDecreasesToday": 0,
    });
    // Terraform waits until this member says `ACTIVE`.
    let warm = throughput.warm.or(provisioned).or(WARM_ON_DEMAND);
    description["WarmThroughput"] = json!({ "ReadUnitsPerSecond": warm.read, "WriteUnitsPerSecond": warm.write, "Status": "ACTIVE" });
    if throughput.on_demand_max != Units::default() {
        let Units { read, write } = throughput.on_demand_max;
        description["OnDemandThroughput"] =
            json!({ "MaxReadRequestUnits": read, "MaxWriteRequestUnits": write });
    }
}

/// An id in the form of a UUID. A new table with the same name has another one.
fn uuid(table: &StoredTable, cluster: ClusterId) -> String {
    let seed = [cluster.0, table.id.0.into()].map(u128::to_le_bytes);
    let mut digits = format!("{:032x}", xxh3_128(seed.as_flattened()));
    // The version and the variant of a random UUID.
    digits.replace_range(12..13, "4");
    digits.replace_range(16..17, "8");
    [&digits[..8], &digits[8..12], &digits[12..16], &digits[16..20], &digits[20..]].join("-")
}

pub(crate) fn seconds(time_ms: u64) -> f64 {
    time_ms as f64 / 1000.0
}

/// AWS leaves out the members that have no value.
pub(crate) fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(members) => {
            members.retain(|_, member| !member.is_null());
            members.values_mut().for_each(remove_nulls);
        }
        Value::Array(elements) => elements.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}
