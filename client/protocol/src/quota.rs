//! What requests cost, and how a node refuses those that exceed the [quota](quoit_ring::Quota) of their table.
//!
//! Such a refusal has the code [`FailureCode::Overloaded`], and its message begins with fixed words. A code of its own would break
//! programs that match on all codes, and older clients could not decode it.

use quoit_ring::TableKind;
use quoit_ring::{Quota, Table, TableId, bytes_text};

use crate::{ClientRequest, ClientResponse, Failure, FailureCode, Item, Key, Page, Sibling};

/// A request costs one unit, and one more for each this many bytes.
pub const UNIT_BYTES: usize = 16 << 10;
/// The first words of [`lag_message`]. They are part of the protocol, and begin with those of [`Exceeded::Rate`].
const LAG_BEGINNING: &str = "throttled: the feed or the indexes of ";

/// The limit of a table for which a request was refused. The request is certainly not done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Exceeded {
    /// The table is **throttled**, by its quota or because its feed is far behind. Send fewer requests.
    Rate,
    /// The table is **full**. Reads and deletions go on.
    Bytes,
}

impl Exceeded {
    /// The limit that a refusal with this code and this message names, if any.
    pub fn of(code: FailureCode, message: &str) -> Option<Self> {
        let is_named =
            |it: &Self| code == FailureCode::Overloaded && message.starts_with(it.beginning());
        [Self::Rate, Self::Bytes].into_iter().find(is_named)
    }

    /// The first words of a refusal. They are part of the protocol.
    fn beginning(self) -> &'static str {
        match self {
            Self::Rate => "throttled: ",
            Self::Bytes => "table full: ",
        }
    }

    /// The message of a refusal for a table's own quota.
    #[doc(hidden)]
    pub fn message(self, table: &Table) -> String {
        self.message_about(table, &table.name, table.quota)
    }

    /// The message of a refusal for the quota of a prefix of the table.
    #[doc(hidden)]
    pub fn message_for_prefix(self, table: &Table, prefix: &str, quota: Quota) -> String {
        self.message_about(table, &format!("{} and the other tables {prefix}", table.name), quota)
    }

    fn message_about(self, table: &Table, name: &str, quota: Quota) -> String {
        let beginning = self.beginning();
        let delay = match table {
            _ if table.kind() == TableKind::Bucket => {
                " (deleted objects count until the grace period is over)"
            }
            _ if table.tracking.is_some() => {
                " (a feed's events count until their retention is over)"
            }
            _ => "",
        };
        match self {
            Self::Rate => format!(
                "{beginning}{name} may use {} units a second: send less, or have an operator raise --max-rate",
                quota.rate_max.map_or(0, u64::from)
            ),
            Self::Bytes => format!(
                "{beginning}{name} may hold {} in all replicas together: delete data{delay}, or have an operator raise --max-bytes",
                bytes_text(quota.bytes_max.map_or(0, u64::from))
            ),
        }
    }

    /// Name of the entry in a node's status that counts the refusals of a table.
    #[doc(hidden)]
    pub fn counter(self, table: TableId) -> String {
        format!(
            "table_{}_{}",
            table.0,
            if self == Self::Rate { "throttled" } else { "refused_full" }
        )
    }
}

/// The id under which requests for `table` share a rate. The cuts of volumes have one of their own: a server that cannot write its cut
/// counts as stopped.
pub fn account_of(table: TableId, owner: &Table) -> TableId {
    if owner.facts().is_bookkeeping { table } else { owner.id }
}

/// The message with which a write is throttled because its table lags.
#[doc(hidden)]
pub fn lag_message(table: &Table) -> String {
    format!(
        "{LAG_BEGINNING}{} are far behind: write less, and see the lag in `quoit status`",
        table.name
    )
}

impl Failure {
    /// Whether a write was throttled because its table lags, and not for a quota.
    #[doc(hidden)]
    pub fn is_for_lag(&self) -> bool {
        self.message.starts_with(LAG_BEGINNING)
    }

    /// The limit of a table that has caused this failure, if any.
    pub fn exceeded(&self) -> Option<Exceeded> {
        Exceeded::of(self.code, &self.message)
    }
}

impl ClientRequest {
    /// The table and the size of each step of a transaction, or of any other request for keys as a whole.
    pub fn step_sizes(&self) -> Vec<(TableId, usize)> {
        if let Self::Transact(transact) = self {
            return transact
                .steps
                .iter()
                .map(|it| (it.table, it.key.size_bytes() + it.work.size_bytes()))
                .collect();
        }
        let mut size_bytes = 0;
        self.measure(&mut |_, bytes| size_bytes += bytes);
        Vec::from_iter(self.head().map(|head| (head.table, size_bytes)))
    }
}

impl ClientResponse {
    /// The size of the value that a step has read or written as a whole, although neither its request nor this answer need contain it.
    pub fn touched_size(&self, step: usize) -> usize {
        let size_bytes = match self {
            Self::Edited(edited) => edited.items.as_ref().map(|it| it.size_bytes),
            Self::Transacted(answer) => answer.results.get(step).map(|it| it.size_bytes),
            _ => None,
        };
        size_bytes.unwrap_or(0) as usize
    }

    /// The size of the keys and values that answer one of [`ClientRequest::step_sizes`].
    pub fn step_size(&self, step: usize) -> usize {
        match self {
            Self::Got(got) => values_bytes(&got.siblings),
            Self::Changed(changed) => values_bytes(&changed.value),
            Self::Edited(edited) => {
                values_bytes(edited.items.iter().flat_map(|it| it.old.iter().chain(&it.new)))
            }
            Self::Transacted(answer) => {
                answer.results.get(step).map_or(0, |it| values_bytes(&it.old))
            }
            Self::Page(page) => page_bytes(page),
            Self::IndexPage(answer) => page_bytes(&answer.page),
            Self::SpanPage(answer) => page_bytes(&answer.page),
            Self::PastPage(page) => {
                page.values.iter().flat_map(|it| &it.bytes).map(|it| it.len()).sum()
            }
            Self::KeyPage(page) => page.keys.iter().map(Key::size_bytes).sum(),
            _ => 0,
        }
    }
}

fn page_bytes(page: &Page) -> usize {
    page.items
        .iter()
        .map(|Item { key, siblings, .. }| key.size_bytes() + values_bytes(siblings))
        .sum()
}

fn values_bytes<'a>(values: impl IntoIterator<Item = &'a Sibling>) -> usize {
    values.into_iter().map(|it| it.value.len()).sum()
}
