//! The list of dropped tables that can still be restored. The cluster record that clients get lacks them.

use quoit_ring::{Epoch, Table};
use serde::{Deserialize, Serialize};

use crate::facts::{Describe, Facts, Label, Needs, Repeat, Target};
use crate::rights::Need;

/// Asks for the [kept](Table::is_kept) tables in which the client has a role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskKeptTables {
    /// The client's version of the cluster record. A node with an older one leaves the question to others: it may have missed a drop.
    pub since: Epoch,
}

impl Describe for AskKeptTables {
    type Answer = KeptTables;

    fn facts(&self) -> Facts<'_> {
        Facts {
            target: Target::Node,
            needs: Needs::Other(Need::Connect),
            repeat: Repeat::Hedged,
            is_write: false,
            label: Some(Label::Status),
            audit: None,
        }
    }
}

/// The answer to [`AskKeptTables`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptTables {
    /// The tables, ascending by id.
    pub tables: Vec<Table>,
}
