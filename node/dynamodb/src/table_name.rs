//! How requests name tables: by name or by ARN. This is stage 2 of validation, whose errors AWS reports alone.

use std::fmt;

use quoit_client::{ClusterId, TableSchema};
use quoit_items::limits::excerpt;

use crate::error::{Error, INVALID, refuse_if};
use crate::model::Constraint::{self, LengthAtLeast, LengthAtMost, NamePattern, Required};
use crate::model::{self, Part, has_name_pattern};

/// A valid name or ARN of a table. It is displayed as the table's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TableName {
    given: String,
    /// Where the name begins in `given`: at 0, except in an ARN.
    name_offset: usize,
}

impl TableName {
    /// Minimum length of a name.
    pub(crate) const BYTES_MIN: usize = 3;
    pub(crate) const CONSTRAINTS: [Constraint; 3] =
        [LengthAtMost(255), LengthAtLeast(Self::BYTES_MIN), NamePattern];

    /// Reads `TableName` of an operation on items.
    pub(crate) fn of_items(given: Option<String>) -> Result<Self, Error> {
        let constraints: &[Constraint] = match given.as_deref() {
            Some(text) if text.starts_with("arn:") => return Self::of_arn(given),
            // AWS checks an empty text as an ARN, which may be shorter than a name.
            None | Some("") => &[Required, LengthAtLeast(1)],
            Some(_) => &Self::CONSTRAINTS,
        };
        model::check_member(
            "TableName",
            given.as_ref().map(|text| text as &dyn Part),
            constraints,
        )?;
        Ok(Self { given: model::present(given), name_offset: 0 })
    }

    /// Reads `TableName` of an operation on a table.
    pub(crate) fn of_table(given: Option<String>) -> Result<Self, Error> {
        refuse_if! {
            given.is_none() => "The parameter 'TableName' is required but was not present in the request",
        }
        Self::of_items(given)
    }

    /// Reads `ResourceArn`.
    pub(crate) fn of_arn(given: Option<String>) -> Result<Self, Error> {
        let given = given.ok_or_else(|| Error::invalid("Invalid TableArn"))?;
        if let Some(name) = name_in_arn(&given) {
            return Ok(Self { name_offset: given.len() - name.len(), given });
        }
        let shown = excerpt(&given);
        refuse_if! {
            !given.starts_with("arn:") => "{INVALID}ARNs must start with 'arn:': {shown}",
        }
        Err(Error::invalid(format!(
            "Invalid TableArn: Invalid ResourceArn provided as input {shown}"
        )))
    }

    /// Whether a text is a valid name or ARN.
    pub(crate) fn is_valid(text: &str) -> bool {
        is_name(text) || name_in_arn(text).is_some()
    }

    /// The name, without the other parts of an ARN.
    pub(crate) fn name(&self) -> &str {
        &self.given[self.name_offset..]
    }

    /// The name or the ARN, as answers repeat it.
    pub(crate) fn as_given(&self) -> &str {
        &self.given
    }

    /// The account in the ARN; `None` for a name.
    pub(crate) fn account(&self) -> Option<&str> {
        self.given[..self.name_offset].split(':').nth(4)
    }

    /// The name of the table in the cluster record, to which rights refer. Long names are shortened.
    pub(crate) fn in_record(&self) -> String {
        TableSchema::table_name(self.name())
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.name())
    }
}

/// The ARN of a table. A cluster has no region, so an answer names the region for which its request was signed.
pub(crate) fn arn(region: &str, cluster: ClusterId, name: &str) -> String {
    format!("arn:aws:dynamodb:{region}:{}:table/{name}", account(cluster))
}

/// The twelve digits that stand for a cluster in ARNs.
pub(crate) fn account(cluster: ClusterId) -> String {
    format!("{:012}", cluster.0 % 1_000_000_000_000)
}

fn is_name(text: &str) -> bool {
    (3..=255).contains(&text.len()) && has_name_pattern(text)
}

/// The name in `arn:PARTITION:dynamodb:REGION:ACCOUNT:table/NAME`.
fn name_in_arn(arn: &str) -> Option<&str> {
    const ARN_BYTES_MAX: usize = 1024;
    let parts: Vec<_> = arn.splitn(6, ':').collect();
    let ["arn", _, "dynamodb", region, account, resource] = parts[..] else { return None };
    let is_account = !account.is_empty() && account.bytes().all(|byte| byte.is_ascii_digit());
    let is_valid = arn.len() <= ARN_BYTES_MAX && !region.is_empty() && is_account;
    resource.strip_prefix("table/").filter(|name| is_valid && is_name(name))
}
