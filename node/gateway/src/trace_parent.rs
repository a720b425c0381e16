//! The headers that name the trace of a request: `traceparent` (W3C Trace Context), and AWS's `X-Amzn-Trace-Id`.

use hyper::HeaderMap;
use hyper::header::HeaderName;
use quoit_client::TraceId;

const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
const AWS_TRACE_ID: HeaderName = HeaderName::from_static("x-amzn-trace-id");
/// Length of a header of version 00, in characters: `00-<32 digits>-<16 digits>-<2 digits>`.
const LENGTH: usize = 55;

/// A trace, and the client's span in it. The span of the request goes below that span.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceParent {
    /// The trace that the client has named.
    pub trace: TraceId,
    /// The id of the client's span; never 0.
    pub span: u64,
}

impl TraceParent {
    /// The trace of a request; `None` if the request has none, or if the trace is not sampled. An invalid header is
    /// ignored, as the specification demands, and so are repeated headers. `traceparent` has priority.
    pub fn sampled(headers: &HeaderMap) -> Option<Self> {
        let single = |name| {
            let mut given = headers.get_all(name).iter();
            given.next()?.to_str().ok().filter(|_| given.next().is_none())
        };
        let standard = single(TRACEPARENT).and_then(parse);
        let (parent, is_sampled) = standard.or_else(|| parse_aws(single(AWS_TRACE_ID)?))?;
        is_sampled.then_some(parent)
    }
}

/// Reads `traceparent`. The second value is whether the trace is sampled.
fn parse(text: &str) -> Option<(TraceParent, bool)> {
    // Later versions may have more fields behind those of version 00.
    let (known, rest) = text.split_at_checked(LENGTH)?;
    let mut parts = known.split('-');
    let mut hexadecimal = |length: usize| {
        let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        parts.next().filter(|part| part.len() == length && part.bytes().all(is_digit))
    };
    let (version, trace) = (hexadecimal(2)?, hexadecimal(32)?);
    let (span, flags) = (hexadecimal(16)?, hexadecimal(2)?);
    match version {
        "ff" => return None,
        "00" if !rest.is_empty() => return None,
        _ if !rest.is_empty() && !rest.starts_with('-') => return None,
        _ => {}
    }
    let trace = trace.parse().ok()?;
    let span = u64::from_str_radix(span, 16).ok().filter(|span| *span != 0)?;
    let flags = u8::from_str_radix(flags, 16).ok()?;
    Some((TraceParent { trace, span }, flags & 1 == 1))
}

/// Reads `Root=1-<8 digits>-<24 digits>;Parent=<16 digits>;Sampled=1`, whose fields may have any order. The digits of `Root`
/// together are the trace's id.
fn parse_aws(text: &str) -> Option<(TraceParent, bool)> {
    let field = |name: &str| text.split(';').find_map(|field| field.trim().strip_prefix(name));
    let (time, random) = field("Root=1-")?.split_once('-')?;
    let (span, flag) = (field("Parent=")?, field("Sampled=")?);
    parse(&format!("00-{time}{random}-{span}-0{flag}"))
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;

    const RIGHT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    fn of(texts: &[&str]) -> Option<TraceParent> {
        let mut headers = HeaderMap::new();
        for text in texts {
            headers.append(TRACEPARENT, HeaderValue::from_str(text).unwrap());
        }
        TraceParent::sampled(&headers)
    }

    #[test]
    fn a_sampled_request_names_its_trace_and_the_span_of_its_client() {
        let trace = TraceId(0x0af7_6519_16cd_43dd, 0x8448_eb21_1c80_319c);
        let expected = Some(TraceParent { trace, span: 0xb7ad_6b71_6920_3331 });
        assert_eq!(of(&[RIGHT]), expected);
        // Later versions: only the known fields are read. Flags: only the last bit is.
        assert_eq!(of(&[&format!("cc{}-more", &RIGHT[2..])]), expected);
        assert_eq!(of(&[&format!("{}ff", &RIGHT[..53])]), expected);
        assert_eq!(of(&[&format!("{}02", &RIGHT[..53])]), None, "it is not sampled");
    }

    #[test]
    fn the_header_of_aws_counts_if_there_is_no_traceparent() {
        let root = "Root=1-0af76519-16cd43dd8448eb211c80319c";
        let of_aws = |text: String, traceparent: Option<&str>| {
            let headers = [(AWS_TRACE_ID, text.parse().unwrap())].into_iter();
            let standard = traceparent.map(|text| (TRACEPARENT, text.parse().unwrap()));
            TraceParent::sampled(&headers.chain(standard).collect())
        };
        let right = format!("Sampled=1; {root};Parent=b7ad6b7169203331;Lineage=a:0");
        assert_eq!(of_aws(right.clone(), None), of(&[RIGHT]));
        assert_eq!(of_aws(right.clone(), Some(&RIGHT.replace("-01", "-00"))), None);
        for wrong in
            [root.to_owned(), right.replace("Sampled=1", "Sampled=0"), right.replace("b7", "")]
        {
            assert_eq!(of_aws(wrong, None), None);
        }
    }

    #[test]
    fn an_invalid_header_is_ignored() {
        let zeros = "0".repeat(32);
        for wrong in [
            "",
            "00",
            &RIGHT[..54],
            &format!("{RIGHT}-more"),
            &format!("cc{}more", &RIGHT[2..]),
            &format!("ff{}", &RIGHT[2..]),
            &RIGHT.to_uppercase(),
            &RIGHT.replace('-', "_"),
            &RIGHT.replace("0af7651916cd43dd8448eb211c80319c", &zeros),
            &RIGHT.replace("b7ad6b7169203331", &zeros[..16]),
            &RIGHT.replace("0af7", "+af7"),
        ] {
            assert_eq!(of(&[wrong]), None, "{wrong}");
        }
        assert_eq!(of(&[RIGHT, RIGHT]), None, "two are none");
        assert_eq!(of(&[]), None);
    }
}
