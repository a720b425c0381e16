//! Errors of the operations: one enum for each operation. Each variant says what the error means for the data.

mod class;
mod status;

use quoit_protocol::FailureCode;
use quoit_protocol::schema::SchemaRefusal;
use quoit_ring::{DatacentersError, LevelError, SchemaError, TableOptionsError};
use quoit_session::{DatacenterError, OperationError, Trail};

pub use status::StatusError;

/// Formats an error and its sources, for people. `Display` leaves out the source of an error. `Debug` includes it,
/// so that a program may return these errors from `main`.
///
/// ```
/// let error = quoit_client::ClientBuilder::from_directory("/none").unwrap_err();
/// let text = quoit_client::with_sources(&error);
/// assert!(text.starts_with("/none/client.toml cannot be read: "));
/// ```
#[doc(inline)]
pub use quoit_ring::with_sources;

quoit_ring::debug_as_sentence!(
    ReadError,
    WriteError,
    TableError,
    TableChangeError,
    StatusError,
    crate::ConnectError,
    crate::ConditionError,
    crate::DeletePartitionError,
    crate::EditError,
    crate::SettleExpiryError,
    crate::UpdateError,
    crate::TypedError,
    crate::ParseContextError,
    crate::blocking::BlockingError,
    crate::large::LargeReadError,
    crate::large::LargeTablesError,
    crate::large::LargeWriteError,
    crate::large::SweepError,
    crate::transaction::TransactionError,
);

/// Why a read failed. Reads never change data, so each may be repeated.
///
/// ```
/// # quoit_sandbox::with_table(async |carts| {
/// use quoit_client::ReadError;
///
/// match carts.get("k".repeat(5_000)).await {
///     Err(ReadError::TooLarge { bytes_max, .. }) => assert_eq!(bytes_max, 4_096),
///     other => panic!("{other:?}"),
/// }
/// # Ok(()) });
/// ```
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// Nothing was sent: this client has too many requests in flight. Wait until some have completed.
    #[error(
        "{in_flight_max} requests are in flight already; wait for some of them, or raise the client's limit"
    )]
    Overloaded {
        /// Maximum number of requests in flight.
        in_flight_max: usize,
    },
    /// Nothing was sent: a key is longer than the cluster allows. Repeating does not help.
    #[error("{what} has {bytes} bytes, but the cluster takes at most {bytes_max}")]
    TooLarge {
        /// The part that is too large.
        what: &'static str,
        /// Length of this part, in bytes.
        bytes: usize,
        /// The limit in bytes.
        bytes_max: usize,
    },
    /// Nothing was sent: the table cannot offer this level.
    #[error("this read level is not possible: {0}")]
    Level(LevelError),
    /// Nothing was read: a local level needs a node in the client's datacenter. The error says what to do.
    #[error("{0}")]
    Datacenter(DatacenterError),
    /// The table was dropped after its handle was created.
    #[error("the cluster has no table {table:?} any more")]
    UnknownTable {
        /// Name of the table.
        table: String,
    },
    /// No node answered before the deadline. Repeat the read, if necessary with a longer timeout.
    #[error("the read was not answered in time ({trail})")]
    Timeout {
        /// The attempts.
        trail: Trail,
    },
    /// No node can be reached. Check the network, the nodes and the addresses.
    #[error("no node of the cluster can be reached ({trail})")]
    Unreachable {
        /// The attempts.
        trail: Trail,
    },
    /// Fewer replicas answered than the level requires. Wait until more are available, or lower the level.
    #[error("the read level needs {required} replicas, but only {answered} answered ({trail})")]
    Unavailable {
        /// Number of replicas that answered.
        answered: u8,
        /// Number of replicas that the level requires.
        required: u8,
        /// The attempts.
        trail: Trail,
    },
    /// This client's role does not allow the read. Ask the operator of the cluster for another role.
    #[error("{message}")]
    Forbidden {
        /// The roles that would suffice, and who can assign them, as text for people.
        message: String,
    },
    /// A node refused the read for another reason, which its message explains.
    #[error("the read was refused: {message} ({})", trail.without(message))]
    Refused {
        /// The reason.
        code: FailureCode,
        /// The node's explanation, as text for people.
        message: String,
        /// The earlier attempts.
        trail: Trail,
    },
    /// Every answer contained a value that does not match its checksum, so no value is returned. The value was
    /// damaged on the replicas or in transit.
    #[error("the value is damaged: its checksum is wrong in every answer ({trail})")]
    Damaged {
        /// The attempts.
        trail: Trail,
    },
    /// The client was closed before the answer.
    #[error("the client was closed before the read was answered")]
    Closed,
}

impl ReadError {
    /// Always `false`: a read cannot have changed anything.
    pub fn is_unknown(&self) -> bool {
        false
    }

    /// Number of replicas that answered, if a node has reported it.
    pub fn answered(&self) -> Option<u8> {
        match self {
            Self::Unavailable { answered, .. } => Some(*answered),
            _ => None,
        }
    }

    /// Number of replicas that the level requires, if a node has reported it.
    pub fn required(&self) -> Option<u8> {
        match self {
            Self::Unavailable { required, .. } => Some(*required),
            _ => None,
        }
    }

    #[doc(hidden)]
    pub fn from_session(error: OperationError, table: &str) -> Self {
        match error {
            OperationError::Overloaded { in_flight_max } => Self::Overloaded { in_flight_max },
            OperationError::TooLarge { what, bytes, bytes_max } => {
                Self::TooLarge { what, bytes, bytes_max }
            }
            OperationError::Level(error) => Self::Level(error),
            OperationError::Datacenter(error) => Self::Datacenter(error),
            OperationError::UnknownTable(_) => Self::UnknownTable { table: table.to_owned() },
            OperationError::Timeout { trail } | OperationError::Unknown { trail, .. } => {
                Self::Timeout { trail }
            }
            OperationError::Unreachable { trail } => Self::Unreachable { trail },
            OperationError::UnknownNode(_) => Self::Unreachable { trail: Trail::default() },
            OperationError::Refused { failure, trail } => match failure.code {
                FailureCode::UnknownTable => Self::UnknownTable { table: table.to_owned() },
                FailureCode::Unavailable => Self::Unavailable {
                    answered: failure.answered,
                    required: failure.required,
                    trail,
                },
                FailureCode::Forbidden => Self::Forbidden { message: failure.message },
                code => Self::Refused { code, message: failure.message, trail },
            },
            OperationError::Damaged { trail } => Self::Damaged { trail },
        }
    }
}

/// Why a write or a delete was not confirmed. After [`WriteError::Unknown`] and [`WriteError::Closed`], it may be
/// done nonetheless. After all other errors, it is certainly not done.
///
/// ```
/// # quoit_sandbox::with_table(async |carts| {
/// use quoit_client::{Context, WriteError};
///
/// match carts.put("alice", vec![0; 5 << 20], &Context::none()).await {
///     Err(WriteError::TooLarge { bytes_max, .. }) => assert_eq!(bytes_max, 4 << 20),
///     other => panic!("{other:?}"),
/// }
/// # Ok(()) });
/// ```
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError {
    /// Not done: this client has too many requests in flight. Wait until some have completed.
    #[error(
        "not written: {in_flight_max} requests are in flight already; wait for some of them, or raise the client's limit"
    )]
    Overloaded {
        /// Maximum number of requests in flight.
        in_flight_max: usize,
    },
    /// Not done: a part is larger than the cluster allows. Repeating does not help.
    #[error("not written: {what} has {bytes} bytes, but the cluster takes at most {bytes_max}")]
    TooLarge {
        /// The part that is too large.
        what: &'static str,
        /// Length of this part, in bytes.
        bytes: usize,
        /// The limit in bytes.
        bytes_max: usize,
    },
    /// Not done: the table cannot offer this level.
    #[error("not written: this write level is not possible: {0}")]
    Level(LevelError),
    /// Not done: a local level needs a node in the client's datacenter. The error says what to do.
    #[error("not written: {0}")]
    Datacenter(DatacenterError),
    /// Not done: the table was dropped after its handle was created.
    #[error("not written: the cluster has no table {table:?} any more")]
    UnknownTable {
        /// Name of the table.
        table: String,
    },
    /// Not done: no node accepted the write before the deadline. It may be repeated.
    #[error("not written: no node took the write in time ({trail})")]
    Timeout {
        /// The attempts.
        trail: Trail,
    },
    /// Not done: no node can be reached.
    #[error("not written: no node of the cluster can be reached ({trail})")]
    Unreachable {
        /// The attempts.
        trail: Trail,
    },
    /// Not done: fewer replicas can be reached than the level requires. Wait until more are available, or lower the
    /// level.
    #[error(
        "not written: the {required} replicas that the write level needs are not available ({trail})"
    )]
    Unavailable {
        /// Number of replicas that acknowledged: 0, because the write was sent to none.
        acknowledged: u8,
        /// Number of replicas that the level requires.
        required: u8,
        /// The attempts.
        trail: Trail,
    },
    /// Not done: the key has the maximum number of siblings. Read it, and write with the context.
    #[error("not written: {message}")]
    TooManySiblings {
        /// The node's explanation, as text for people.
        message: String,
    },
    /// Not done: the write has the context of a read, but would replace values that this context does not cover.
    /// Use a `siblings` table, a conditional write in a `register` table, or [`Context::none`](crate::Context::none).
    #[error(
        "not written: the table {table} has the policy {policy}, in which a write replaces any value, whatever its \
         context is; {}",
        keeper_of_contexts(*policy)
    )]
    Context {
        /// Name of the table.
        table: String,
        /// `latest` or `register`.
        policy: quoit_ring::ConflictPolicy,
    },
    /// Not done: this client's role does not allow the write. Ask the operator of the cluster for another role.
    #[error("not written: {message}")]
    Forbidden {
        /// The roles that would suffice, and who can assign them, as text for people.
        message: String,
    },
    /// Not done: a node refused the write for another reason, which its message explains.
    #[error("not written: {message} ({})", trail.without(message))]
    Refused {
        /// The reason.
        code: FailureCode,
        /// The node's explanation, as text for people.
        message: String,
        /// The earlier attempts.
        trail: Trail,
    },
    /// The write may already be done, may be done later, or never. Read the key to find out, or repeat the write if
    /// that does no harm. The library itself repeats writes that are marked idempotent.
    #[error(
        "it is not known whether the write is done{} ({trail}); read the key before you write again",
        holders(*acknowledged, *required)
    )]
    Unknown {
        /// Number of replicas that are known to have acknowledged.
        acknowledged: u8,
        /// Number of replicas that must acknowledge; 0 if no node has reported it.
        required: u8,
        /// The attempts.
        trail: Trail,
    },
    /// The client was closed before the answer. The write may be done, now or later.
    #[error(
        "the client was closed before the write was answered; it is not known whether it is done"
    )]
    Closed,
    /// Not done: [`replace`](crate::Table::replace) could not read the values that it should replace.
    #[error("not written: what is to be replaced could not be read")]
    Read(#[source] ReadError),
}

impl WriteError {
    /// Whether the write may be done nonetheless, now or later.
    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown { .. } | Self::Closed)
    }

    /// The cause of an unknown outcome, without the advice to read the key. For callers that repeat the write instead.
    pub fn why_unknown(&self) -> String {
        match self {
            Self::Unknown { trail, .. } => trail.to_string(),
            other => format!("this attempt: {}", with_sources(other)),
        }
    }

    /// Number of replicas that are known to have acknowledged, if a node has reported it.
    pub fn acknowledged(&self) -> Option<u8> {
        match self {
            Self::Unknown { acknowledged, required, .. }
            | Self::Unavailable { acknowledged, required, .. } => {
                (*required > 0).then_some(*acknowledged)
            }
            _ => None,
        }
    }

    /// Number of replicas that the level requires, if a node has reported it.
    pub fn required(&self) -> Option<u8> {
        match self {
            Self::Unknown { required, .. } | Self::Unavailable { required, .. } => {
                (*required > 0).then_some(*required)
            }
            _ => None,
        }
    }

    #[doc(hidden)]
    pub fn from_session(error: OperationError, table: &str) -> Self {
        match error {
            OperationError::Overloaded { in_flight_max } => Self::Overloaded { in_flight_max },
            OperationError::TooLarge { what, bytes, bytes_max } => {
                Self::TooLarge { what, bytes, bytes_max }
            }
            OperationError::Level(error) => Self::Level(error),
            OperationError::Datacenter(error) => Self::Datacenter(error),
            OperationError::UnknownTable(_) => Self::UnknownTable { table: table.to_owned() },
            OperationError::Timeout { trail } | OperationError::Damaged { trail } => {
                Self::Timeout { trail }
            }
            OperationError::Unreachable { trail } => Self::Unreachable { trail },
            OperationError::UnknownNode(_) => Self::Unreachable { trail: Trail::default() },
            OperationError::Refused { failure, trail } => match failure.code {
                FailureCode::UnknownTable => Self::UnknownTable { table: table.to_owned() },
                FailureCode::TooManySiblings => Self::TooManySiblings { message: failure.message },
                FailureCode::Unavailable => Self::Unavailable {
                    acknowledged: failure.answered,
                    required: failure.required,
                    trail,
                },
                FailureCode::Forbidden => Self::Forbidden { message: failure.message },
                code => Self::Refused { code, message: failure.message, trail },
            },
            OperationError::Unknown { acknowledged, required, trail } => {
                Self::Unknown { acknowledged, required, trail }
            }
        }
    }
}

/// Says what protects values that a writer has not read, for a table whose policy ignores contexts.
fn keeper_of_contexts(policy: quoit_ring::ConflictPolicy) -> &'static str {
    if policy == quoit_ring::ConflictPolicy::Register {
        "to write only if nothing has changed, make it a condition (--if-context, put_if_context; by HTTP, the ETag \
         in the header If-Match, or if_context in a batch)"
    } else {
        "leave the context out, or create a table with the policy siblings, which replaces exactly what was read, or \
         with the policy register, which has conditions"
    }
}

/// Says how many replicas have a write whose outcome is unknown. Says nothing if no node has reported it.
fn holders(acknowledged: u8, required: u8) -> String {
    match required {
        0 => String::new(),
        _ => format!(": {acknowledged} of {required} replicas are known to have it"),
    }
}

/// Why a table cannot be opened. Nothing was changed.
///
/// ```
/// # quoit_sandbox::with_client(async |client| {
/// use quoit_client::TableError;
///
/// match client.table("shoes").await {
///     Err(TableError::Unknown { known, .. }) => assert_eq!(known, ["carts"]),
///     other => panic!("{other:?}"),
/// }
/// # Ok(()) });
/// ```
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TableError {
    /// The cluster has no table with this name, according to its newest record. Create the table first.
    #[error("the cluster has no table {name:?}; it has {}", names(.known))]
    Unknown {
        /// The requested name.
        name: String,
        /// The existing tables.
        known: Vec<String>,
    },
    /// The cluster record, which lists the tables, could not be read, or the client has no role for a table with this name.
    #[error("the table could not be looked up")]
    Record(#[source] ReadError),
}

fn names(known: &[String]) -> String {
    if known.is_empty() { "none".to_owned() } else { known.join(", ") }
}

/// Why a change of the tables was not confirmed.
///
/// ```
/// # quoit_sandbox::with_client(async |client| {
/// use quoit_client::{TableChangeError, TableOptions};
///
/// // The default is three replicas, but this cluster has only one node.
/// let outcome = client.create_table("shelves", TableOptions::default()).await;
/// assert!(matches!(outcome, Err(TableChangeError::Options(_))));
/// # Ok(()) });
/// ```
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TableChangeError {
    /// The cluster does not support these options; nothing was sent.
    #[error("the table cannot have these options: {0}")]
    Options(TableOptionsError),
    /// The table cannot have these numbers of replicas in the datacenters; nothing was sent.
    #[error("the table cannot have these replicas: {0}")]
    Datacenters(DatacentersError),
    /// The table cannot have this schema; nothing was sent.
    #[error("the table cannot have this schema: {0}")]
    Schema(SchemaError),
    /// Nothing was changed: a table with a schema was to be created, or a table was to be restored, and another table has the new name.
    #[error("the tables were not changed: {}", SchemaRefusal::Exists.text())]
    Exists,
    /// Nothing was changed: the schema that was to be replaced is not the table's present one.
    #[error("the tables were not changed: {}", SchemaRefusal::Changed.text())]
    SchemaChanged,
    /// Nothing was changed: the cluster has no room for a further table with a schema, or for a larger schema.
    #[error("the tables were not changed: {}", SchemaRefusal::Full.text())]
    Full,
    /// Nothing was changed: this client's role does not allow it. Ask the operator of the cluster for another role.
    #[error("the tables were not changed: {message}")]
    Forbidden {
        /// The roles that would suffice, and who can assign them, as text for people.
        message: String,
    },
    /// Nothing was changed: a node refused, for example because a table with this name and other options exists.
    #[error("the tables were not changed: {message} ({})", trail.without(message))]
    Refused {
        /// The reason.
        code: FailureCode,
        /// The node's explanation, as text for people.
        message: String,
        /// The earlier attempts.
        trail: Trail,
    },
    /// Nothing was changed: the cluster has no table with this name.
    #[error("the cluster has no table {table:?}")]
    UnknownTable {
        /// Name of the table.
        table: String,
    },
    /// Nothing was changed: the request could not be sent, or not in time.
    #[error("the tables were not changed: {0}")]
    NotSent(OperationError),
    /// The change may be done, now or later. Check the cluster record before you repeat it.
    #[error(
        "it is not known whether the tables were changed ({trail}); list the tables before you try again"
    )]
    Unknown {
        /// The attempts.
        trail: Trail,
    },
    /// The client was closed before the answer. The change may be done, now or later.
    #[error(
        "the client was closed before the change was answered; it is not known whether it is done"
    )]
    Closed,
}

impl TableChangeError {
    /// Whether the change may be done nonetheless, now or later.
    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown { .. } | Self::Closed)
    }

    #[doc(hidden)]
    pub fn from_session(error: OperationError, table: &str) -> Self {
        match error {
            OperationError::Unknown { trail, .. } => Self::Unknown { trail },
            OperationError::Refused { failure, trail } => match failure.code {
                FailureCode::UnknownTable => Self::UnknownTable { table: table.to_owned() },
                FailureCode::Forbidden => Self::Forbidden { message: failure.message },
                code => match SchemaRefusal::of_text(&failure.message) {
                    Some(SchemaRefusal::Exists) => Self::Exists,
                    Some(SchemaRefusal::Changed) => Self::SchemaChanged,
                    Some(SchemaRefusal::Full) => Self::Full,
                    None => Self::Refused { code, message: failure.message, trail },
                },
            },
            other => Self::NotSent(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use quoit_protocol::Failure;
    use quoit_ring::{HybridTime, NodeId};
    use quoit_session::TrailEntry;

    use super::*;
    use crate::{ConnectError, UpdateError};

    const WHY: &str = "a table exists with other options";

    /// The session's error after a node's refusal.
    fn refused() -> OperationError {
        let failure = Failure {
            code: FailureCode::Invalid,
            unknown: false,
            answered: 0,
            required: 0,
            retry_after_ms: 0,
            message: WHY.to_owned(),
            time: HybridTime::ZERO,
        };
        let entry = TrailEntry { node: Some(NodeId(1)), what: format!("refused (Invalid): {WHY}") };
        OperationError::Refused { failure, trail: Trail { attempts: 1, entries: vec![entry] } }
    }

    #[test]
    fn a_refusal_is_said_once() {
        let errors: [&dyn std::error::Error; 5] = [
            &refused(),
            &ReadError::from_session(refused(), "carts"),
            &WriteError::from_session(refused(), "carts"),
            &TableChangeError::from_session(refused(), "carts"),
            &StatusError::from_session(refused(), NodeId(1)),
        ];
        for error in errors {
            let text = with_sources(error);
            assert_eq!(text.matches(WHY).count(), 1, "{text}");
            assert!(text.contains("n1"), "{text}");
        }
    }

    #[test]
    fn an_unknown_outcome_counts_replicas_only_if_a_node_has_reported_them() {
        let outcome = |required| {
            let trail = Trail { attempts: 1, entries: Vec::new() };
            let error = WriteError::Unknown { acknowledged: 0, required, trail };
            (error.to_string(), error.acknowledged().zip(error.required()))
        };
        let (text, counts) = outcome(2);
        assert!(text.contains("is done: 0 of 2 replicas are known to have it ("), "{text}");
        assert_eq!(counts, Some((0, 2)));
        let (text, counts) = outcome(0);
        assert!(text.contains("is done ("), "{text}");
        assert_eq!(counts, None);
    }

    #[test]
    fn a_program_that_returns_an_error_from_main_prints_a_sentence() {
        let error = UpdateError::Read(ReadError::Closed);
        let sentence = "not updated: the client was closed before the read was answered";
        assert_eq!(format!("{error:?}"), sentence);
        let source = std::io::Error::other("it is locked");
        let error = ConnectError::File { path: "client.toml".into(), source };
        let boxed: Box<dyn std::error::Error> = error.into();
        assert_eq!(format!("{boxed:?}"), "client.toml cannot be read: it is locked");
    }
}
