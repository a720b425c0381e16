//! `PATCH .../keys/{key}`, and the operation `edit` of a batch: updates, writes or deletes an item of a table with a schema,
//! if a condition on its attributes is true.

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{HeaderMap, Request, StatusCode};
use quoit_admin::{Notation, WrittenAction, WrittenEdit, item_json};
use quoit_client::{ChangeId, ConditionError, EditError, Key, Table};
use quoit_gateway::Requester;
use serde_json::Value as Json;

use crate::problem::{Kind, Problem};
use crate::query::Query;
use crate::response::{self, Response};
use crate::tag::Preconditions;
use crate::{body, changes, keys};

/// Answers `PATCH .../keys/{key}`.
pub(crate) async fn serve(
    requester: &Requester,
    table: &str,
    partition: Bytes,
    request: Request<Incoming>,
) -> Result<Response, Problem> {
    let query = Query::parse(request.uri().query(), &["sort", "timeout"])?;
    check_headers(request.headers(), "an edit")?;
    let repeats = changes::repeats_of_headers(request.headers())?;
    // As for a `PUT`, the time begins again when the body has arrived.
    let timeout = query.timeout()?;
    let target = requester.writable_table(table, timeout).await?;
    let key = keys::key(partition, &query, &target)?;
    let held = requester.read(request.into_body(), target.limits.value_bytes_max).await?;
    let table = target.with_timeout(timeout).table_until_deadline();
    Ok(match make(&table, &key, &read(&held.bytes)?, repeats).await? {
        Some(items) => response::json(StatusCode::OK, &items),
        None => response::empty(StatusCode::NO_CONTENT),
    })
}

/// Checks the headers of a request whose JSON body has its conditions. `what` names the request.
pub(crate) fn check_headers(headers: &HeaderMap, what: &str) -> Result<(), Problem> {
    let detail = format_args!("{what} is JSON: send Content-Type: application/json");
    body::require_type(headers, "application/json", detail)?;
    if !Preconditions::of_headers(headers)?.is_empty() {
        let detail =
            format!("{what} has no If-Match and no If-None-Match: write a condition in its body");
        return Err(Problem::not_done(Kind::CannotBeHad, detail).closing());
    }
    body::check_headers(headers)
}

/// Reads an edit.
pub(crate) fn read(json: &[u8]) -> Result<WrittenEdit, Problem> {
    let edit = WrittenEdit::read(json).map_err(|error| error.prefixed("the edit is not valid"))?;
    if edit.action == WrittenAction::Keep {
        let detail = "give exactly one of update, put and delete";
        return Err(Problem::not_done(Kind::CannotBeHad, detail));
    }
    Ok(edit)
}

/// Makes an edit under a stored key. Returns the items that were asked for; `None` if none were, or if an earlier attempt
/// has made the edit and they are not known any more.
pub(crate) async fn make(
    table: &Table,
    key: &Key,
    written: &WrittenEdit,
    repeats: Option<ChangeId>,
) -> Result<Option<Json>, Problem> {
    let edit = written.checked(&Notation::of(table.definition()), key)?;
    let table = repeats.into_iter().fold(table.clone(), Table::repeating);
    match table.edit(key, &edit).await {
        Ok(edited) => {
            let items = written.returned_json(edited.old.as_ref(), edited.new.as_ref());
            Ok((!items.is_empty()).then(|| items.into()))
        }
        Err(EditError::ItemsLost { is_done: true }) => Ok(None),
        Err(error) => Err(problem_of(error, written.returns_old)),
    }
}

fn problem_of(error: EditError, returns_old: bool) -> Problem {
    match &error {
        EditError::ConditionFalse { item } if returns_old => {
            let old = item.as_ref().map_or(Json::Null, item_json);
            Problem::from(error).with_old(old)
        }
        _ => error.into(),
    }
}

impl From<EditError> for Problem {
    fn from(error: EditError) -> Self {
        let text = error.to_string();
        let kind = match error {
            EditError::ConditionFalse { .. } | EditError::ItemsLost { is_done: false } => {
                Kind::PreconditionFailed
            }
            EditError::Invalid { .. } => Kind::Unfit,
            EditError::Unknown { id, error } => {
                return changes::problem_of(ConditionError::Unknown { id, error });
            }
            EditError::Write(error) => return changes::problem_of(ConditionError::Write(error)),
            _ => return Self::unknown(text),
        };
        let mut problem = Self::not_done(kind, text);
        problem.is_searched = true;
        problem
    }
}

/// Checks the reading of an edit, for [`crate::decoding`]: a refusal never says that the edit may be done.
pub(crate) fn check_reading(json: &[u8]) {
    let (notation, key) = (
        quoit_admin::sample::notation("id:S", None),
        Key { partition: "a".into(), sort: Bytes::new() },
    );
    let checked = read(json).and_then(|edit| Ok(edit.checked(&notation, &key)?));
    assert!(!checked.is_err_and(|problem| problem.is_unknown()), "nothing was sent");
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quoit_client::{Trail, WriteError};

    use super::*;

    #[test]
    fn an_edit_has_one_action_and_no_field_that_is_null_or_unknown() {
        for (json, status) in [
            ("{}", 422),
            (r#"{"delete": true, "put": {}}"#, 422),
            (r#"{"condition": "a = b"}"#, 422),
            (r#"{"delete": true, "condition": null}"#, 400),
            (r#"{"delete": true, "conditon": "a = b"}"#, 400),
            (r#"{"delete": true, "return": "all"}"#, 400),
            (r#"["REMOVE a"]"#, 400),
        ] {
            assert_eq!(read(json.as_bytes()).expect_err(json).status(), status, "{json}");
        }
    }

    #[test]
    fn an_edit_with_an_unknown_outcome_names_its_id() {
        let digits = "00112233445566778899aabbccddeeff0011223344556677";
        let error = WriteError::Unknown { acknowledged: 1, required: 2, trail: Trail::default() };
        let problem = problem_of(EditError::Unknown { id: digits.parse().unwrap(), error }, false);
        assert!(problem.is_unknown());
        assert_eq!(problem.into_response().headers()["quoit-change-id"], digits);
    }

    proptest! {
        #[test]
        fn no_edit_panics(json in r##"\{("update":"(SET|ADD|REMOVE) [a#:id =]{0,8}",|"put":\{\},|"names":\{"#a":"id"\},|"values":[\[{}1]{1,3},){0,3}"delete":(true|false)\}"##) {
            check_reading(json.as_bytes());
        }
    }
}
