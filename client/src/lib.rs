//! The client library of Quoit, a leaderless replicated key-value store.
//!
//! # A first program
//!
//! In the repository, start a cluster on this machine with `cargo run -- up`. In another terminal, create
//! a table with `target/debug/quoit tables create carts --policy siblings`. Then add this to the `Cargo.toml` of a
//! program in a folder beside the repository, which is called `quoit` here:
//!
//! ```toml
//! [dependencies]
//! quoit-client = { path = "../quoit/client" }
//! tokio = { version = "1", features = ["macros", "rt-multi-thread"] }
//! ```
//!
//! ```
//! use quoit_client::{ClientBuilder, Context};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! #   let _cluster = quoit_sandbox::Cluster::start();
//!     // `quoit up` has created this directory: addresses, the cluster's authority, a client certificate.
//!     let client = ClientBuilder::from_directory("../quoit/quoit-data/client")?.connect().await?;
//!     let carts = client.table("carts").await?;
//!
//!     carts.put("alice", "3 apples", &Context::none()).await?;
//!     let reading = carts.get("alice").await?;
//!     for value in &reading.siblings {
//!         println!("{}", String::from_utf8_lossy(&value.bytes));
//!     }
//!     // This write replaces exactly what was read: the context covers nothing else.
//!     carts.put("alice", "2 apples", &reading.context).await?;
//!     client.close().await;
//!     Ok(())
//! }
//! ```
//!
//! In a `siblings` table such as this one, a `put` without a context does not replace values that it has not seen. It
//! adds a sibling, which stays until somebody has read both and writes a new value. [`Table::update`] does that: it
//! reads, changes and writes a key, and resolves conflicts. [`Table`] describes the other policies. Programs without
//! `async` use [`blocking`]. `client/examples` has longer programs: shopping carts, a counter, seats, and the election
//! of a leader.
//!
//! # Overview
//!
//! | to | use |
//! |---|---|
//! | connect | [`ClientBuilder`], [`Client`]: QUIC with mutual TLS 1.3; each request goes straight to a primary of its key, the nearest ([`ClientBuilder::zone`]) with the least to do |
//! | make and change tables | [`Client::create_table`], [`create_table_in_datacenters`](Client::create_table_in_datacenters), [`alter_table`](Client::alter_table), [`drop_table`](Client::drop_table) |
//! | read and write | [`Table::get`], [`put`](Table::put), [`delete`](Table::delete), [`replace`](Table::replace); many keys at once: [`Table::get_many`], [`put_many`](Table::put_many) |
//! | read in order | [`Table::scan`] over the sort keys of one partition key, [`Table::range`] over the keys of an [ordered table](Client::create_ordered_table), [`Table::export`] over all |
//! | store files of any size | [`Client::bucket`]; see [`objects`] |
//! | follow all changes | [`Table::watch`] and the module [`feed`] |
//! | find items by a field of their values | [`Table::index`]; see [`index`] |
//! | change a value | [`Table::update`], which sees all siblings |
//! | lock, count and reserve | `register` tables: [`Table::put_if_absent`], [`put_if_value`](Table::put_if_value), [`put_if_context`](Table::put_if_context), [`add`](Table::add), [`delete_if_value`](Table::delete_if_value); [`Table`] says when to choose them |
//! | change or read several keys at one moment | [`Client::transaction`], [`read_together`](Client::read_together), [`update_together`](Client::update_together); see [`transaction`] |
//! | share tables with DynamoDB programs | [`Client::create_table_with_schema`], [`Table::edit`] with the conditions and updates of [`items`] |
//! | store your own types | [`TypedTable`] with MessagePack or JSON; a [`Resolver`] merges siblings into one value: [`LastWriter`], [`Max`], [`Union`], or a closure |
//! | set consistency levels and timeouts | [`Profile`]: [`Level`]s, timeout, [`RetryPolicy`], time to live or other [`Expiry`]; for a client, a table or a call |
//! | read your own writes at `Level::One` | [`Session`] |
//! | find out what happened | [`Service`] in each answer, the [`Trail`] of attempts in each error, [`Client::metrics`], `tracing` events with the target `quoit_client` |
//!
//! # What an error means
//!
//! Each operation has its own error type. Its variants say what happened to the data and what to do. The library
//! repeats reads on other nodes until their deadline. It repeats a write only if the write is certainly not done,
//! or is marked idempotent. A write whose outcome is unknown ends with [`WriteError::Unknown`]
//! ([`WriteError::is_unknown`]): it may be done now, later or never. Read the key to find out.
//!
//! All writes and additions in `register` tables are repeated too, because the nodes recognise them by an id.
//! If such a change ends with [`ConditionError::Unknown`], the error has this id, and [`Table::repeating`] finds out.
//! The same holds for [transactions](transaction).
//!
//! The package `quoit-session` makes all decisions and does no I/O. This library does the I/O for it.

pub mod blocking;
mod builder;
mod client;
mod error;
pub mod feed;
pub mod index;
pub mod large;
pub mod objects;
mod pages;
#[doc(hidden)]
pub mod rules;
#[doc(hidden)]
pub mod runtime;
mod table;
mod tables;
pub mod tracking;
pub mod transaction;
mod transport;
mod vocabulary;

pub use builder::{ClientBuilder, ConnectError, Identity};
pub use client::Client;
#[doc(hidden)]
pub use client::gate::{Entry as GateEntry, Gate, Place as GatePlace};
#[doc(hidden)]
pub use client::members::MembersError;
pub use client::metrics::{Kind, Metrics, Series};
pub use client::profile::{Profile, RetryPolicy};
pub use client::service::Service;
pub use error::{ReadError, StatusError, TableChangeError, TableError, WriteError, with_sources};
pub use pages::{Item, Pages, ScanRange};
#[doc(inline)]
pub use quoit_items as items;
pub use quoit_protocol::status::JobStatus;
pub use quoit_protocol::{Cause, Class};
#[doc(hidden)]
pub use quoit_quic::{NameResolver, ResolveError};
pub use quoit_ring::{Address, ParseAddressError, TableKind};
pub use rules::expiry_pass::SettleExpiryError;
pub use table::calls::Calls;
pub use table::change::Changed;
pub use table::conditional::ConditionError;
pub use table::context::{Context, ParseContextError};
pub use table::edit::{Edit, EditError, Edited};
pub use table::key::{IntoKey, KeyPart};
pub use table::partition::DeletePartitionError;
pub use table::resolve::{LastWriter, Max, Resolver, Union};
pub use table::session::Session;
pub use table::typed::{Format, Sibling, TypedError, TypedReading, TypedTable};
pub use table::update::{Change, UpdateError, Updated};
pub use table::{Dot, Reading, Table, Value, Written};
pub use tables::creation::{NewKind, NewTable};
pub use tables::sizes::{TableSize, TableSizes, TrackingSize};
#[doc(hidden)]
pub use transport::connection::CERTIFICATE_REFUSED;
#[doc(hidden)]
pub use transport::founding::FoundingClient;
pub use transport::runtime::new_trace_id;

#[doc(inline)]
pub use quoit_protocol::{
    AskRepair, Limits, Stage, StageKind, TraceIdError,
    activity::Activity,
    change::{ChangeIdError, KeyAction, KeyCondition},
    quota::Exceeded,
    schema::{ItemRules, index_keys, key_schema, schema_keys},
    snapshot::NodeSnapshots,
    status::NodeStatus,
};
#[doc(inline)]
pub use quoit_ring::{
    Quota, QuotaChange, Renaming, SchemaError, SchemaKey, SchemaKeyType, SchemaKeys, TableId,
    TableSchema, VnodeIndex, WallTime,
};
#[doc(inline)]
pub use quoit_session::{OperationError, Throttling, TrailEntry, calls::CallAttempt};
pub use vocabulary::{
    ChangeId, ClusterId, ClusterRecord, ConflictPolicy, DatacenterError, DatacentersError,
    DefaultTtl, Expiry, FailureCode, HybridTime, Key, Level, LevelError, NodeId, SnapshotAction,
    TableAlteration, TableOptions, TableOptionsError, TraceId, Trail,
};
