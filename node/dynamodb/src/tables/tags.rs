//! TagResource, UntagResource and ListTagsOfResource. They name their table by its ARN.

use std::collections::BTreeMap;

use serde_json::json;

use super::{Catalog, Settings, StoredTable, audited};
use crate::context::Context;
use crate::error::{Error, INVALID, Kind, refuse_if};
use crate::model::Constraint::{Elements, LengthAtLeast, LengthAtMost, Required};
use crate::model::{self, present, structure};
use crate::operation::{Operation, Request};
use crate::reply::Reply;
use crate::table_name::{TableName, account};

const TAGS_MAX: usize = 50;

structure! {
    pub(crate) struct TagResource {
        "ResourceArn" arn: String,
        "Tags" tags: Vec<Tag> = [Required],
    }
}

structure! {
    pub(crate) struct UntagResource {
        "ResourceArn" arn: String,
        "TagKeys" keys: Vec<String> = [Required, Elements(&[LengthAtMost(128), LengthAtLeast(1)])],
    }
}

structure! {
    pub(crate) struct ListTagsOfResource {
        "ResourceArn" arn: String,
    }
}

structure! {
    pub(crate) struct Tag {
        "Key" key: String = [Required, LengthAtLeast(1), LengthAtMost(128)],
        "Value" value: String = [Required, LengthAtMost(256)],
    }
}

struct Tagging {
    table: TableName,
    added: BTreeMap<String, String>,
    removed: Vec<String>,
}

struct TagList(TableName);

impl Request for TagResource {
    fn validate(mut self) -> Result<impl Operation, Error> {
        let table = TableName::of_arn(self.arn.take())?;
        model::check(&self)?;
        let added = check(present(self.tags))?;
        refuse_if! {
            added.is_empty() => "Atleast one Tag needs to be provided as Input.",
        }
        Ok(Tagging { table, added, removed: Vec::new() })
    }
}

impl Request for UntagResource {
    fn validate(mut self) -> Result<impl Operation, Error> {
        let table = TableName::of_arn(self.arn.take())?;
        model::check(&self)?;
        let removed = present(self.keys);
        refuse_if! {
            removed.is_empty() => "Atleast one Tag Key needs to be provided as Input.",
        }
        Ok(Tagging { table, added: BTreeMap::new(), removed })
    }
}

impl Operation for Tagging {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        let mut catalog = Catalog::for_changing(context, &self.table).await?;
        let change = async {
            tagged_table(&catalog, &self.table)?;
            let apply = |table: &mut StoredTable| {
                table.settings.tags.retain(|key, _| !self.removed.contains(key));
                add(&mut table.settings, &self.added).map(|()| Vec::new())
            };
            catalog.change(context, &self.table, apply).await
        };
        audited(context, &self.table, change).await?;
        Ok(Reply::of_json(""))
    }
}

impl Request for ListTagsOfResource {
    fn validate(self) -> Result<impl Operation, Error> {
        TableName::of_arn(self.arn).map(TagList)
    }
}

impl Operation for TagList {
    async fn run(self, context: &Context<'_>) -> Result<Reply, Error> {
        let table = tagged_table(&Catalog::for_reading(context, &self.0).await?, &self.0)?;
        let tags =
            table.settings.tags.iter().map(|(key, value)| json!({ "Key": key, "Value": value }));
        Ok(Reply::of(&json!({ "Tags": tags.collect::<Vec<_>>() })))
    }
}

/// Checks the tags of a request.
pub(super) fn check(tags: Vec<Tag>) -> Result<BTreeMap<String, String>, Error> {
    let is_allowed =
        |it: char| it.is_alphanumeric() || it.is_whitespace() || "_.:/=+-@".contains(it);
    let mut checked = BTreeMap::new();
    for Tag { key, value } in tags {
        let (key, value) = (present(key), present(value));
        refuse_if! {
            !key.chars().all(is_allowed) => "The Tag Key provided is invalid, Key: {key}",
            !value.chars().all(is_allowed) => "The Tag Value provided is invalid, Value: {value}",
            checked.contains_key(&key) =>
                "Duplicate Tag Keys provided as input: Duplicate Tag Key found {key}",
        }
        checked.insert(key, value);
    }
    Ok(checked)
}

pub(super) fn add(settings: &mut Settings, tags: &BTreeMap<String, String>) -> Result<(), Error> {
    settings.tags.extend(tags.clone());
    refuse_if! {
        settings.tags.len() > TAGS_MAX =>
            "{INVALID}Number of Tags exceed the current limit of {TAGS_MAX} for the provided ResourceArn",
    }
    Ok(())
}

/// Finds a table by the name in its ARN, whatever the account, so that ARNs stay valid after a move from AWS. AWS does not say
/// whether a table of another account exists, so the error for a missing table depends on the account.
fn tagged_table(catalog: &Catalog, name: &TableName) -> Result<StoredTable, Error> {
    let (arn, own) = (name.as_given(), account(catalog.record.cluster));
    catalog.find(name)?.ok_or_else(|| match name.account() == Some(&own) {
        // The spelling is AWS's.
        true => Error::new(
            Kind::ResourceNotFound,
            format!("Requested resource not found: ResourcArn: {arn} not found"),
        ),
        false => Error::new(
            Kind::AccessDenied,
            format!("{arn} is no table of this cluster, whose account is {own}"),
        ),
    })
}
