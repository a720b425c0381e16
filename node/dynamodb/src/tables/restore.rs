//! RestoreTableToPointInTime. The new table is `CREATING` while the nodes fill it.

use quoit_client::tracking::{IndexDefinition, TrackingChange, TrackingError};
use quoit_client::{NewKind, NewTable, TableChangeError, TableSchema, WallTime};
use quoit_gateway::Need;
use serde_json::json;

use super::create::{GlobalSecondaryIndex, LocalSecondaryIndex};
use super::definitions::{
    Attributes, Index, OnDemandThroughput, ProvisionedThroughput, THROUGHPUT_ON_DEMAND,
    ThroughputParameters, check_indexes,
};
use super::description::{describe, key_attributes};
use super::protections::SSESpecification;
use super::{Catalog, Settings, StoredTable, audited};
use crate::context::Context;
use crate::error::{Error, INVALID, Kind, refuse_if};
use crate::model::Constraint::OneOf;
use crate::model::{self, Timestamp, structure};
use crate::operation::{Operation, Request};
use crate::reply::Reply;
use crate::table_name::TableName;

structure! {
    pub(crate) struct RestoreTableToPointInTime {
        "SourceTableArn" source_arn: String,
        "SourceTableName" source: String,
        "TargetTableName" target: String,
        "UseLatestRestorableTime" is_latest: bool,
        "RestoreDateTime" at: Timestamp,
        ..overrides: Overrides,
    }
}

structure! {
    /// What the new table has in place of the source's settings.
    pub(crate) struct Overrides {
        "BillingModeOverride" billing: String = [OneOf(&["PROVISIONED", "PAY_PER_REQUEST"])],
        "GlobalSecondaryIndexOverride" global: Vec<GlobalSecondaryIndex>,
        "LocalSecondaryIndexOverride" local: Vec<LocalSecondaryIndex>,
        "ProvisionedThroughputOverride" provisioned: ProvisionedThroughput,
        "OnDemandThroughputOverride" on_demand: OnDemandThroughput,
        "SSESpecificationOverride" encryption: SSESpecification,
    }
}

struct Restoration {
    source: TableName,
    target: TableName,
    /// `None` for the latest possible time.
    at: Option<WallTime>,
    overrides: Overrides,
}

impl Request for RestoreTableToPointInTime {
    fn validate(self) -> Result<impl Operation, Error> {
        model::check(&self)?;
        refuse_if! {
            self.target.is_none() => "The parameter 'TargetTableName' is required but was not present in the request",
            self.source.is_some() == self.source_arn.is_some() =>
                "{INVALID}Specify either SourceTableName or SourceTableArn",
            self.at.is_some() == (self.is_latest == Some(true)) =>
                "{INVALID}Specify either RestoreDateTime or UseLatestRestorableTime",
        }
        let (source, target) = (
            TableName::of_items(self.source.or(self.source_arn))?,
            TableName::of_items(self.target)?,
        );
        Ok(Restoration {
            source,
            target,
            at: self.at.map(Timestamp::wall),
            overrides: self.overrides,
        })
    }
}

impl Operation for Restoration {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        let Self { source, target, at, overrides } = self;
        context.check(Need::Read(&source.in_record()))?;
        let mut catalog = Catalog::for_changing(context, &target).await?;
        // As in AWS, a deleted table can be restored.
        let not_found = || Error::new(Kind::TableNotFound, format!("Table not found: {source}"));
        let definition = catalog.client.table_at(source.name(), at).await?.ok_or_else(not_found)?;
        let source = Catalog::stored(&definition, &source)?.ok_or_else(not_found)?;
        check_time(&source, at, context.now())?;
        let (settings, indexes) = overrides.apply(&source, context.now().0)?;
        settings.protections.check(context.shared.settings)?;
        let mut schema = TableSchema::new(target.name(), source.schema.keys.clone());
        schema.settings = settings.encode();
        // The nodes accept a repeated creation if the table has the id of its call.
        schema.created_by = context.attempt.map_or((0, 0), |attempt| attempt.call);
        let mut table = NewTable::restored(target.name(), &definition, at);
        table.kind = NewKind::Items {
            schema: Box::new(schema),
            replication: Some(definition.replicas_max()),
        };
        table.tracking.retain(|change| !matches!(change, TrackingChange::CreateIndex(_)));
        table.tracking.extend(indexes.into_iter().map(TrackingChange::CreateIndex));
        let create = async {
            catalog.client.create(table).await.map_err(|error| match error {
                TableChangeError::Exists => {
                    Error::new(Kind::TableAlreadyExists, format!("Table already exists: {target}"))
                }
                error => error.into(),
            })
        };
        let record = audited(context, &target, create).await?;
        catalog.adopt(record).await;
        let description = describe(&catalog.table(context, &target)?, context, catalog.cluster());
        Ok(Reply::of(&json!({ "TableDescription": description })))
    }
}

/// Makes the checks of the nodes for which AWS has errors of their own.
fn check_time(source: &StoredTable, at: Option<WallTime>, now: WallTime) -> Result<(), Error> {
    let table = source.schema.full_name.clone();
    let unavailable =
        |error: TrackingError| Error::new(Kind::PointInTimeRecoveryUnavailable, error);
    let history =
        source.history().ok_or_else(|| unavailable(TrackingError::NoHistory(table.clone())))?;
    let window = history
        .window(now)
        .ok_or_else(|| unavailable(TrackingError::HistoryBegins(table.clone())))?;
    match at.filter(|at| !window.contains(*at)) {
        Some(at) => Err(Error::new(
            Kind::InvalidRestoreTime,
            TrackingError::OutsideWindow { table, at, window },
        )),
        None => Ok(()),
    }
}

impl Overrides {
    /// The settings and the indexes of the new table. As in AWS, it has no tags, no policy and no protection against deletion.
    fn apply(
        self,
        source: &StoredTable,
        now_ms: u64,
    ) -> Result<(Settings, Vec<IndexDefinition>), Error> {
        let Settings { attributes, throughput, class, .. } = source.settings.clone();
        let mut settings =
            Settings { created_ms: now_ms, attributes, throughput, class, ..Settings::default() };
        settings.protections = source.settings.protections.for_copy();
        self.encryption.iter().for_each(|it| it.apply(&mut settings.protections));
        let is_on_demand =
            self.billing.map_or(settings.is_on_demand(), |it| it == "PAY_PER_REQUEST");
        let throughput = ThroughputParameters {
            provisioned: self.provisioned,
            on_demand: self.on_demand,
            warm: None,
        };
        throughput.check()?;
        refuse_if! {
            is_on_demand && throughput.provisioned.is_some() => "{INVALID}{THROUGHPUT_ON_DEMAND}",
            !is_on_demand && settings.is_on_demand() && throughput.provisioned.is_none() =>
                "{INVALID}ProvisionedThroughputOverride must be specified when BillingModeOverride is PROVISIONED",
        }
        throughput.apply(&mut settings.throughput, now_ms);
        settings.throughput.provisioned.take_if(|_| is_on_demand);
        settings.on_demand_since_ms = is_on_demand.then_some(now_ms);

        let held = source.indexes().iter().map(|index| &index.definition);
        let attributes =
            Attributes(key_attributes(&source.schema, held.clone()).into_iter().cloned().collect());
        let is_kept = |it: &&IndexDefinition| {
            if it.is_local() { self.local.is_none() } else { self.global.is_none() }
        };
        let kept = |definition: &IndexDefinition| {
            let mut throughput = source.settings.of_index(&definition.name);
            throughput.provisioned = throughput
                .provisioned
                .or(settings.throughput.provisioned)
                .filter(|_| !is_on_demand);
            Index {
                definition: definition.clone(),
                throughput: (!definition.is_local()).then_some(throughput),
            }
        };
        let mut indexes = Vec::from_iter(held.filter(is_kept).map(kept));
        for local in self.local.into_iter().flatten() {
            indexes.push(local.index.into_local(&attributes, &source.schema.keys)?);
        }
        for global in self.global.into_iter().flatten() {
            indexes.push(global.index.into_global(&attributes, &global.throughput)?);
        }
        let throughputs = indexes
            .iter()
            .filter_map(|it| Some((it.definition.name.clone(), it.throughput.clone()?)));
        settings.indexes = throughputs.collect();
        let indexes = Vec::from_iter(indexes.into_iter().map(|index| index.definition));
        check_indexes(&indexes, &settings)?;
        Ok((settings, indexes))
    }
}
