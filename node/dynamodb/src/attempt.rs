//! Recognises the attempts of one call of an SDK, so that a repeated write is made once. [`quoit_client::Calls`] has the
//! rule.
//!
//! All attempts of a call have the same header `amz-sdk-invocation-id`. Without it, each request is a new call.

use hyper::HeaderMap;
use quoit_client::CallAttempt;
use xxhash_rust::xxh3::xxh3_128;

/// The attempt that a request is. The id of its call also covers the client, the operation and the body, because some
/// programs use one invocation id for several calls.
pub(crate) fn of_request(
    headers: &HeaderMap,
    client: &str,
    operation: &str,
    body: &[u8],
) -> Option<CallAttempt> {
    let invocation = headers.get("amz-sdk-invocation-id").filter(|id| !id.is_empty())?;
    let body = xxh3_128(body).to_le_bytes();
    // Only the last part can contain a line break, so different parts give different bytes.
    let parts = [invocation.as_bytes(), client.as_bytes(), operation.as_bytes(), &body];
    Some(CallAttempt { call: id_of(&parts.join(&b'\n')), number: number(headers).unwrap_or(1) })
}

/// The attempt for the write at this position in a batch. Each write is a call of its own.
pub(crate) fn of_part(batch: CallAttempt, position: usize) -> CallAttempt {
    let parts = [batch.call.0, batch.call.1, position as u64].map(u64::to_le_bytes);
    CallAttempt { call: id_of(parts.as_flattened()), ..batch }
}

fn id_of(bytes: &[u8]) -> (u64, u64) {
    let hash = xxh3_128(bytes);
    // An id of zero would mean that there is none.
    ((hash >> 64) as u64, hash as u64 | 1)
}

/// The number of the attempt, from `amz-sdk-request: attempt=2; max=3`. Older SDKs count their repetitions instead:
/// `amz-sdk-retry: 1/25/500`.
pub(crate) fn number(headers: &HeaderMap) -> Option<u32> {
    let text = |name| headers.get(name)?.to_str().ok();
    if let Some(request) = text("amz-sdk-request") {
        let attempt = request.split(';').find_map(|part| part.trim().strip_prefix("attempt="))?;
        return attempt.parse().ok().filter(|number| *number > 0);
    }
    text("amz-sdk-retry")?.split('/').next()?.parse::<u32>().ok()?.checked_add(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const INVOCATION: (&str, &str) = ("amz-sdk-invocation-id", "7");

    fn headers(lines: &[(&'static str, &str)]) -> HeaderMap {
        lines.iter().map(|(name, text)| (name.parse().unwrap(), text.parse().unwrap())).collect()
    }

    #[test]
    fn attempts_are_numbered_by_either_header() {
        for (header, number) in [
            (("amz-sdk-request", "attempt=2; max=3"), 2),
            (("amz-sdk-request", "ttl=20260101T000000Z; attempt=11; max=20"), 11),
            (("amz-sdk-request", "attempt=0"), 1),
            (("amz-sdk-request", "max=3"), 1),
            (("amz-sdk-retry", "0/0/500"), 1),
            (("amz-sdk-retry", "2/25/490"), 3),
            (("accept", "*/*"), 1),
        ] {
            let attempt = of_request(&headers(&[INVOCATION, header]), "shop", "PutItem", b"{}");
            assert_eq!(attempt.map(|attempt| attempt.number), Some(number), "{header:?}");
        }
    }

    #[test]
    fn a_call_is_one_invocation_of_one_client_with_one_request() {
        let first = headers(&[INVOCATION]);
        let call = of_request(&first, "shop", "PutItem", b"{}").unwrap();
        let second = headers(&[INVOCATION, ("amz-sdk-request", "attempt=2")]);
        assert_eq!(of_request(&second, "shop", "PutItem", b"{}").unwrap().call, call.call);
        let others = [
            of_request(&headers(&[(INVOCATION.0, "8")]), "shop", "PutItem", b"{}").unwrap(),
            of_request(&first, "bank", "PutItem", b"{}").unwrap(),
            of_request(&first, "shop", "DeleteItem", b"{}").unwrap(),
            of_request(&first, "shop", "PutItem", b"{ }").unwrap(),
            of_part(call, 0),
        ];
        assert!(others.iter().all(|other| other.call != call.call));
        assert_ne!(of_part(call, 0).call, of_part(call, 1).call);
        assert_eq!(of_request(&HeaderMap::new(), "shop", "PutItem", b"{}"), None);
    }
}
