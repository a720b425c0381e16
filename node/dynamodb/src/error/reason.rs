//! The error of one action of a transaction, or of one statement of a batch.

use quoit_items::Item;
use serde::Serialize;

use super::{Error, Kind};

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Reason {
    /// `None` if nothing stands against the action.
    #[serde(skip)]
    pub(super) kind: Option<Kind>,
    pub(super) code: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    item: Option<Item>,
}

impl Reason {
    pub(super) const NONE: Self = Self { kind: None, code: "None", message: None, item: None };
}

impl From<Error> for Reason {
    fn from(Error { kind, message, item, .. }: Error) -> Self {
        let code = match kind {
            Kind::ConditionalCheckFailed => "ConditionalCheckFailed",
            Kind::DuplicateItem => "DuplicateItem",
            Kind::TransactionConflict => "TransactionConflict",
            Kind::ResourceNotFound => "ResourceNotFound",
            Kind::ProvisionedThroughputExceeded => "ProvisionedThroughputExceeded",
            Kind::ItemCollectionSizeLimitExceeded => "ItemCollectionSizeLimitExceeded",
            // AWS has no other code for an action that is certainly not done, and may succeed later.
            Kind::Throttling | Kind::ServiceUnavailable => "ThrottlingError",
            Kind::InternalServer => "InternalServerError",
            _ => "ValidationError",
        };
        Self { kind: Some(kind), code, message: Some(message), item }
    }
}

impl Error {
    /// Rewords the reasons of a canceled transaction. `reword` gets the position of each failed action, and its error.
    pub(crate) fn with_reasons(self, reword: impl Fn(usize, Self) -> Self) -> Self {
        if self.kind != Kind::TransactionCanceled {
            return self;
        }
        Self::canceled(self.reasons.into_iter().enumerate().map(|(position, reason)| {
            let error = Self { item: reason.item, ..Self::new(reason.kind?, reason.message?) };
            Some(reword(position, error))
        }))
    }
}
