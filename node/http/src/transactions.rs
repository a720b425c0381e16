//! `POST /v1/transactions`: carries out a transaction. `quoit-admin` reads its JSON, which `quoit transact` takes too.

use std::collections::BTreeMap;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::header::HeaderName;
use hyper::{HeaderMap, Request, StatusCode};
use quoit_admin::{
    ContextText, TRANSACTION_JSON_BYTES_MAX, TransactionReport, WrittenTransaction, stored_name,
};
use quoit_client::transaction::{
    IDEMPOTENCY_ID_BYTES_MAX, Transaction, TransactionError, TransactionId, UnfitTransaction,
};
use quoit_client::{Cause, with_sources};
use quoit_gateway::{Need, Requester};
use tokio::time::Instant;

use crate::changes::REPEATS;
use crate::edit;
use crate::failure::kind_of;
use crate::problem::{Kind, Problem, WriteOutcome};
use crate::query::Query;
use crate::response::{self, Response};

/// Header with the idempotency id that the caller has chosen.
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// What makes a request the same transaction as an earlier one.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Identity {
    New,
    Named(Vec<u8>),
    Repeats(TransactionId),
}

/// Answers `POST /v1/transactions`.
pub(crate) async fn serve(
    requester: &Requester,
    request: Request<Incoming>,
) -> Result<Response, Problem> {
    let not_done = |problem: Problem| problem.with_outcome(WriteOutcome::NotDone);
    let (timeout, identity) = read_head(&request).map_err(|it| not_done(it).closing())?;
    let held = requester.read(request.into_body(), TRANSACTION_JSON_BYTES_MAX).await;
    let held = held.map_err(|refusal| not_done(refusal.into()))?;
    // As for a `PUT`, the time begins when the body has arrived.
    let prepared = prepare(requester, &held.bytes, Instant::now() + timeout).await;
    let (transaction, report) = prepared.map_err(not_done)?;
    let transaction = match &identity {
        Identity::New => transaction,
        Identity::Named(key) => transaction.idempotency_id(requester.idempotency_id(key)),
        Identity::Repeats(id) => transaction.repeating(*id),
    };
    match transaction.run().await {
        Ok(committed) => Ok(response::json(StatusCode::OK, &report.done_json(&committed))),
        Err(error) => Err(problem_of(report.as_written(error), &report, &identity)),
    }
}

fn read_head(request: &Request<Incoming>) -> Result<(Duration, Identity), Problem> {
    let timeout = Query::parse(request.uri().query(), &["timeout"])?.timeout()?;
    edit::check_headers(request.headers(), "a transaction")?;
    Ok((timeout, identity_of(request.headers())?))
}

fn identity_of(headers: &HeaderMap) -> Result<Identity, Problem> {
    let all = |name| headers.get_all(name).iter().map(|it| it.as_bytes()).collect::<Vec<_>>();
    match (&all(IDEMPOTENCY_KEY)[..], &all(REPEATS)[..]) {
        ([], []) => Ok(Identity::New),
        ([key], []) => {
            let is_fit = (1..=IDEMPOTENCY_ID_BYTES_MAX).contains(&key.len())
                && key.iter().all(u8::is_ascii_graphic);
            let detail = "Idempotency-Key must have 1 to 64 ASCII characters, without spaces";
            is_fit.then(|| Identity::Named(key.to_vec())).ok_or_else(|| Problem::invalid(detail))
        }
        ([], [id]) => String::from_utf8_lossy(id).parse().map(Identity::Repeats).map_err(|_| {
            Problem::invalid(
                "the id to repeat is not valid: send the change_id of an earlier transaction",
            )
        }),
        _ => Err(Problem::new(
            Kind::CannotBeHad,
            "send one Idempotency-Key or one Quoit-Repeats, not several",
        )),
    }
}

/// Reads the body, and finds its tables. The caller needs the right to write only in the tables that an action may change.
async fn prepare(
    requester: &Requester,
    json: &[u8],
    deadline: Instant,
) -> Result<(Transaction, TransactionReport), Problem> {
    let written = WrittenTransaction::read(json, ContextText::Base64Url)?;
    let left = || deadline.saturating_duration_since(Instant::now());
    let mut tables = BTreeMap::new();
    for (name, writes) in written.tables() {
        // Roles refer to the stored name.
        let target = match writes {
            true => requester.writable_table(&stored_name(name), left()).await?,
            false => requester.readable_table(&stored_name(name), left()).await?,
        };
        tables.insert(name, target.table);
    }
    let client = requester.client(Need::Connect, left()).await?;
    let (transaction, report) = written.prepare(&client, &tables)?;
    Ok((transaction.with_timeout(left()), report))
}

fn problem_of(error: TransactionError, report: &TransactionReport, identity: &Identity) -> Problem {
    match &error {
        TransactionError::Refused(reasons) => {
            let reasons = report.reasons_json(reasons);
            let mut problem = Problem::from(error).with_reasons(reasons);
            problem.is_searched = true;
            problem
        }
        TransactionError::Unknown { id, error } => unknown(*id, &error.why_unknown(), identity),
        _ => error.into(),
    }
}

impl From<TransactionError> for Problem {
    fn from(error: TransactionError) -> Self {
        let (class, text) = (error.class(), with_sources(&error));
        let kind = match (error, class.cause) {
            (TransactionError::Refused(_), Cause::Contended) => Kind::TransactionConflict,
            (TransactionError::Refused(_), Cause::Invalid) => Kind::Unfit,
            (TransactionError::Mismatch, _) => Kind::IdempotencyMismatch,
            (TransactionError::Unfit(UnfitTransaction::TooLarge(_)), _) => Kind::TooLarge,
            (TransactionError::Write(error), _) => return error.into(),
            (TransactionError::Read(error), _) => {
                return Self::from(error).with_outcome(WriteOutcome::NotDone);
            }
            _ if class.is_unknown => return Self::unknown(text),
            _ => kind_of(class),
        };
        Self::not_done(kind, text)
    }
}

fn unknown(id: TransactionId, reason: &str, identity: &Identity) -> Problem {
    let problem = |how: &str| {
        let detail = format!(
            "it is unknown whether the transaction is done; to find out and to do it once at most, repeat it with {how} ({reason})"
        );
        Problem::unknown(detail)
    };
    match identity {
        Identity::Named(_) => problem("the same Idempotency-Key, within 10 minutes"),
        Identity::New | Identity::Repeats(_) => {
            problem("its change_id in the header Quoit-Repeats").with_change_id(id)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "00112233445566778899aabbccddeeff001122334455667700000004";

    #[test]
    fn a_request_has_one_idempotency_key_or_one_id_to_repeat_at_most() {
        let identity = |headers: &[(HeaderName, &str)]| {
            let headers = headers.iter().map(|(name, it)| (name.clone(), it.parse().unwrap()));
            identity_of(&headers.collect()).map_err(|problem| problem.status().as_u16())
        };
        assert_eq!(identity(&[]), Ok(Identity::New));
        assert_eq!(identity(&[(IDEMPOTENCY_KEY, "a-7")]), Ok(Identity::Named(b"a-7".to_vec())));
        assert_eq!(identity(&[(REPEATS, ID)]), Ok(Identity::Repeats(ID.parse().unwrap())));
        for key in ["", "a b", &"a".repeat(65)] {
            assert_eq!(identity(&[(IDEMPOTENCY_KEY, key)]), Err(400), "{key}");
        }
        assert_eq!(identity(&[(REPEATS, &ID[..48])]), Err(400));
        assert_eq!(identity(&[(IDEMPOTENCY_KEY, "a"), (REPEATS, ID)]), Err(422));
    }

    #[test]
    fn an_unknown_outcome_names_an_id_to_repeat_unless_the_caller_has_its_own() {
        let id_in = |identity| {
            let problem = unknown(ID.parse().unwrap(), "lost", &identity);
            assert!(problem.is_unknown());
            problem.into_response().headers().get("quoit-change-id").cloned()
        };
        assert_eq!(id_in(Identity::New).unwrap(), ID);
        assert_eq!(id_in(Identity::Named(b"a".to_vec())), None);
    }
}
