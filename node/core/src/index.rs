//! Queries of secondary indexes (`internals/feeds.md`). Rounds and publishers write the entries.
//!
//! A **global** index is a hidden table, so a query is a scan of that table (see [`crate::coordinator::scan`]). A **local** index
//! consists of rows that each replica derives from its states: `messages::rows` asks for them, and `local` coordinates the query.

pub(crate) mod local;
