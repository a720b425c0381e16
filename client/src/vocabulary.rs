//! Types of other packages that this library's functions take or return, re-exported with examples.

/// Id of a change in a `register` table, for [`Table::repeating`](crate::Table::repeating). As text, it is 48
/// hexadecimal digits.
///
/// ```
/// use quoit_client::ChangeId;
///
/// let text = "00112233445566778899aabbccddeeff0011223344556677";
/// let id: ChangeId = text.parse()?;
/// assert_eq!(id.to_string(), text);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(inline)]
pub use quoit_protocol::change::ChangeId;

/// When a written value expires, for [`Profile::expiry`](crate::Profile::expiry).
///
/// ```
/// # quoit_sandbox::with_table(async |carts| {
/// use std::time::Duration;
///
/// use quoit_client::Expiry;
///
/// carts.clone().with_ttl(Duration::from_secs(60)).replace("alice", "3 apples").await?;
/// let alice = carts.get("alice").await?.siblings.remove(0);
/// // The copy expires at the same time, to the millisecond.
/// let copies = carts.clone().with_expiry(Expiry::from(alice.expires));
/// copies.replace("bob", alice.bytes).await?;
/// let bob = carts.get("bob").await?.siblings.remove(0);
/// assert_eq!(bob.expires.map(|time| time.wall()), alice.expires.map(|time| time.wall()));
/// # Ok(()) });
/// ```
#[doc(inline)]
pub use quoit_protocol::Expiry;

/// Reason of a refusal, in the errors of most operations.
///
/// ```
/// # quoit_sandbox::with_client(async |client| {
/// use quoit_client::{FailureCode, NodeId, SnapshotAction};
///
/// let action = SnapshotAction::Delete { name: "monday".to_owned() };
/// let error = client.snapshots(NodeId(1), action).await.unwrap_err();
/// assert_eq!(error.refusal().map(|(code, _)| code), Some(FailureCode::Invalid));
/// # Ok(()) });
/// ```
#[doc(inline)]
pub use quoit_protocol::FailureCode;

/// Key of an item. [`IntoKey`](crate::IntoKey) creates one from texts and pairs.
///
/// ```
/// # quoit_sandbox::with_table(async |carts| {
/// use quoit_client::Key;
///
/// let key = Key { partition: "alice".into(), sort: "monday".into() };
/// carts.replace(&key, "3 apples").await?;
/// assert!(!carts.get(("alice", "monday")).await?.is_absent());
/// # Ok(()) });
/// ```
#[doc(inline)]
pub use quoit_protocol::Key;

/// Id of a trace, in the format that other programs use too.
///
/// ```
/// use quoit_client::TraceId;
///
/// // The format of OpenTelemetry.
/// let id: TraceId = "0af7651916cd43dd8448eb211c80319c".parse()?;
/// assert_eq!(id.to_string(), "0af7651916cd43dd8448eb211c80319c");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(inline)]
pub use quoit_protocol::TraceId;

/// Action of [`Client::snapshots`](crate::Client::snapshots).
///
/// ```
/// # quoit_sandbox::with_client(async |client| {
/// use quoit_client::{NodeId, SnapshotAction};
///
/// let action = SnapshotAction::Create { name: "monday".to_owned() };
/// assert_eq!(client.snapshots(NodeId(1), action).await?.snapshots.len(), 1);
/// # Ok(()) });
/// ```
#[doc(inline)]
pub use quoit_protocol::snapshot::SnapshotAction;

/// Id of a cluster.
///
/// ```
/// use quoit_client::ClusterId;
///
/// let id: ClusterId = "00112233445566778899aabbccddeeff".parse()?;
/// assert_eq!(id.to_string(), "00112233445566778899aabbccddeeff");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(inline)]
pub use quoit_ring::ClusterId;

/// The members of the cluster, the owners of the keys, and the tables.
///
/// ```
/// # quoit_sandbox::with_client(async |client| {
/// use quoit_client::ClusterRecord;
///
/// let record: &ClusterRecord = &client.record();
/// let names: Vec<_> = record.tables.iter().map(|table| table.name.as_str()).collect();
/// assert_eq!((record.members.len(), names), (1, vec!["carts"]));
/// # Ok(()) });
/// ```
#[doc(inline)]
pub use quoit_ring::ClusterRecord;

/// What a table does with concurrent writes of a key. [`Table`](crate::Table) says when to choose which policy.
///
/// ```
/// # quoit_sandbox::with_table(async |carts| {
/// use quoit_client::{ConflictPolicy, Context};
///
/// assert_eq!(carts.definition().options.policy, ConflictPolicy::Siblings);
/// carts.put("alice", "3 apples", &Context::none()).await?;
/// carts.put("alice", "3 pears", &Context::none()).await?;
/// assert_eq!(carts.get("alice").await?.siblings.len(), 2);
/// # Ok(()) });
/// ```
#[doc(inline)]
pub use quoit_ring::ConflictPolicy;

/// Time of a write: a wall-clock time with a counter, so that it never goes backwards.
///
/// ```
/// # quoit_sandbox::with_table(async |carts| {
/// use std::time::{Duration, SystemTime};
///
/// carts.replace("alice", "3 apples").await?;
/// let written = carts.get("alice").await?.siblings[0].written;
/// let at = SystemTime::UNIX_EPOCH + Duration::from_millis(written.wall().0);
/// assert!(at <= SystemTime::now() + Duration::from_secs(1));
/// # Ok(()) });
/// ```
#[doc(inline)]
pub use quoit_ring::HybridTime;

/// Consistency level of a read or a write.
///
/// ```
/// use quoit_client::Level;
///
/// // Two of three replicas: each read meets each write on at least one of them.
/// assert_eq!(Level::Quorum.required(3)?, 2);
/// assert!(Level::Exactly(4).required(3).is_err());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(inline)]
pub use quoit_ring::Level;

/// Id of a node.
///
/// ```
/// use quoit_client::NodeId;
///
/// assert_eq!("n7".parse::<NodeId>()?, NodeId(7));
/// assert_eq!(NodeId(7).to_string(), "n7");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(inline)]
pub use quoit_ring::NodeId;

/// Options of a table, for [`Client::create_table`](crate::Client::create_table).
///
/// ```
/// # quoit_sandbox::with_client(async |client| {
/// use quoit_client::TableOptions;
///
/// let options = TableOptions { replication: 1, ttl_ms: Some(60_000), ..TableOptions::default() };
/// client.create_table("visits", options).await?;
/// let visits = client.table("visits").await?;
/// visits.replace("alice", "1").await?;
/// assert!(visits.get("alice").await?.siblings[0].expires.is_some());
/// # Ok(()) });
/// ```
#[doc(inline)]
pub use quoit_ring::TableOptions;

/// Changes of a table's options, for [`Client::alter_table`](crate::Client::alter_table).
///
/// ```
/// # quoit_sandbox::with_client(async |client| {
/// use quoit_client::{Level, TableAlteration};
///
/// let read_at_one = TableAlteration { read_level: Some(Level::One), ..TableAlteration::default() };
/// client.alter_table("carts", read_at_one).await?;
/// assert_eq!(client.table("carts").await?.levels(), (Level::One, Level::Quorum));
/// # Ok(()) });
/// ```
#[doc(inline)]
pub use quoit_ring::TableAlteration;

/// Time to live of values whose write does not specify one.
///
/// ```
/// # quoit_sandbox::with_client(async |client| {
/// use quoit_client::{DefaultTtl, TableAlteration};
///
/// for (ttl, ttl_ms) in [(DefaultTtl::Milliseconds(60_000), Some(60_000)), (DefaultTtl::Forever, None)] {
///     let alteration = TableAlteration { ttl: Some(ttl), ..TableAlteration::default() };
///     let record = client.alter_table("carts", alteration).await?;
///     assert_eq!(record.table("carts").unwrap().options.ttl_ms, ttl_ms);
/// }
/// # Ok(()) });
/// ```
#[doc(inline)]
pub use quoit_ring::DefaultTtl;

/// The attempts of a request, and why they failed.
///
/// ```
/// # quoit_sandbox::with_table(async |carts| {
/// use quoit_client::Trail;
///
/// let trail: Trail = carts.get("alice").await?.service.trail;
/// assert!(trail.attempts >= 1);
/// assert_eq!(Trail::default().to_string(), "nothing was sent");
/// # Ok(()) });
/// ```
#[doc(inline)]
pub use quoit_session::Trail;

/// Why a table cannot offer a level.
///
/// ```
/// # quoit_sandbox::with_table(async |carts| {
/// use quoit_client::{Level, LevelError, ReadError};
///
/// // The table has one replica of each key.
/// let outcome = carts.with_read_level(Level::Two).get("alice").await;
/// let error = LevelError::MoreThanReplicas { asked: 2, replication: 1 };
/// assert_eq!(outcome, Err(ReadError::Level(error)));
/// # Ok(()) });
/// ```
#[doc(inline)]
pub use quoit_ring::LevelError;

/// Why a table cannot have these options.
///
/// ```
/// # quoit_sandbox::with_client(async |client| {
/// use quoit_client::{TableChangeError, TableOptions, TableOptionsError};
///
/// let outcome = client.create_table("my carts", TableOptions::default()).await;
/// let error = TableOptionsError::Name("my carts".to_owned());
/// assert_eq!(outcome, Err(TableChangeError::Options(error)));
/// # Ok(()) });
/// ```
#[doc(inline)]
pub use quoit_ring::TableOptionsError;

/// Why a table cannot have these numbers of replicas in the datacenters.
///
/// ```
/// # quoit_sandbox::with_client(async |client| {
/// use quoit_client::{DatacentersError, TableChangeError, TableOptions};
///
/// let numbers = [("london", 0)];
/// let outcome = client.create_table_in_datacenters("t", TableOptions::default(), numbers).await;
/// let Err(TableChangeError::Datacenters(error)) = outcome else { panic!("{outcome:?}") };
/// assert!(matches!(error, DatacentersError::Unknown { .. }));
/// # Ok(()) });
/// ```
#[doc(inline)]
pub use quoit_ring::DatacentersError;

/// Why a request at a local level was not sent, in a cluster whose datacenters count separately.
///
/// ```
/// use quoit_client::{DatacenterError, Level};
///
/// let error = DatacenterError::NotSet { level: Level::LocalQuorum };
/// assert!(error.to_string().starts_with("local-quorum asks the client's datacenter"));
/// ```
#[doc(inline)]
pub use quoit_session::DatacenterError;
