//! The status of a cluster, plans for changes of members, and the JSON forms of both.
//!
//! The commands of `quoit` and the HTTP API share this package, so they report the same facts in the same words. It
//! reaches a cluster only through [`quoit_client`]. It parses no command line and prints nothing: callers get data, texts
//! and JSON.
//!
//! | type | contents |
//! |---|---|
//! | [`ClusterView`] | the status of each member, and each [`Problem`] with advice |
//! | [`BackupState`] | the age of the newest complete backup, and whether backups are late |
//! | [`TrackedTable`] | the lag of a table's feed and indexes, and the progress of their sweep |
//! | [`ClusterOverview`] | rates, response times and hot keys of the whole cluster |
//! | [`Load`] | sizes of the tables, and request rates by table and by part of the ring |
//! | [`Durability`] | the nines of each table, and their inputs |
//! | [`Proposal`] | a plan that was computed, and not started yet |
//! | [`Changes`] | the staged changes of members, and the progress of the running plan |
//! | [`KeyChange`] | a write that depends on what a key holds |
//! | [`Notation`], [`WrittenEdit`] | keys, items and edits of a table with a schema, as users write them |
//! | [`WrittenIndex`], [`WrittenQuery`] | the definition and a query of an index, as users write them |
//! | [`WrittenTransaction`], [`TransactionReport`] | a transaction and its results, as JSON |

mod advice;
pub mod command;
mod durability;
mod duration;
mod feeds;
pub mod fields;
mod hints;
mod history;
mod indexes;
mod item_edit;
mod json;
mod key_change;
mod load;
mod losses;
mod members;
mod notation;
mod overview;
mod problem;
mod quotas;
pub mod sample;
mod schemas;
mod shares;
mod shortage;
mod status;
mod survey;
mod text;
mod transaction;

pub use advice::{advise_for, certificate_advice};
pub use durability::{
    Assumptions, Durability, Exposure, LEFT_OUT, RateSource, RiskChanges, nines_text,
};
pub use duration::{
    ParseDurationError, duration_text, parse_duration, parse_seconds, parse_whole_seconds,
};
pub use feeds::{event_kind_text, feed_json};
pub use hints::{hint_json, hint_kind_text, hint_seconds_left};
pub use history::{recovery_json, restore_json};
pub use indexes::{
    WrittenIndex, WrittenQuery, field_text, index_json, index_row_json, parse_field_type,
    parse_field_types,
};
pub use item_edit::{WrittenAction, WrittenEdit};
pub use json::{datacenters_json, holder_json, nodes_json, put_bytes, put_size, size_json};
pub use key_change::{ChangeDone, KeyChange};
pub use load::Load;
pub use losses::{acceptance_text, interruption_text};
pub use members::{
    Changes, CopyRates, Disks, KnownChanges, Learner, PlanRow, Proposal, RackChanges,
    ReplicaChange, ReplicaPlan, staged_in, staged_text,
};
pub use notation::{Notation, Unfit, item_json, key_value, read_item};
pub use overview::{ClusterOverview, HotKeyRow, SlowKeyRow};
pub use problem::Problem;
pub use quotas::*;
pub use schemas::{
    create_table, keys_text, new_schema, parse_key_attribute, schema_json, set_expiry_attribute,
    stored_name,
};
pub use shares::{Share, share_json, shares};
pub use shortage::{Shortage, parts_by_hold, shortages, shortages_of_parts, tables_at_risk};
pub use status::{BackupState, ClusterView, STATUS_PATIENCE, TrackedTable, tables_text};
pub use survey::{ask_nodes, successes};
pub use text::{
    bytes_text, count_of, count_text, list_text, names_text, safe_json, safe_text, uptime_text,
};
pub use transaction::{
    ContextText, ReportedKey, TRANSACTION_JSON_BYTES_MAX, TransactionReport, WrittenTransaction,
};
