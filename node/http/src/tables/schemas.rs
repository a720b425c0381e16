//! The options of a table with a schema, in the requests that create and alter tables.

use quoit_admin::{new_schema, parse_key_attribute};
use quoit_client::TableSchema;
use quoit_client::{SchemaKeys, TableChangeError, TableOptions};
use serde_json::Value as Json;

use super::{invalid, take_option};
use crate::problem::{Kind, Problem};

/// The options that describe a schema.
#[derive(Debug)]
pub(super) struct SchemaOptions {
    key: Option<String>,
    sort: Option<String>,
    ttl_attribute: Option<String>,
}

impl SchemaOptions {
    /// Removes these options from the options of a new table.
    pub(super) fn take(options: &mut Json) -> Result<Self, Problem> {
        let mut text = |name| match take_option(options, name) {
            None => Ok(None),
            Some(Json::String(text)) => Ok(Some(text)),
            Some(_) => Err(invalid(format!("{name} must be a string"))),
        };
        Ok(Self { key: text("key")?, sort: text("sort")?, ttl_attribute: text("ttl_attribute")? })
    }

    /// Whether the table is to have a schema.
    pub(super) fn has_key(&self) -> bool {
        self.key.is_some()
    }

    /// The schema of the table with this full name; `None` if it is to have none.
    pub(super) fn schema(
        self,
        name: &str,
        options: &TableOptions,
    ) -> Result<Option<Box<TableSchema>>, Problem> {
        let Some(key) = &self.key else {
            return match self.sort.is_some() || self.ttl_attribute.is_some() {
                true => Err(impossible(
                    "sort and ttl_attribute need key: name the attribute that is the key",
                )),
                false => Ok(None),
            };
        };
        let sort = self.sort.as_deref().map(parse_key_attribute).transpose()?;
        let keys = SchemaKeys { partition: parse_key_attribute(key)?, sort };
        let schema = new_schema(name, keys, self.ttl_attribute, options)?;
        schema.check(&quoit_admin::stored_name(name)).map_err(TableChangeError::Schema)?;
        Ok(Some(schema))
    }
}

/// A change of the attribute by which items expire.
#[derive(Debug)]
pub(super) struct ExpiryAlteration {
    /// `None` if items are not to expire.
    pub(super) attribute: Option<String>,
}

impl ExpiryAlteration {
    /// Reads the changes of a table; `None` if they leave the attribute alone.
    pub(super) fn of(changes: &mut Json) -> Result<Option<Self>, Problem> {
        let attribute = match take_option(changes, "ttl_attribute") {
            None => return Ok(None),
            Some(Json::Null) => None,
            Some(Json::String(name)) => Some(name),
            Some(_) => return Err(invalid("ttl_attribute must be a string, or null".to_owned())),
        };
        Ok(Some(Self { attribute }))
    }
}

/// The problem of options that are well-formed, but that this table cannot have.
pub(super) fn impossible(detail: &str) -> Problem {
    Problem::not_done(Kind::CannotBeHad, detail)
}
