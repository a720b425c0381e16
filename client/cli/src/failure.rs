//! Errors of commands, and their exit codes. An error message is one line: what happened, what this means for
//! the data, and, if it is not obvious, what to do.

use std::error::Error;
use std::io;
use std::process::ExitCode;

use quoit_admin::{Unfit, certificate_advice, safe_text};
use quoit_client::feed::WatchError;
use quoit_client::index::IndexError;
use quoit_client::transaction::TransactionError;
use quoit_client::{
    CERTIFICATE_REFUSED, ChangeId, ConditionError, ConnectError, EditError, ReadError,
    TableChangeError, TableError, Trail, WriteError, with_sources,
};
use quoit_client::{Cause, Class};

use crate::command;

/// Why a command failed. The variant determines the exit code.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// Exit code 1: the key is absent. Nothing changed.
    #[error("{0}")]
    NotFound(String),
    /// Exit code 1: the condition of a write is false, and nothing changed; or somebody has replaced the plan of `resize`;
    /// or an index differs from its table.
    #[error("{0}")]
    ConditionFalse(String),
    /// Exit code 2: the input is invalid and will always be refused. The request was not carried out.
    #[error("{0}")]
    BadInput(String),
    /// Exit code 3: the request was certainly not carried out. It may succeed later.
    #[error("{0}")]
    NotDone(String),
    /// Exit code 4: it is unknown whether the request was carried out.
    #[error("{0}")]
    Unknown(String),
    /// Exit code 5: this client's role does not allow the request. It was not carried out.
    #[error("{0}")]
    Forbidden(String),
    /// Exit code 0: the reader closed standard output before its end (`quoit export t | head`).
    #[error("standard output was closed")]
    OutputClosed,
}

impl CommandError {
    /// Returns the error for a failure of the library. Absent keys and false conditions are for the caller to name.
    pub fn of(class: Class, text: String) -> Self {
        match class.cause {
            _ if class.is_unknown => Self::Unknown(text),
            Cause::Forbidden => Self::Forbidden(text),
            Cause::Invalid | Cause::Missing | Cause::Conflict | Cause::Unsupported => {
                Self::BadInput(text)
            }
            Cause::Closed
            | Cause::Contended
            | Cause::Overloaded
            | Cause::Throttled
            | Cause::Full
            | Cause::Unavailable
            | Cause::Damaged => Self::NotDone(text),
        }
    }

    /// Returns the program's exit code.
    pub fn exit_code(&self) -> ExitCode {
        ExitCode::from(match self {
            Self::OutputClosed => 0,
            Self::NotFound(_) | Self::ConditionFalse(_) => 1,
            Self::BadInput(_) => 2,
            Self::NotDone(_) => 3,
            Self::Unknown(_) => 4,
            Self::Forbidden(_) => 5,
        })
    }

    /// Returns the error with `prefix` before its message.
    pub fn prefixed(self, prefix: &str) -> Self {
        self.map(|text| format!("{prefix}: {text}"))
    }

    /// Returns the error with `advice` after its message.
    pub fn advised(self, advice: &str) -> Self {
        self.map(|text| format!("{text}; {advice}"))
    }

    fn map(self, change: impl FnOnce(String) -> String) -> Self {
        match self {
            Self::NotFound(text) => Self::NotFound(change(text)),
            Self::ConditionFalse(text) => Self::ConditionFalse(change(text)),
            Self::BadInput(text) => Self::BadInput(change(text)),
            Self::NotDone(text) => Self::NotDone(change(text)),
            Self::Unknown(text) => Self::Unknown(change(text)),
            Self::Forbidden(text) => Self::Forbidden(change(text)),
            Self::OutputClosed => Self::OutputClosed,
        }
    }

    /// Converts an error that occurred while writing to standard output.
    pub(crate) fn output(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::BrokenPipe {
            return Self::OutputClosed;
        }
        Self::NotDone(format!("the output cannot be written: {error}"))
    }
}

/// Returns the messages of an error and of its sources, on one line.
pub(crate) fn one_line(error: &dyn Error) -> String {
    with_sources(error).split_whitespace().collect::<Vec<_>>().join(" ")
}

impl From<ConnectError> for CommandError {
    fn from(error: ConnectError) -> Self {
        let text = one_line(&error);
        match error {
            ConnectError::File { path, source }
                if source.kind() == io::ErrorKind::NotFound && path.ends_with("client.toml") =>
            {
                Self::BadInput(format!(
                    "no cluster is known here, for {} does not exist; start one with `{quoit} up`, or \
                     name the directory of a cluster's client.toml with --client or QUOIT_CLIENT, or the cluster's \
                     secret and a node with QUOIT_SECRET_FILE and QUOIT_CONTACT",
                    path.display(),
                    quoit = command::program()
                ))
            }
            ConnectError::Unreachable(trail) if refuses_certificate(&trail) => {
                Self::NotDone(format!("{text}; {}", certificate_advice()))
            }
            ConnectError::Unreachable(_) => Self::NotDone(format!(
                "{text}; if the nodes are not running, `{quoit} up` starts those that it made; if they are, look whether \
                 the contact_points in client.toml are present members",
                quoit = command::program()
            )),
            error => Self::of(error.class(), text),
        }
    }
}

/// Whether a node has refused the certificate of this client.
pub(crate) fn refuses_certificate(trail: &Trail) -> bool {
    trail.entries.iter().any(|entry| entry.what.contains(CERTIFICATE_REFUSED))
}

/// These errors need no further advice.
macro_rules! by_class {
    ($($error:ty),*) => {$(
        impl From<$error> for CommandError {
            fn from(error: $error) -> Self {
                Self::of(error.class(), one_line(&error))
            }
        }
    )*};
}
by_class!(ReadError, WriteError, TableChangeError, WatchError);

impl From<ConditionError> for CommandError {
    fn from(error: ConditionError) -> Self {
        let text = one_line(&error);
        match error {
            ConditionError::NotMet(_) => Self::ConditionFalse(text),
            ConditionError::Unknown { id, error } => Self::Unknown(unknown_change(id, &error)),
            error => Self::of(error.class(), text),
        }
    }
}

impl From<Unfit> for CommandError {
    fn from(error: Unfit) -> Self {
        Self::BadInput(error.to_string())
    }
}

impl From<EditError> for CommandError {
    fn from(error: EditError) -> Self {
        // The reason may quote stored attributes.
        let text = safe_text(&one_line(&error)).into_owned();
        match error {
            EditError::ConditionFalse { .. } | EditError::ItemsLost { is_done: false } => {
                Self::ConditionFalse(text)
            }
            EditError::Unknown { id, error } => Self::Unknown(unknown_change(id, &error)),
            error => Self::of(error.class(), text),
        }
    }
}

impl From<TransactionError> for CommandError {
    fn from(error: TransactionError) -> Self {
        // The reason may quote stored attributes.
        let text = safe_text(&one_line(&error)).into_owned();
        match error.class() {
            class
                if class.cause == Cause::Conflict
                    && matches!(error, TransactionError::Refused(_)) =>
            {
                Self::ConditionFalse(text)
            }
            class => Self::of(class, text),
        }
    }
}

impl From<IndexError> for CommandError {
    fn from(error: IndexError) -> Self {
        let failure = Self::of(error.class(), one_line(&error));
        match error {
            IndexError::NotActive { .. } => {
                failure.advised(&format!("`{} status` shows the progress", command::client()))
            }
            _ => failure,
        }
    }
}

/// Returns the message for a change whose outcome is unknown, and the reason.
fn unknown_change(id: ChangeId, error: &WriteError) -> String {
    let reason = error.why_unknown();
    format!(
        "it is unknown whether the change is done; to find out and to do it once at most, repeat it with --repeats \
         {id} ({reason})"
    )
}

impl From<TableError> for CommandError {
    fn from(error: TableError) -> Self {
        let text = one_line(&error);
        match error {
            TableError::Unknown { ref name, .. } => missing_table(&error, name, ""),
            error => Self::of(error.class(), text),
        }
    }
}

/// The error for an unknown table, with the command that creates it. `options` is the end of this command.
pub(crate) fn missing_table(error: &TableError, name: &str, options: &str) -> CommandError {
    let (text, program, name) = (one_line(error), command::client(), command::word(name));
    CommandError::BadInput(format!(
        "{text}; make it with `{program} tables create {name}{options}`"
    ))
}

#[cfg(test)]
mod tests {
    use quoit_client::TrailEntry;
    use quoit_client::{DatacenterError, FailureCode};

    use super::*;

    #[test]
    fn outcomes_have_exit_codes_of_their_own() {
        let unknown =
            WriteError::Unknown { acknowledged: 1, required: 2, trail: Default::default() };
        assert!(matches!(CommandError::from(unknown), CommandError::Unknown(_)));
        let absent = TableError::Unknown { name: "t".into(), known: Vec::new() };
        let error = CommandError::from(absent);
        assert!(error.to_string().ends_with("make it with `quoit tables create t`"), "{error}");
        assert_eq!(error.exit_code(), ExitCode::from(2));
        let refused = ReadError::Refused {
            code: FailureCode::NotServing,
            message: "starting".into(),
            trail: Default::default(),
        };
        assert!(matches!(CommandError::from(refused), CommandError::NotDone(_)));
        let too_large = ReadError::TooLarge { what: "the key", bytes: 5_000, bytes_max: 4_096 };
        let error = CommandError::from(WriteError::Read(too_large));
        assert_eq!(error.exit_code(), ExitCode::from(2), "a later write would fail as well");
        assert!(error.to_string().starts_with("not written: "), "{error}");
    }

    #[test]
    fn a_client_whose_certificate_is_refused_is_not_advised_to_start_nodes() {
        let text = |reason: &str| {
            let entries =
                vec![TrailEntry { node: None, what: format!("at 127.0.0.1:7101: {reason}") }];
            CommandError::from(ConnectError::Unreachable(Trail { attempts: 0, entries }))
                .to_string()
        };
        let silent = text("did not answer in time");
        assert!(silent.contains("`quoit up` starts those that it made"), "{silent}");
        assert!(
            silent.contains("contact_points"),
            "the nodes may run, and the address be wrong: {silent}"
        );
        let refused = text(&format!("{CERTIFICATE_REFUSED}it was revoked"));
        assert!(
            refused.contains("it was revoked") && refused.ends_with("`quoit ca issue`"),
            "{refused}"
        );
    }

    #[test]
    fn each_outcome_of_a_conditional_write_has_its_exit_code() {
        let digits = "00112233445566778899aabbccddeeff0011223344556677";
        let id = digits.parse().expect("it has 48 hexadecimal digits");
        let trail = Trail::default();
        let unknown = WriteError::Unknown { acknowledged: 1, required: 2, trail: trail.clone() };
        let why = "it has the policy latest".to_owned();
        for (error, code, part) in [
            (ConditionError::NotPromised { table: "t".to_owned(), why }, 2, "the policy latest"),
            (ConditionError::Write(WriteError::Timeout { trail }), 3, "not written"),
            (ConditionError::Unknown { id, error: unknown }, 4, digits),
            (ConditionError::Unknown { id, error: WriteError::Closed }, 4, "--repeats"),
        ] {
            let error = CommandError::from(error);
            assert_eq!(error.exit_code(), ExitCode::from(code), "{error}");
            assert!(error.to_string().contains(part), "{error}");
        }
        let not_met = CommandError::ConditionFalse("it holds another value".to_owned());
        assert_eq!(not_met.exit_code(), ExitCode::from(1));
    }

    #[test]
    fn only_an_unreachable_datacenter_may_answer_later() {
        let name = || "dc3".to_owned();
        let not_set = DatacenterError::NotSet { level: quoit_client::Level::LocalOne };
        for (error, code, part) in [
            (not_set, 2, "--datacenter"),
            (DatacenterError::Unknown { name: name() }, 2, "no datacenter \"dc3\""),
            (DatacenterError::Unreachable { name: name() }, 3, "no node of datacenter dc3"),
        ] {
            let errors = [
                CommandError::from(ReadError::Datacenter(error.clone())),
                CommandError::from(WriteError::Datacenter(error)),
            ];
            for error in errors {
                assert_eq!(error.exit_code(), ExitCode::from(code), "{error}");
                assert!(error.to_string().contains(part), "{error}");
            }
        }
    }

    #[test]
    fn an_error_is_one_line_with_its_sources() {
        let error = WriteError::Read(ReadError::Closed);
        assert_eq!(
            one_line(&error),
            "not written: what is to be replaced could not be read: the client was closed before \
             the read was answered"
        );
    }

    #[test]
    fn a_write_that_was_not_begun_does_not_count_who_acknowledged_it() {
        let trail = Default::default();
        let error = WriteError::Unavailable { acknowledged: 0, required: 3, trail };
        let text = CommandError::from(error).to_string();
        let begins = "not written: the 3 replicas that the write level needs are not available (";
        assert!(text.starts_with(begins), "{text}");
    }
}
