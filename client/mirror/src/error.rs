//! Why a mirror stops, and its exit codes.

use quoit_admin::safe_text;
use quoit_cli::CommandError;
use quoit_dynamodb_client::Refusal;

use crate::service::Side;

#[derive(Debug, thiserror::Error)]
pub(crate) enum MirrorError {
    /// The arguments, the tables or the state file allow no mirror. The user must change one of them.
    #[error("{0}")]
    Refused(String),
    /// The stream may lack changes that the target needs. Only a new copy helps.
    #[error("{0}")]
    Gap(String),
    /// The tables differ, and the mirror may not repair that.
    #[error("{0}")]
    Differs(String),
    /// An endpoint or the disk has failed. The same command continues.
    #[error("{0}")]
    Failed(String),
    /// An endpoint has refused a call, and would refuse a repetition.
    #[error("{side} has refused {operation}: {refusal}")]
    Call { side: Side, operation: &'static str, refusal: Refusal },
    /// A result cannot be written.
    #[error(transparent)]
    Output(CommandError),
}

impl MirrorError {
    /// Adds what the user must do about the refusal of a call.
    pub(crate) fn advised(self, advice: &str) -> Self {
        match self {
            Self::Call { .. } => Self::Refused(format!("{self}; {advice}")),
            other => other,
        }
    }

    /// Whether an endpoint has answered with this error, such as `ResourceNotFound`.
    pub(crate) fn is(&self, name: &str) -> bool {
        matches!(self, Self::Call { refusal, .. } if refusal.name() == name)
    }
}

impl From<MirrorError> for CommandError {
    fn from(error: MirrorError) -> Self {
        // Messages repeat texts of servers and of files.
        let text = safe_text(&error.to_string()).into_owned();
        match error {
            MirrorError::Refused(_) | MirrorError::Gap(_) => Self::BadInput(text),
            MirrorError::Call { side, refusal, .. } if refusal.is_forbidden() => {
                let prefix = side.variable_prefix();
                Self::Forbidden(format!(
                    "{text} (the access key is taken from --{}-profile, or from {prefix}_AWS_ACCESS_KEY_ID and \
                     {prefix}_AWS_SECRET_ACCESS_KEY)",
                    prefix.to_lowercase()
                ))
            }
            MirrorError::Call { refusal, .. } if refusal.name() == "Validation" => {
                Self::BadInput(text)
            }
            MirrorError::Call { .. } | MirrorError::Failed(_) => Self::NotDone(text),
            MirrorError::Differs(_) => Self::ConditionFalse(text),
            MirrorError::Output(error) => error,
        }
    }
}
