//! Secondary indexes: the entries that follow from a value.

mod entry;

pub use entry::{IndexEntry, IndexedValue, UnfitField};
