//! The definition of a table, as DescribeTable returns it and as CreateTable needs it.

use std::collections::BTreeMap;

use quoit_items::Item;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The warm throughput of a new table in AWS. Quoit gives a stream one shard for each multiple of these write units.
const WARM_DEFAULT: WarmThroughput =
    WarmThroughput { read_units_per_second: 12_000, write_units_per_second: 4_000 };

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Described {
    pub(crate) table: Definition,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Definition {
    table_id: Option<String>,
    table_arn: Option<String>,
    creation_date_time: Option<f64>,
    pub(crate) table_status: String,
    /// AWS updates this number every six hours.
    pub(crate) item_count: Option<u64>,
    #[serde(default)]
    key_schema: Vec<KeyElement>,
    #[serde(default)]
    attribute_definitions: Vec<Attribute>,
    local_secondary_indexes: Option<Vec<Index>>,
    global_secondary_indexes: Option<Vec<Index>>,
    billing_mode_summary: Option<Billing>,
    provisioned_throughput: Option<Throughput>,
    warm_throughput: Option<WarmThroughput>,
    stream_specification: Option<StreamSpecification>,
    latest_stream_arn: Option<String>,
    deletion_protection_enabled: Option<bool>,
    on_demand_throughput: Option<Value>,
    table_class_summary: Option<Value>,
    #[serde(rename = "SSEDescription")]
    encryption: Option<Value>,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct WarmThroughput {
    read_units_per_second: u64,
    write_units_per_second: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct KeyElement {
    attribute_name: String,
    key_type: String,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Attribute {
    attribute_name: String,
    attribute_type: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Index {
    index_name: String,
    index_status: Option<String>,
    key_schema: Vec<KeyElement>,
    projection: Value,
    provisioned_throughput: Option<Throughput>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Billing {
    billing_mode: Option<String>,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Throughput {
    read_capacity_units: u64,
    write_capacity_units: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StreamSpecification {
    stream_enabled: bool,
    stream_view_type: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ExpiryDescribed {
    time_to_live_description: Option<Expiry>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Expiry {
    time_to_live_status: Option<String>,
    attribute_name: Option<String>,
}

impl Definition {
    /// A text that is equal at all endpoints of the table, and differs for a later table with the same name.
    pub(crate) fn identity(&self) -> String {
        self.table_id.clone().unwrap_or_else(|| {
            let arn = self.table_arn.as_deref().unwrap_or_default();
            format!("{arn} of {}", self.creation_date_time.unwrap_or_default())
        })
    }

    /// The ARN of the stream, if one is turned on.
    pub(crate) fn stream(&self) -> Option<&str> {
        self.enabled_stream().and(self.latest_stream_arn.as_deref())
    }

    /// The names and types of the key's attributes, such as `id:S`.
    pub(crate) fn key_texts(&self) -> Vec<String> {
        let text = |key: &KeyElement| {
            let name = &key.attribute_name;
            let attribute = self.attribute_definitions.iter().find(|it| it.attribute_name == *name);
            format!("{name}:{}", attribute.map_or("", |it| &it.attribute_type))
        };
        self.key_schema.iter().map(text).collect()
    }

    pub(crate) fn key_of(&self, item: &Item) -> Item {
        let names = self.key_schema.iter().map(|key| key.attribute_name.as_str());
        names.filter_map(|name| Some((name, item.get(name)?.clone()))).collect()
    }

    pub(crate) fn index_names(&self) -> impl Iterator<Item = &str> {
        self.indexes().map(|index| index.index_name.as_str())
    }

    /// What UpdateTable can change, apart from the stream: the values as JSON, by names for people.
    pub(crate) fn settings(&self) -> BTreeMap<String, String> {
        let member = |of: &Option<Value>, name: &str| json!(of.as_ref().map(|it| &it[name]));
        let settings = [
            ("its provisioned throughput", json!(self.throughput())),
            ("its warm throughput", json!(self.warm_throughput)),
            ("its maximum throughput", json!(self.on_demand_throughput)),
            ("its deletion protection", json!(self.deletion_protection_enabled)),
            ("its class", member(&self.table_class_summary, "TableClass")),
            ("its key for encryption", member(&self.encryption, "KMSMasterKeyArn")),
        ];
        let index =
            |it: &Index| (format!("its index {}", it.index_name), it.creation(self.throughput()));
        let all = settings.map(|(name, value)| (name.to_owned(), value)).into_iter();
        let present = all.chain(self.indexes().map(index)).filter(|(_, value)| !value.is_null());
        present.map(|(name, value)| (name, value.to_string())).collect()
    }

    /// The input of CreateTable for a table like this one. It has the stream too, which the way back needs. In Quoit, that stream gets
    /// at least `shard_count` shards.
    pub(crate) fn creation(&self, name: &str, shard_count: usize) -> Value {
        // The attributes of an index that is being deleted would be refused.
        let keys = || self.indexes().flat_map(|index| &index.key_schema).chain(&self.key_schema);
        let is_used = |it: &&Attribute| keys().any(|key| key.attribute_name == it.attribute_name);
        let attributes: Vec<_> = self.attribute_definitions.iter().filter(is_used).collect();
        let throughput = self.throughput();
        let mut input = json!({
            "TableName": name,
            "KeySchema": self.key_schema,
            "AttributeDefinitions": attributes,
            "BillingMode": if throughput.is_some() { "PROVISIONED" } else { "PAY_PER_REQUEST" },
        });
        if let Some(throughput) = throughput {
            input["ProvisionedThroughput"] = json!(throughput);
        }
        let own = self.warm_throughput.unwrap_or_default();
        let for_shards = WARM_DEFAULT.write_units_per_second * shard_count as u64;
        let warm = WarmThroughput {
            read_units_per_second: own
                .read_units_per_second
                .max(WARM_DEFAULT.read_units_per_second),
            write_units_per_second: own.write_units_per_second.max(for_shards),
        };
        if warm.write_units_per_second > WARM_DEFAULT.write_units_per_second {
            input["WarmThroughput"] = json!(warm);
        }
        if let Some(stream) = self.enabled_stream() {
            input["StreamSpecification"] = json!(stream);
        }
        for (member, indexes, throughput) in [
            ("LocalSecondaryIndexes", &self.local_secondary_indexes, None),
            ("GlobalSecondaryIndexes", &self.global_secondary_indexes, throughput),
        ] {
            let indexes: Vec<_> = lasting(indexes).map(|it| it.creation(throughput)).collect();
            if !indexes.is_empty() {
                input[member] = indexes.into();
            }
        }
        input
    }

    fn enabled_stream(&self) -> Option<&StreamSpecification> {
        self.stream_specification.as_ref().filter(|stream| stream.stream_enabled)
    }

    fn indexes(&self) -> impl Iterator<Item = &Index> {
        lasting(&self.local_secondary_indexes).chain(lasting(&self.global_secondary_indexes))
    }

    /// `None` for a table that is billed by request.
    fn throughput(&self) -> Option<Throughput> {
        let mode = self.billing_mode_summary.as_ref().and_then(|it| it.billing_mode.as_deref());
        self.provisioned_throughput.filter(|it| it.is_set() && mode != Some("PAY_PER_REQUEST"))
    }
}

impl Index {
    /// `of_table` is the throughput of the table, if the index needs one too.
    fn creation(&self, of_table: Option<Throughput>) -> Value {
        let mut input = json!({
            "IndexName": self.index_name,
            "KeySchema": self.key_schema,
            "Projection": self.projection,
        });
        if let Some(of_table) = of_table {
            let own = self.provisioned_throughput.filter(Throughput::is_set);
            input["ProvisionedThroughput"] = json!(own.unwrap_or(of_table));
        }
        input
    }
}

impl Throughput {
    fn is_set(&self) -> bool {
        self.read_capacity_units > 0 && self.write_capacity_units > 0
    }
}

impl ExpiryDescribed {
    /// Whether the time to live is being turned off.
    pub(crate) fn is_ending(&self) -> bool {
        let status = self.time_to_live_description.as_ref().map(|it| &it.time_to_live_status);
        status.is_some_and(|status| status.as_deref() == Some("DISABLING"))
    }

    /// The attribute by which items expire.
    pub(crate) fn attribute(self) -> Option<String> {
        let expiry = self.time_to_live_description?;
        let is_on = matches!(expiry.time_to_live_status.as_deref(), Some("ENABLED" | "ENABLING"));
        expiry.attribute_name.filter(|_| is_on)
    }
}

fn lasting(indexes: &Option<Vec<Index>>) -> impl Iterator<Item = &Index> {
    indexes.iter().flatten().filter(|index| index.index_status.as_deref() != Some("DELETING"))
}
