//! The settings of a table that promise a protection: encryption, and a policy of access.
//!
//! Invariant: **a node of a real cluster neither accepts nor reports a protection that it lacks.** A node for tests stores and
//! reports all of them, so that the definitions of production tables work there.

use quoit_client::ClusterId;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use super::{Catalog, audited, remove_nulls};
use crate::DynamoDbSettings;
use crate::context::Context;
use crate::error::{Error, Kind, refuse_if};
use crate::model::Constraint::{LengthAtMost, OneOf, Required};
use crate::model::{self, structure};
use crate::operation::{Operation, Request};
use crate::reply::Reply;
use crate::table_name::{TableName, account};

/// Maximum size of a policy, as in AWS.
pub(super) const POLICY_BYTES_MAX: usize = 20 << 10;

/// The names of the fields are a stored format.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Protections {
    /// The key that the client has named for the encryption; empty if it has named none. Quoit does not use the key, so only a node for tests accepts one.
    #[serde(skip_serializing_if = "Option::is_none")]
    encryption_key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) policy: Option<String>,
}

structure! {
    pub(crate) struct SSESpecification {
        "Enabled" is_enabled: bool,
        "SSEType" kind: String = [OneOf(&["AES256", "KMS"])],
        "KMSMasterKeyId" key: String = [LengthAtMost(2048)],
    }
}

structure! {
    pub(crate) struct GetResourcePolicy {
        "ResourceArn" arn: String,
    }
}

structure! {
    pub(crate) struct PutResourcePolicy {
        "ResourceArn" arn: String,
        "Policy" policy: String = [Required, LengthAtMost(POLICY_BYTES_MAX)],
        "ExpectedRevisionId" revision: String,
    }
}

structure! {
    pub(crate) struct DeleteResourcePolicy {
        "ResourceArn" arn: String,
        "ExpectedRevisionId" revision: String,
    }
}

struct PolicyQuestion {
    table: TableName,
    is_of_stream: bool,
}

struct PolicyChange {
    table: TableName,
    /// `None` deletes the policy.
    policy: Option<String>,
    expected_revision: Option<String>,
}

impl Protections {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The protections that a restored copy of the table has.
    pub(super) fn for_copy(&self) -> Self {
        Self { policy: None, ..self.clone() }
    }

    /// Refuses the protections that this node lacks.
    pub(super) fn check(&self, node: DynamoDbSettings) -> Result<(), Error> {
        let kept = self.kept_by(node);
        refuse_if! {
            kept.encryption_key.is_some() && kept.encryption_key != self.encryption_key =>
                "Quoit cannot encrypt a table with a key of its own, so disabling this key would protect nothing: \
                 leave out KMSMasterKeyId",
            kept.encryption_key != self.encryption_key =>
                "Quoit does not encrypt its files itself: encrypt the disks of the nodes and set \
                 storage.disks_are_encrypted = true, or leave out SSESpecification",
            kept.policy != self.policy =>
                "Quoit does not support policies: leave out ResourcePolicy, and use `quoit access grant`",
        }
        Ok(())
    }

    /// The protections that a node may report. A table can have others, for example after a restore in another cluster.
    fn kept_by(&self, node: DynamoDbSettings) -> Self {
        if node.is_for_tests {
            return self.clone();
        }
        let is_encrypted = self.encryption_key.is_some() && node.has_encrypted_disks;
        Self { encryption_key: is_encrypted.then(String::new), policy: None }
    }

    /// AWS's `SSEDescription`; `None` for a table without an enabled `SSESpecification`.
    pub(super) fn describe_encryption(
        &self,
        context: &Context<'_>,
        cluster: ClusterId,
    ) -> Option<Value> {
        let key = self.kept_by(context.shared.settings).encryption_key?;
        let prefix = format!("arn:aws:kms:{}:{}", context.region(), account(cluster));
        let arn = match key.as_str() {
            "" => None,
            arn if arn.starts_with("arn:") => Some(key.clone()),
            alias if alias.starts_with("alias/") => Some(format!("{prefix}:{alias}")),
            id => Some(format!("{prefix}:key/{id}")),
        };
        Some(json!({ "Status": "ENABLED", "SSEType": "KMS", "KMSMasterKeyArn": arn }))
    }
}

impl SSESpecification {
    pub(super) fn apply(&self, protections: &mut Protections) {
        let is_enabled = self.is_enabled == Some(true);
        protections.encryption_key = is_enabled.then(|| self.key.clone().unwrap_or_default());
    }

    pub(super) fn check(&self, node: DynamoDbSettings) -> Result<(), Error> {
        let mut wanted = Protections::default();
        self.apply(&mut wanted);
        wanted.check(node)
    }
}

impl Request for GetResourcePolicy {
    fn validate(self) -> Result<impl Operation, Error> {
        // Streams have no policies here, and tools ask for them too.
        let of_table = self.arn.as_ref().and_then(|arn| arn.rsplit_once("/stream/"));
        let of_table = of_table.map(|(arn, _)| arn.to_owned());
        let is_of_stream = of_table.is_some();
        let arn = of_table.or(self.arn);
        Ok(PolicyQuestion { table: TableName::of_arn(arn)?, is_of_stream })
    }
}

impl Operation for PolicyQuestion {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        let table =
            Catalog::for_reading(context, &self.table).await?.table(context, &self.table)?;
        let policy = table.settings.protections.kept_by(context.shared.settings).policy;
        let policy = policy.filter(|_| !self.is_of_stream).ok_or_else(no_policy)?;
        Ok(Reply::of(&json!({ "RevisionId": revision_of(&policy), "Policy": policy })))
    }
}

impl Request for PutResourcePolicy {
    fn validate(mut self) -> Result<impl Operation, Error> {
        let table = TableName::of_arn(self.arn.take())?;
        model::check(&self)?;
        Ok(PolicyChange { table, policy: self.policy, expected_revision: self.revision })
    }
}

impl Request for DeleteResourcePolicy {
    fn validate(self) -> Result<impl Operation, Error> {
        let table = TableName::of_arn(self.arn)?;
        Ok(PolicyChange { table, policy: None, expected_revision: self.revision })
    }
}

impl Operation for PolicyChange {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        let mut catalog = Catalog::for_changing(context, &self.table).await?;
        let wanted = Protections { policy: self.policy.clone(), ..Protections::default() };
        wanted.check(context.shared.settings)?;
        let former = catalog.table(context, &self.table)?.settings.protections.policy;
        let change = catalog.change(context, &self.table, |table| {
            let policy = &mut table.settings.protections.policy;
            let revision = policy.as_deref().map_or_else(|| "NO_POLICY".to_owned(), revision_of);
            if self.expected_revision.as_ref().is_some_and(|expected| *expected != revision) {
                return Err(no_policy());
            }
            policy.clone_from(&self.policy);
            Ok(Vec::new())
        });
        audited(context, &self.table, change).await?;
        let mut answer =
            json!({ "RevisionId": self.policy.or(former).as_deref().map(revision_of) });
        remove_nulls(&mut answer);
        Ok(Reply::of(&answer))
    }
}

fn no_policy() -> Error {
    Error::new(Kind::PolicyNotFound, "Resource-based policy not found for the provided ResourceArn")
}

fn revision_of(policy: &str) -> String {
    xxh3_64(policy.as_bytes()).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encrypted_disks_stand_for_encryption_but_not_for_a_key_of_the_client() {
        let node = DynamoDbSettings { has_encrypted_disks: true, ..DynamoDbSettings::default() };
        let with = |key: &str| Protections { encryption_key: Some(key.to_owned()), policy: None };
        assert!(with("").check(node).is_ok());
        let refusal = with("alias/own").check(node).expect_err("nothing uses the key");
        assert!(refusal.message.contains("KMSMasterKeyId"));
        assert_eq!(with("alias/own").kept_by(node), with(""));
    }
}
