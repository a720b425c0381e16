//! What an operation gets from the endpoint: the client that has sent it, and tables, if that client has the right to
//! them. This is stage 7 of validation.

use std::sync::OnceLock;
use std::time::Duration;

use hyper::HeaderMap;
use hyper::header::AUTHORIZATION;
use quoit_client::tracking::Index;
use quoit_client::transaction::Transaction;
use quoit_client::{
    CallAttempt, Calls, Edit, Edited, ItemRules, Key, SchemaKey, Table, TableSchema, WallTime,
};
use quoit_gateway::{Gateway, Need, Requester, signed_at};
use quoit_items::Path;

use crate::DynamoDbSettings;
use crate::error::{Error, Kind, refuse_if};
use crate::model::has_name_pattern;
use crate::table_name::TableName;
use crate::tables::Deletions;

/// Deadline for finding a table, and for each operation on items after that. SDKs wait longer by default.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// How long a signature is valid, in milliseconds.
const SIGNATURE_MS: u64 = 15 * 60_000;
/// The region in ARNs if a request names none.
const REGION_DEFAULT: &str = "us-east-1";

/// What all requests of an endpoint share.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    pub(crate) settings: DynamoDbSettings,
    pub(crate) calls: Calls,
    pub(crate) deletions: Deletions,
}

/// The circumstances of one request.
pub(crate) struct Context<'a> {
    pub(crate) gateway: &'a Gateway,
    pub(crate) shared: &'a Shared,
    pub(crate) requester: Requester,
    pub(crate) headers: &'a HeaderMap,
    /// The name of the operation.
    pub(crate) operation: &'static str,
    /// `None` for reads, and if the request is no attempt of an SDK's call.
    pub(crate) attempt: Option<CallAttempt>,
    /// The first existing table that the request has used, for its span.
    pub(crate) used_table: OnceLock<String>,
}

/// A handle for a table with a schema.
pub(crate) struct ItemTable(pub(crate) Table);

impl Context<'_> {
    /// Finds a table whose items the client may read.
    pub(crate) async fn readable(&self, name: &TableName) -> Result<ItemTable, Error> {
        let in_record = name.in_record();
        self.check(Need::Read(&in_record))?;
        let target = self.requester.readable_table(&in_record, TIMEOUT).await?;
        self.with_schema(target.table, name, in_record)
    }

    /// Finds a table whose items the client may read and write.
    pub(crate) async fn writable(&self, name: &TableName) -> Result<ItemTable, Error> {
        let in_record = name.in_record();
        self.check(Need::Write(&in_record))?;
        let target = self.requester.writable_table(&in_record, TIMEOUT).await?;
        self.with_schema(target.table, name, in_record)
    }

    /// Refuses the request if the client lacks a right, and notes that in the audit log under the operation's name.
    pub(crate) fn check(&self, need: Need<'_>) -> Result<(), Error> {
        Ok(self.requester.check_action(need, self.operation)?)
    }

    /// Makes an edit: once for all attempts of a call, if it is such an attempt.
    pub(crate) async fn edit(
        &self,
        table: &ItemTable,
        key: &Key,
        edit: Edit,
        attempt: Option<CallAttempt>,
    ) -> Result<Edited, Error> {
        let edited = match attempt {
            Some(attempt) => {
                self.check_age(attempt)?;
                self.shared.calls.edit(&table.0, key, &edit, attempt, || self.now()).await
            }
            None => table.0.edit(key, &edit).await,
        };
        Ok(edited?)
    }

    /// Refuses a first attempt that may have outlived the fence of its repetition. Only signatures that nobody verifies get here with
    /// such a date. SDKs repeat the call, so a test with a frozen clock still works.
    fn check_age(&self, attempt: CallAttempt) -> Result<(), Error> {
        let is_expired = |at: WallTime| self.now().0.saturating_sub(at.0) > SIGNATURE_MS;
        if attempt.number == 1 && signed_at(self.headers).is_some_and(is_expired) {
            let reason = "Signature expired: the request is over 15 minutes old. Send it again, and check the clock of the client";
            return Err(Error::new(Kind::ServiceUnavailable, reason));
        }
        Ok(())
    }

    /// Begins a transaction. It can name only tables that this context has given out, and has the timeout and the trace of the first one.
    pub(crate) async fn transaction(&self) -> Result<Transaction, Error> {
        Ok(self.requester.client(Need::Connect, TIMEOUT).await?.transaction())
    }

    pub(crate) fn now(&self) -> WallTime {
        self.gateway.host().corrected_clock()
    }

    /// The region in the signature: `Credential=ID/DATE/REGION/dynamodb/aws4_request`.
    pub(crate) fn region(&self) -> &str {
        let in_signature = || {
            let (scope, _) =
                self.headers.get(AUTHORIZATION)?.to_str().ok()?.split_once("/dynamodb/")?;
            scope.rsplit('/').next().filter(|region| region.len() <= 64 && has_name_pattern(region))
        };
        in_signature().unwrap_or(REGION_DEFAULT)
    }

    /// Tables without a schema do not exist for this endpoint.
    fn with_schema(
        &self,
        table: Table,
        name: &TableName,
        in_record: String,
    ) -> Result<ItemTable, Error> {
        if table.schema().is_none_or(|schema| schema.full_name != name.name()) {
            return Err(Error::not_found());
        }
        self.used_table.get_or_init(|| in_record);
        Ok(ItemTable(table.with_timeout(TIMEOUT)))
    }
}

impl ItemTable {
    pub(crate) fn schema(&self) -> &TableSchema {
        self.0.schema().expect("only tables with a schema are given out")
    }

    pub(crate) fn rules(&self) -> ItemRules<'_> {
        ItemRules::of(self.schema()).with_indexes(self.indexes())
    }

    pub(crate) fn indexes(&self) -> &[Index] {
        self.0.definition().indexes()
    }

    /// Checks that no path leads into a key attribute of the table or of an index.
    pub(crate) fn check_paths<'a>(
        &self,
        paths: impl IntoIterator<Item = &'a Path>,
    ) -> Result<(), Error> {
        let schema = self.schema();
        for name in paths.into_iter().filter(|path| path.steps().len() > 1).map(Path::attribute) {
            let is_named = |key: &SchemaKey| key.name == name;
            let is_key = schema.keys.iter().any(is_named);
            let role = if is_key { "Key" } else { "IndexKey" };
            refuse_if! {
                is_key || self.indexes().iter().any(|index| index.definition.attributes().any(is_named)) =>
                    "Key attributes must be scalars; list random access '[]' and map lookup '.' are not \
                     allowed: {role}: {name}",
            }
        }
        Ok(())
    }
}
