//! Secondary indexes: the entries that follow from a value, and the queries that read them (`internals/feeds.md`).
//!
//! Coordinators, publishers and clients derive entries with this code. **Entries are stored, so nothing about them may ever
//! change:** neither their bytes, nor which values have one. A publisher finds the entry to delete by deriving it again.
//!
//! | file | job |
//! |---|---|
//! | `entry` | the entry of a value, or why it has none |
//! | `field` | the values of fields, and their bytes |
//! | `document` | JSON pointers into JSON and MessagePack |
//! | `order` | the keys of entries, and their ranges |
//! | `content` | the value of an entry |
//! | `query` | the messages |

mod content;
mod document;
mod entry;
mod field;
mod order;
mod query;

pub use content::EntryContent;
pub use entry::{FIELDS_BYTES_MAX, IndexEntry, IndexedValue, NoEntry, UnfitField};
pub use field::FieldValue;
pub use order::{BOUND_BYTES_MAX, SortRange, partition_key};
pub use query::{ExportIndex, IndexPage, QueryIndex};
