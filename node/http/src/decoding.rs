//! Properties of the decoders of HTTP requests that must hold for any input. The fuzz targets check them: see
//! `node/src/decoding.rs`.

use hyper::header::{
    ACCEPT, AUTHORIZATION, HOST, HeaderName, HeaderValue, IF_MATCH, IF_NONE_MATCH,
};
use hyper::{HeaderMap, Uri};

use crate::lines::{Line, split_in_pieces};
use crate::query::Query;
use crate::rights::bearer_token;
use crate::route::{DataRoute, Route, TableRoute, decode};
use crate::tag::{CONTEXT, Preconditions, context_of_headers, context_text};
use crate::{accept, batch, items};

/// Maximum length of a line in [`batches`], in bytes.
const LINE_BYTES_MAX: usize = 256;
/// The headers that the server reads. The first byte of an input line chooses one.
const HEADERS: [HeaderName; 6] = [ACCEPT, AUTHORIZATION, HOST, IF_MATCH, IF_NONE_MATCH, CONTEXT];
/// The headers that name a trace. They get the value of `Authorization`.
const TRACE_HEADERS: [&str; 2] = ["traceparent", "x-amzn-trace-id"];

/// Checks the decoders of paths, parameters and headers. The first input line is the request target; each other line
/// is a header: a byte that chooses its name, then its value. The whole input is also read as the definition of an index.
pub fn requests(bytes: &[u8]) {
    let _ = crate::indexes::written_index(bytes);
    let mut lines = bytes.split(|byte| *byte == b'\n');
    let Some(Ok(uri)) = lines.next().map(Uri::try_from) else { return };
    check_path(uri.path());
    check_query(uri.query());
    let mut headers = HeaderMap::new();
    for line in lines.take(16) {
        let Some((sign, value)) = line.split_first() else { continue };
        if let Ok(value) = HeaderValue::from_bytes(value) {
            headers.append(&HEADERS[usize::from(*sign) % HEADERS.len()], value);
        }
    }
    let _ = accept::choose(&headers, &[("multipart/mixed", 'm'), ("application/json", 'j')]);
    let _ = bearer_token(&headers);
    let forwarded = headers
        .get_all(HOST)
        .iter()
        .map(|it| (HeaderName::from_static("x-forwarded-for"), it.clone()))
        .collect();
    let proxies = quoit_gateway::TrustedProxies::parse(&["10.0.0.0/8"]).expect("it is a network");
    let stranger = ([192, 0, 2, 7], 1).into();
    assert_eq!(proxies.client_of(stranger, &forwarded), stranger, "only proxies name clients");
    proxies.client_of(([10, 0, 0, 1], 1).into(), &forwarded);
    for name in TRACE_HEADERS.map(HeaderName::from_static) {
        let traced =
            headers.get_all(AUTHORIZATION).iter().map(|value| (name.clone(), value.clone()));
        assert!(
            quoit_gateway::TraceParent::sampled(&traced.collect())
                .is_none_or(|parent| parent.span != 0)
        );
    }
    let _ = quoit_gateway::check_local_host(&headers, &uri);
    if let Ok(Some(context)) = context_of_headers(&headers) {
        let text = headers.get(CONTEXT).and_then(|value| value.to_str().ok());
        assert_eq!(Some(context_text(&context).as_str()), text, "base64url has one form");
    }
    if let Ok(preconditions) = Preconditions::of_headers(&headers) {
        let given = headers.contains_key(IF_MATCH) || headers.contains_key(IF_NONE_MATCH);
        assert_eq!(preconditions.is_empty(), !given, "what is demanded is not passed over");
        let _ = preconditions.check(None);
    }
}

fn check_path(path: &str) {
    let Ok(route) = Route::of(path) else { return };
    assert!(!route.methods().is_empty(), "every path can be asked for");
    let Route::Data(DataRoute::Table(table, below)) = &route else { return };
    let (partition, rest) = match below {
        TableRoute::Key(partition) => (partition, ""),
        TableRoute::Add(partition) => (partition, "/add"),
        TableRoute::Items(partition) => (partition, "/items"),
        TableRoute::Owners(partition) => (partition, "/owners"),
        _ => return,
    };
    let encode = |bytes: &[u8]| bytes.iter().map(|byte| format!("%{byte:02x}")).collect::<String>();
    let (table, partition) = (encode(table.as_bytes()), encode(partition));
    let again = Route::of(&format!("/v1/tables/{table}/keys/{partition}{rest}"));
    assert!(again.is_ok_and(|again| again == route), "a key is its bytes, however written");
}

fn check_query(text: Option<&str>) {
    crate::listing::check_cursor(text.unwrap_or_default().as_bytes());
    for known in [
        &["r", "w", "timeout"][..],
        &["from", "to", "limit", "cursor", "level", "r", "timeout"],
        &["prefix", "limit", "level", "r", "timeout"],
        &["sort", "level", "w", "ttl", "timeout"],
        &["sort", "timeout"],
        &[],
    ] {
        let Ok(query) = Query::parse(text, known) else { continue };
        let (_, _) = (query.level("r"), query.level("w"));
        let (_, _) = (query.timeout(), query.ttl());
        let _ = query.number("limit", 1..=100);
        if let Some(cursor) = query.bytes("cursor")
            && let Ok(from) = items::from_cursor(&cursor)
        {
            assert_eq!(items::cursor_of(&from).as_bytes(), cursor, "a cursor has one form");
        }
    }
    let _ = decode(text.unwrap_or_default(), true);
}

/// Checks the decoders of a batch. The lines must be the same whether the body arrives at once or in pieces. The
/// first input byte is the size of the pieces; the rest is the body.
pub fn batches(bytes: &[u8]) {
    let Some((&size, text)) = bytes.split_first() else { return };
    let lines = |size| split_in_pieces(text, size, LINE_BYTES_MAX);
    let whole = lines(text.len().max(1));
    assert_eq!(lines(usize::from(size).max(1)), whole, "lines are the same in pieces");
    for line in whole {
        if let Line::Whole(line) = line {
            batch::check_reading(&line);
        }
    }
}
