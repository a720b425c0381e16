//! The token of a request, the right that its route needs, and its entry in the audit log.

use hyper::header::AUTHORIZATION;
use hyper::{HeaderMap, Method};
use quoit_gateway::{ActionOutcome, Need, Refusal, Requester};

use crate::problem::Problem;
use crate::route::{DataRoute, TableRoute};

/// The access token in `Authorization`; `None` if the header is missing or has another scheme.
pub(crate) fn bearer_token(headers: &HeaderMap) -> Option<&[u8]> {
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim().as_bytes())
}

/// Refuses a request for which the client lacks the right. This comes before all other checks of the route, so that such a
/// request takes no room, and is always noted in the audit log.
pub(crate) fn check(
    requester: &Requester,
    route: &DataRoute,
    method: &Method,
) -> Result<(), Refusal> {
    match need(route, method) {
        need @ Need::Change(_) => requester.check_action(need, action(route, method)),
        need => requester.check(need),
    }
}

/// Notes the result of creating or altering a table in the audit log.
pub(crate) fn note_change<T>(
    requester: &Requester,
    action: &'static str,
    table: &str,
    result: &Result<T, Problem>,
) {
    let outcome = match result {
        Ok(_) => ActionOutcome::Done,
        Err(problem) if problem.is_unknown() => ActionOutcome::Unknown(problem.detail()),
        Err(problem) => ActionOutcome::NotDone(problem.detail()),
    };
    requester.audit(action, Some(table), outcome);
}

/// The right that a request needs. Each line of a batch that writes needs the right to write as well, and a
/// transaction needs a right for each of its tables.
pub(crate) fn need<'a>(route: &'a DataRoute, method: &Method) -> Need<'a> {
    let DataRoute::Table(table, route) = route else { return Need::Connect };
    match route {
        _ if matches!(*method, Method::GET | Method::HEAD) => Need::Read(table),
        TableRoute::Definition(_)
        | TableRoute::Indexes(_)
        | TableRoute::Rename
        | TableRoute::Truncate => Need::Change(table),
        TableRoute::Key(_) | TableRoute::Add(_) | TableRoute::Items(_) | TableRoute::Object(_) => {
            Need::Write(table)
        }
        TableRoute::Keys | TableRoute::Owners(_) | TableRoute::Watch | TableRoute::Batch => {
            Need::Read(table)
        }
    }
}

/// The audit log's name for a change of a table.
pub(crate) fn action(route: &DataRoute, method: &Method) -> &'static str {
    match route {
        DataRoute::Table(_, TableRoute::Rename) => "rename_table",
        DataRoute::Table(_, TableRoute::Truncate) => "truncate_table",
        DataRoute::Table(_, TableRoute::Indexes(_)) => "alter_table",
        _ if *method == Method::PATCH => "alter_table",
        _ => "create_table",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_scheme_bearer_has_a_token() {
        for (value, token) in [
            ("Bearer abc", Some("abc")),
            ("bearer abc", Some("abc")),
            ("Bearer ", Some("")),
            ("Bearer", None),
            ("Basic abc", None),
        ] {
            let headers = [(AUTHORIZATION, value.parse().unwrap())].into_iter().collect();
            assert_eq!(bearer_token(&headers), token.map(str::as_bytes), "{value}");
        }
        assert_eq!(bearer_token(&HeaderMap::new()), None);
    }
}
