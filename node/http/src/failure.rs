//! Converts the errors of the gateway and of the client library into HTTP problems.
//!
//! A write whose outcome is unknown always gets status 504 with `"outcome": "unknown"`. A write that is certainly not
//! done never gets that outcome.

use quoit_admin::Unfit;
use quoit_admin::fields::Unreadable;
use quoit_client::{Cause, Class};
use quoit_client::{
    ConditionError, FailureCode, ReadError, SchemaError, TableChangeError, TableError,
    TableOptionsError, WriteError, with_sources,
};
use quoit_gateway::Refusal;

use crate::problem::{Kind, Problem, WriteOutcome};
use crate::tag;

/// The kind of problem for a failure that has no special one.
pub(crate) fn kind_of(class: Class) -> Kind {
    match class.cause {
        _ if class.is_unknown => Kind::UnknownOutcome,
        Cause::Invalid => Kind::CannotBeHad,
        Cause::Forbidden => Kind::Forbidden,
        Cause::Missing => Kind::UnknownTable,
        Cause::Conflict => Kind::PreconditionFailed,
        Cause::Unsupported => Kind::Internal,
        Cause::Overloaded => Kind::Overloaded,
        Cause::Throttled => Kind::Throttled,
        Cause::Full => Kind::TableFull,
        Cause::Closed | Cause::Contended | Cause::Unavailable => Kind::Unavailable,
        Cause::Damaged => Kind::Damaged,
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        let detail = refusal.to_string();
        let problem = |kind| Self::new(kind, detail);
        match refusal {
            Refusal::HttpsRequired => problem(Kind::HttpsRequired).closing(),
            Refusal::ForeignHost | Refusal::ForeignOrigin => problem(Kind::ForeignHost).closing(),
            Refusal::Unauthenticated(_) => problem(Kind::Unauthorized).closing(),
            Refusal::RulesUnknown(_) => problem(Kind::Unavailable).closing(),
            Refusal::Forbidden { is_write: false, .. } => problem(Kind::Forbidden).closing(),
            Refusal::Forbidden { is_write: true, .. } => {
                problem(Kind::Forbidden).closing().with_outcome(WriteOutcome::NotDone)
            }
            Refusal::NoRoom(_) => problem(Kind::Overloaded).closing(),
            Refusal::TooManyTransfers => problem(Kind::Throttled).closing(),
            Refusal::BodyTooLarge(_) => problem(Kind::TooLarge).closing(),
            Refusal::BodyTooSlow => problem(Kind::TooSlow).closing(),
            Refusal::BodyBroken(_) => problem(Kind::Invalid).closing(),
            Refusal::Unreachable => problem(Kind::Unavailable),
            Refusal::TablesTimedOut => problem(Kind::TimedOut),
            Refusal::Table(error) => error.into(),
            Refusal::KeyTooLong { .. } => problem(Kind::KeyTooLong),
        }
    }
}

impl From<Unfit> for Problem {
    fn from(error: Unfit) -> Self {
        Self::not_done(Kind::Unfit, error.to_string())
    }
}

impl From<Unreadable> for Problem {
    fn from(error: Unreadable) -> Self {
        let kind = match error {
            Unreadable::Malformed(_) => Kind::Invalid,
            Unreadable::Inconsistent(_) => Kind::CannotBeHad,
        };
        Self::not_done(kind, error.to_string())
    }
}

impl From<ReadError> for Problem {
    fn from(error: ReadError) -> Self {
        let kind = match &error {
            ReadError::TooLarge { .. } => Kind::TooLarge,
            ReadError::Timeout { .. } => Kind::TimedOut,
            ReadError::Refused { code: FailureCode::Invalid, .. } => Kind::Invalid,
            ReadError::Refused { code: FailureCode::TooManySiblings, .. } => Kind::TooManySiblings,
            error => kind_of(error.class()),
        };
        Self::new(kind, with_sources(&error)).with_replicas(error.answered(), error.required())
    }
}

impl From<WriteError> for Problem {
    fn from(error: WriteError) -> Self {
        let kind = match &error {
            WriteError::TooLarge { .. } => Kind::TooLarge,
            // The time was over before the first attempt, so no node can be blamed: 504, and certainly not done.
            WriteError::Timeout { trail } if trail.attempts == 0 => Kind::TimedOut,
            WriteError::TooManySiblings { .. } => Kind::TooManySiblings,
            WriteError::Refused { code: FailureCode::Invalid, .. } => Kind::Invalid,
            WriteError::Read(error) => Self::from(error.clone()).kind,
            error => kind_of(error.class()),
        };
        let outcome =
            if error.is_unknown() { WriteOutcome::Unknown } else { WriteOutcome::NotDone };
        Self::new(kind, with_sources(&error))
            .with_outcome(outcome)
            .with_replicas(error.acknowledged(), error.required())
    }
}

impl From<ConditionError> for Problem {
    fn from(error: ConditionError) -> Self {
        let text = with_sources(&error);
        match error {
            ConditionError::NotPromised { .. } => Self::not_done(Kind::CannotBeHad, text),
            ConditionError::NotMet(reading) => {
                tag::precondition_failed(&reading).with_outcome(WriteOutcome::NotDone)
            }
            ConditionError::Write(error) => error.into(),
            ConditionError::Unknown { id, error } => {
                let reason = error.why_unknown();
                let detail = format!(
                    "it is unknown whether the change is done; to find out and to do it once at most, repeat it with \
                     its change_id, in the header Quoit-Repeats or, in a batch, in the field repeats ({reason})"
                );
                Self::unknown(detail)
                    .with_replicas(error.acknowledged(), error.required())
                    .with_change_id(id)
            }
            // The number is added, but its sum is not known.
            _ => Self::unknown(format!("{text}; read the key")),
        }
    }
}

impl From<TableError> for Problem {
    fn from(error: TableError) -> Self {
        let kind = match &error {
            TableError::Record(error) => Self::from(error.clone()).kind,
            error => kind_of(error.class()),
        };
        Self::new(kind, with_sources(&error))
    }
}

impl From<TableChangeError> for Problem {
    fn from(error: TableChangeError) -> Self {
        let kind = match &error {
            TableChangeError::Options(TableOptionsError::Name(_) | TableOptionsError::ZeroTtl)
            | TableChangeError::Schema(SchemaError::Name) => Kind::Invalid,
            TableChangeError::Exists => Kind::TableDiffers,
            // The options were valid when they were sent, so the cause is a table of that name with other options.
            TableChangeError::Refused { code: FailureCode::Invalid, .. } => Kind::TableDiffers,
            error => kind_of(error.class()),
        };
        let outcome =
            if error.is_unknown() { WriteOutcome::Unknown } else { WriteOutcome::NotDone };
        Self::new(kind, with_sources(&error)).with_outcome(outcome)
    }
}

#[cfg(test)]
mod tests {
    use quoit_client::Trail;

    use super::*;

    fn refused(code: FailureCode) -> WriteError {
        WriteError::Refused { code, message: "no".into(), trail: Trail::default() }
    }

    #[test]
    fn a_write_with_an_unknown_outcome_differs_from_one_that_is_not_done() {
        let unknown = WriteError::Unknown { acknowledged: 1, required: 2, trail: Trail::default() };
        let problem = serde_json::to_value(Problem::from(unknown).document()).unwrap();
        assert_eq!(problem["status"], 504);
        assert_eq!(problem["type"], "urn:quoit:problem:unknown-outcome");
        assert_eq!(problem["outcome"], "unknown");
        assert_eq!((&problem["answered"], &problem["required"]), (&1.into(), &2.into()));
        for error in [
            WriteError::Timeout { trail: Trail { attempts: 1, ..Trail::default() } },
            WriteError::Unavailable { acknowledged: 0, required: 2, trail: Trail::default() },
            refused(FailureCode::NotServing),
            refused(FailureCode::Overloaded),
        ] {
            let problem = Problem::from(error);
            let document = serde_json::to_value(problem.document()).unwrap();
            assert_eq!(
                (&document["status"], &document["outcome"]),
                (&503.into(), &"not_done".into())
            );
            assert_eq!(problem.into_response().headers()["retry-after"], "1");
        }
    }

    #[test]
    fn a_change_with_an_unknown_outcome_names_the_id_with_which_it_can_be_repeated() {
        let digits = "00112233445566778899aabbccddeeff0011223344556677";
        let id = digits.parse().unwrap();
        let error = WriteError::Unknown { acknowledged: 1, required: 2, trail: Trail::default() };
        let problem = Problem::from(ConditionError::Unknown { id, error });
        let document = serde_json::to_value(problem.document()).unwrap();
        assert_eq!((&document["status"], &document["outcome"]), (&504.into(), &"unknown".into()));
        assert_eq!(document["change_id"], digits);
        assert_eq!(problem.into_response().headers()["quoit-change-id"], digits);
        let certain = Problem::from(ConditionError::Write(refused(FailureCode::Overloaded)));
        assert_eq!((certain.status().as_u16(), certain.is_unknown()), (503, false));
        assert!(!certain.into_response().headers().contains_key("quoit-change-id"));
        let (table, why) = ("t".to_owned(), "it has the policy latest".to_owned());
        let elsewhere = Problem::from(ConditionError::NotPromised { table, why });
        assert_eq!((elsewhere.status().as_u16(), elsewhere.is_unknown()), (422, false));
    }

    #[test]
    fn a_mistake_of_the_client_is_not_a_server_error() {
        for (error, status) in [
            (refused(FailureCode::Invalid), 400),
            (refused(FailureCode::UnknownTable), 404),
            (WriteError::TooManySiblings { message: String::new() }, 409),
            (WriteError::TooLarge { what: "the value", bytes: 2, bytes_max: 1 }, 413),
            (WriteError::Read(ReadError::Timeout { trail: Trail::default() }), 504),
            (WriteError::Timeout { trail: Trail::default() }, 504),
        ] {
            assert_eq!(Problem::from(error).status().as_u16(), status);
        }
        let damaged = ReadError::Damaged { trail: Trail::default() };
        assert_eq!(Problem::from(damaged).status().as_u16(), 502);
    }
}
