//! What a benchmark measures: a table of a Quoit cluster, or a table behind any endpoint of the DynamoDB API.

use quoit_cli::{CommandError, ConnectionOptions, command, default_table_options, note};
use quoit_client::{Client, Key, Level, Table, TableError, TableOptions, Value};
use serde::{Deserialize, Serialize};

use crate::document::Environment;
use crate::dynamodb::{Endpoints, ItemTable};
use crate::parameters::Parameters;
use crate::values::Values;

/// The API by which the requests are sent.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Api {
    /// Quoit's own protocol, with the client library.
    #[default]
    Quoit,
    /// The DynamoDB API, of Quoit or of any other server.
    Dynamodb,
}

/// The servers of a benchmark.
pub(crate) enum Servers {
    Quoit(Client),
    Dynamodb(ItemTable),
}

/// The table of a benchmark.
#[derive(Clone)]
pub(crate) enum Store {
    Quoit(Client, Table),
    Dynamodb(ItemTable),
}

impl Servers {
    pub(crate) async fn connect(
        parameters: &Parameters,
        options: &ConnectionOptions,
    ) -> Result<Self, CommandError> {
        Ok(match parameters.api {
            Api::Quoit => Self::Quoit(options.connect().await?),
            Api::Dynamodb => {
                let endpoints = Endpoints::new(&parameters.endpoints, options.timeout_ms)?;
                Self::Dynamodb(ItemTable::new(endpoints, &parameters.table))
            }
        })
    }

    /// Creates the table if it does not exist, and checks that the workload works in it.
    pub(crate) async fn prepare_table(
        &self,
        parameters: &Parameters,
    ) -> Result<Environment, CommandError> {
        match self {
            Self::Quoit(client) => {
                let table = prepare_table(client, parameters).await?;
                Ok(Environment::of_cluster(client, &table))
            }
            Self::Dynamodb(table) => {
                table.prepare(parameters.workload).await?;
                Ok(Environment::of_machine())
            }
        }
    }

    /// The table, which exists already.
    pub(crate) async fn store(&self, parameters: &Parameters) -> Result<Store, CommandError> {
        let client = match self {
            Self::Quoit(client) => client,
            Self::Dynamodb(table) => return Ok(Store::Dynamodb(table.clone())),
        };
        let level = |text: &Option<String>| {
            let parsed = text.as_deref().map(str::parse::<Level>).transpose();
            parsed.map_err(|error| CommandError::BadInput(error.to_string()))
        };
        let mut table = client.table(&parameters.table).await?.idempotent(parameters.idempotent);
        if let Some(level) = level(&parameters.w)? {
            table = table.with_write_level(level);
        }
        if let Some(level) = level(&parameters.r)? {
            table = table.with_read_level(level);
        }
        Ok(Store::Quoit(client.clone(), table))
    }

    pub(crate) async fn close(self) {
        if let Self::Quoit(client) = self {
            client.close().await;
        }
    }
}

impl Store {
    /// Opens the connections for this number of operations in flight, so that their handshakes are not measured.
    pub(crate) async fn connect(&self, in_flight: usize) -> Result<(), CommandError> {
        match self {
            Self::Quoit(..) => Ok(()),
            Self::Dynamodb(table) => table.connect(in_flight).await,
        }
    }

    /// The same table, for writes that may be repeated.
    pub(crate) fn idempotent(&self) -> Self {
        match self {
            Self::Quoit(client, table) => {
                Self::Quoit(client.clone(), table.clone().idempotent(true))
            }
            Self::Dynamodb(_) => self.clone(),
        }
    }

    /// Whether the key has a value, and all its values are of this kind.
    pub(crate) async fn has_value(&self, key: Key, values: Values) -> Result<bool, CommandError> {
        match self {
            Self::Quoit(_, table) => {
                let siblings = table.get(key).await?.siblings;
                Ok(!siblings.is_empty()
                    && siblings.iter().all(|value: &Value| values.includes(&value.bytes)))
            }
            Self::Dynamodb(table) => {
                Ok(table.value_bytes(&key).await?.map(Values::Bytes) == Some(values))
            }
        }
    }
}

async fn prepare_table(client: &Client, parameters: &Parameters) -> Result<Table, CommandError> {
    let name = parameters.table.as_str();
    let (workload, asked) = (parameters.workload, parameters.policy()?);
    let wanted = asked.unwrap_or(workload.default_policy());
    let table = match client.table(name).await {
        Err(TableError::Unknown { .. }) => {
            let defaults = default_table_options(client.record().members.len());
            let options = TableOptions { policy: wanted, ..defaults };
            note(&format!("making the table {name} with N={}", options.replication));
            let table = quoit_client::NewTable::new(name, quoit_client::NewKind::Plain, options);
            client.create(table.growing(true).tracked(parameters.tracking().changes())).await?;
            client.table(name).await?
        }
        other => other?,
    };
    let policy = table.definition().options.policy;
    if asked.is_some_and(|asked| asked != policy) {
        return Err(CommandError::BadInput(format!(
            "the table {name} has the policy {policy}, not {wanted}: name another one with --table"
        )));
    }
    if !workload.supports(policy) {
        return Err(CommandError::BadInput(format!(
            "workload {} does not work in the table {name}, whose policy is {policy}: make another one with `{quoit} \
             tables create NAME --policy {wanted}`, or leave --table out",
            workload.name(),
            quoit = command::client()
        )));
    }
    parameters.tracking().turn_on(client, name).await?;
    Ok(table)
}
