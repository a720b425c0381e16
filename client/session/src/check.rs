//! Checks of requests before they are sent, and of answers before they are used.

use quoit_protocol::change::{Changed, KeyCondition};
use quoit_protocol::edit::Edited;
use quoit_protocol::facts::Part;
use quoit_protocol::feed::{LanePage, LanePosition};
use quoit_protocol::frame::BODY_BYTES_MAX;
use quoit_protocol::past::{PastPage, PastValue};
use quoit_protocol::{
    ClientRequest, ClientResponse, Got, Item, Key, KeyPage, Limits, Page, Scan, ScanDescending,
    Sibling, SpanPage, value_checksum,
};
use quoit_ring::{ClusterRecord, HybridTime, Token};

use crate::OperationError;
use crate::pending::Routing;

/// Upper limit for the bytes of a message other than keys, values and contexts.
const REQUEST_SURROUNDINGS_BYTES: usize = 4 << 10;
/// Maximum length of a table's name.
const TABLE_NAME_BYTES_MAX: usize = 64;

/// Why an answer is not used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AnswerFault {
    /// A value does not match its checksum.
    Damaged,
    /// The node has violated the protocol.
    Wrong(&'static str),
}

/// Lowers a node's limits until every request within them fits into a frame.
pub(crate) fn limits_that_fit(limits: Limits) -> Limits {
    let most = u32::try_from(BODY_BYTES_MAX - REQUEST_SURROUNDINGS_BYTES)
        .expect("a frame's bound fits 32 bits");
    Limits {
        key_bytes_max: limits.key_bytes_max.min(most),
        value_bytes_max: limits.value_bytes_max.min(most),
        ..limits
    }
}

/// Checks a request against the limits.
pub(crate) fn verify_size(request: &ClientRequest, limits: &Limits) -> Result<(), OperationError> {
    let (mut whole, mut first_error) = (0, None);
    let mut bound = |what, bytes, bytes_max| {
        if bytes > bytes_max {
            first_error.get_or_insert(OperationError::TooLarge { what, bytes, bytes_max });
        }
    };
    request.measure(&mut |part, bytes| {
        whole += bytes;
        match part {
            Part::Key(what) => bound(what, bytes, limits.key_bytes_max as usize),
            Part::Value(what) => bound(what, bytes, limits.value_bytes_max as usize),
            Part::TableName => bound("the table's name", bytes, TABLE_NAME_BYTES_MAX),
            Part::Other => {}
        }
    });
    bound("the request", whole, BODY_BYTES_MAX - REQUEST_SURROUNDINGS_BYTES);
    first_error.map_or(Ok(()), Err)
}

/// Checks the values of a get.
pub(crate) fn verify_got(got: &Got, routing: Routing) -> Result<(), AnswerFault> {
    let token = routing.token.expect("a get has a key");
    verify_siblings(&got.siblings, token)
}

/// Checks the value in the answer to a change, and that a change without a condition is done.
pub(crate) fn verify_changed(
    changed: &Changed,
    request: &ClientRequest,
    routing: Routing,
) -> Result<(), AnswerFault> {
    let is_unconditional = matches!(
        request,
        ClientRequest::ChangeKey(it) if it.condition == KeyCondition::Any && it.action.replaces()
    );
    if is_unconditional && !changed.is_done {
        return Err(AnswerFault::Wrong("it answered that a condition is false, but none was set"));
    }
    let token = routing.token.expect("a change has a key");
    verify_siblings(changed.value.as_slice(), token)
}

/// Checks the items in the answer to an edit.
pub(crate) fn verify_edited(edited: &Edited, routing: Routing) -> Result<(), AnswerFault> {
    let token = routing.token.expect("an edit has a key");
    let mut items = edited.items.iter().flat_map(|items| [&items.old, &items.new]);
    items.try_for_each(|item| verify_siblings(item.as_slice(), token))
}

/// Checks that a page has only items that were asked for, in order, with valid checksums; and that the caller makes
/// progress if it continues after the page.
pub(crate) fn verify_page(
    page: &Page,
    request: &ClientRequest,
    routing: Routing,
    record: &ClusterRecord,
) -> Result<(), AnswerFault> {
    if let ClientRequest::ScanFolders(folders) = request {
        return verify_page(page, &folders.scan.clone().into(), routing, record);
    }
    for item in &page.items {
        let token = match request {
            ClientRequest::Scan(Scan { partition, from, to, .. })
            | ClientRequest::ScanDescending(ScanDescending(Scan { partition, from, to, .. })) => {
                let sort = &item.key.sort;
                let within = sort >= from && to.as_ref().is_none_or(|to| sort < to);
                if item.key.partition != *partition || !within {
                    return Err(AnswerFault::Wrong("a page holds an item that was not asked for"));
                }
                routing.token.expect("a scan has a partition key")
            }
            _ => {
                let token = record.token(&item.key.partition);
                if record.vnodes.vnode_of(token) != routing.vnode {
                    return Err(AnswerFault::Wrong("a page holds an item that was not asked for"));
                }
                token
            }
        };
        if item.siblings.is_empty() {
            return Err(AnswerFault::Wrong("a page holds an item without a value"));
        }
        verify_siblings(&item.siblings, token)?;
    }
    verify_order(page, request)
}

/// Like [`verify_page`], for a run of virtual nodes.
pub(crate) fn verify_span(
    SpanPage { page, next, .. }: &SpanPage,
    request: &ClientRequest,
    record: &ClusterRecord,
) -> Result<(), AnswerFault> {
    let ClientRequest::ExportSpan(span) = request else { unreachable!("the kind was checked") };
    let vnode_of = |key: &Key| record.vnodes.vnode_of(record.token(&key.partition)).0;
    let (first, end) = (span.export.head.vnode.0, next.saturating_add(page.after.is_some().into()));
    let advances = *next > first
        || (*next == first && page.after.is_some() && page.after != span.export.after);
    if !advances || end > span.end || page.after.as_ref().is_some_and(|it| vnode_of(it) != *next) {
        return Err(AnswerFault::Wrong("a page does not advance"));
    }
    for item in &page.items {
        if !(first..end).contains(&vnode_of(&item.key)) {
            return Err(AnswerFault::Wrong("a page holds an item that was not asked for"));
        }
        if item.siblings.is_empty() {
            return Err(AnswerFault::Wrong("a page holds an item without a value"));
        }
        verify_siblings(&item.siblings, record.token(&item.key.partition))?;
    }
    let is_in_order = |a: &Item, b: &Item| match a.key.partition == b.key.partition {
        true => a.key.sort < b.key.sort,
        false => vnode_of(&a.key) <= vnode_of(&b.key),
    };
    page.items
        .is_sorted_by(is_in_order)
        .then_some(())
        .ok_or(AnswerFault::Wrong("a page is not in order"))
}

/// Checks that the caller makes progress if it continues after a page of keys.
pub(crate) fn verify_keys(page: &KeyPage, request: &ClientRequest) -> Result<(), AnswerFault> {
    let ClientRequest::ExportKeys(asked) = request else { unreachable!("the kind was checked") };
    let advances = page.after.is_none() || page.after != asked.0.after;
    if advances { Ok(()) } else { Err(AnswerFault::Wrong("a page does not advance")) }
}

/// The scan or export whose rules hold for the page of a request for an index.
pub(crate) fn plain_request(request: &ClientRequest) -> ClientRequest {
    match request {
        ClientRequest::QueryIndex(it) if it.is_descending => ScanDescending(it.scan.clone()).into(),
        ClientRequest::QueryIndex(it) => it.scan.clone().into(),
        ClientRequest::ExportIndex(it) => it.export.clone().into(),
        other => other.clone(),
    }
}

fn verify_order(page: &Page, request: &ClientRequest) -> Result<(), AnswerFault> {
    let is_in_order = |a: &Item, b: &Item| match request {
        ClientRequest::ScanDescending(_) => a.key.sort > b.key.sort,
        _ => a.key.partition != b.key.partition || a.key.sort < b.key.sort,
    };
    if !page.items.is_sorted_by(is_in_order) {
        return Err(AnswerFault::Wrong("a page is not in order"));
    }
    let advances = match (request, &page.after) {
        (_, None) => true,
        (ClientRequest::Scan(Scan { partition, from, .. }), Some(after)) => {
            after.partition == *partition && after.sort >= *from
        }
        (ClientRequest::ScanDescending(ScanDescending(scan)), Some(after)) => {
            after.partition == scan.partition && scan.to.as_ref().is_none_or(|to| after.sort < to)
        }
        (ClientRequest::Export(export), after) => export.after != *after,
        _ => false,
    };
    if advances { Ok(()) } else { Err(AnswerFault::Wrong("a page does not advance")) }
}

/// Checks that the page of a lane begins where it was asked to, has no gap, and has valid checksums.
pub(crate) fn verify_lane(
    page: &LanePage,
    request: &ClientRequest,
    record: &ClusterRecord,
) -> Result<(), AnswerFault> {
    let ClientRequest::ReadLane(read) = request else { unreachable!("the kind was checked") };
    let begins_right = !matches!(read.from, LanePosition::Number(from) if from != page.first);
    if !begins_right || page.first == 0 || page.next < page.first {
        return Err(AnswerFault::Wrong("it answered with other events than were asked for"));
    }
    let mut numbers = page.events.iter().map(|(number, _)| *number);
    let is_complete = read.filter.is_some() || page.events.len() as u64 == page.next - page.first;
    if !is_complete
        || !page.events.is_sorted_by(|a, b| a.0 < b.0)
        || !numbers.all(|number| (page.first..page.next).contains(&number))
    {
        return Err(AnswerFault::Wrong("the numbers of its events have gaps or are out of order"));
    }
    page.events.iter().try_for_each(|(_, event)| {
        let token = record.token(&event.key.partition);
        verify_siblings(event.old.as_slice(), token)?;
        verify_siblings(&event.new, token)
    })
}

/// Checks the values on a page of a table's past.
pub(crate) fn verify_past(page: &PastPage, record: &ClusterRecord) -> Result<(), AnswerFault> {
    let good = |PastValue { key, bytes, checksum, .. }: &PastValue| {
        bytes
            .as_ref()
            .is_none_or(|it| value_checksum(record.token(&key.partition), it) == *checksum)
    };
    if page.values.iter().all(good) { Ok(()) } else { Err(AnswerFault::Damaged) }
}

pub(crate) fn verify_siblings(siblings: &[Sibling], token: Token) -> Result<(), AnswerFault> {
    let good = |sibling: &Sibling| value_checksum(token, &sibling.value) == sibling.checksum;
    if siblings.iter().all(good) { Ok(()) } else { Err(AnswerFault::Damaged) }
}

/// Hybrid time of the node that sent a response; 0 for responses without one.
pub(crate) fn time_of(response: &ClientResponse) -> HybridTime {
    match response {
        ClientResponse::Welcome(welcome) => welcome.time,
        ClientResponse::Got(got) => got.time,
        ClientResponse::Written(written) => written.time,
        ClientResponse::Changed(changed) => changed.time,
        ClientResponse::Edited(edited) => edited.time,
        ClientResponse::Transacted(answer) => answer.time,
        ClientResponse::Page(page) => page.time,
        ClientResponse::KeyPage(page) => page.time,
        ClientResponse::Lane(page) => page.time,
        ClientResponse::IndexPage(answer) => answer.page.time,
        ClientResponse::SpanPage(answer) => answer.page.time,
        ClientResponse::Record(answer) => answer.time,
        ClientResponse::Failure(failure) => failure.time,
        ClientResponse::Status(_)
        | ClientResponse::Traced(_)
        | ClientResponse::Snapshots(_)
        | ClientResponse::PartGaps(_)
        | ClientResponse::KeptTables(_)
        | ClientResponse::PastPage(_)
        | ClientResponse::Origins(_)
        | ClientResponse::Losses(_)
        | ClientResponse::Access(_)
        | ClientResponse::Backups(_)
        | ClientResponse::Disks(_)
        | ClientResponse::Members(_) => HybridTime::ZERO,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quoit_protocol::{Head, Key};
    use quoit_ring::TableId;

    use super::*;

    fn key(sort: char) -> Key {
        Key { partition: "p".into(), sort: sort.to_string().into() }
    }

    /// Checks the order of an answer to a descending scan that ends before the sort key "e".
    fn is_accepted(sorts: &str, after: Option<char>) -> bool {
        let (head, partition) = (Head::of(TableId(1)), "p".into());
        let scan = Scan { head, partition, from: Bytes::new(), to: Some("e".into()), limit: 9 };
        let item = |sort| Item { key: key(sort), siblings: Vec::new(), context: Bytes::new() };
        let items = sorts.chars().map(item).collect();
        let page = Page { time: HybridTime::ZERO, items, after: after.map(key) };
        verify_order(&page, &ScanDescending(scan).into()).is_ok()
    }

    #[test]
    fn a_descending_page_must_descend_and_advance() {
        assert!(
            is_accepted("dcb", None) && is_accepted("dc", Some('c')) && is_accepted("", Some('d'))
        );
        assert!(!is_accepted("cd", None) && !is_accepted("cc", None));
        assert!(!is_accepted("", Some('e')));
    }
}
