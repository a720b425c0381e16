//! Chooses the media type of an answer by the request's `Accept` header (RFC 9110, section 12.5.1).

use hyper::HeaderMap;
use hyper::header::ACCEPT;

use crate::problem::{Kind, Problem};

/// Maximum length of an `Accept` header, in bytes. A request with a longer one is refused.
const BYTES_MAX: usize = 4 << 10;
/// Maximum number of media ranges that are considered. The others are ignored.
const RANGES_MAX: usize = 64;

/// The media type of `offered` with the greatest quality value. Of several, the first.
pub(crate) fn choose<T: Copy>(headers: &HeaderMap, offered: &[(&str, T)]) -> Result<T, Problem> {
    let mut ranges = Vec::new();
    for value in headers.get_all(ACCEPT) {
        let text = value.to_str().ok().filter(|text| text.len() <= BYTES_MAX);
        let text =
            text.ok_or_else(|| Problem::invalid("the header Accept is not text, or too long"))?;
        ranges.extend(text.split(',').map(str::trim).filter(|range| !range.is_empty()));
    }
    ranges.truncate(RANGES_MAX);
    if ranges.is_empty() {
        ranges.push("*/*");
    }
    let mut best: Option<(u16, T)> = None;
    for (media_type, form) in offered {
        let quality = quality(&ranges, media_type);
        if quality > best.map_or(0, |(best, _)| best) {
            best = Some((quality, *form));
        }
    }
    best.map(|(_, form)| form).ok_or_else(|| {
        let types: Vec<_> = offered.iter().map(|(media_type, _)| *media_type).collect();
        Problem::new(
            Kind::NotAcceptable,
            format!("the answer is available as {}: accept one of these", types.join(" or ")),
        )
    })
}

/// Refuses a request that accepts neither JSON lines nor JSON. The answer has the type of JSON lines in both cases.
pub(crate) fn check_json_lines(headers: &HeaderMap) -> Result<(), Problem> {
    choose(headers, &[("application/x-ndjson", ()), ("application/json", ())])
}

/// The quality value of a media type, in thousandths: that of the most specific range which includes the type.
fn quality(ranges: &[&str], media_type: &str) -> u16 {
    let (kind, _) = media_type.split_once('/').unwrap_or((media_type, ""));
    // The best range so far: how specific it is, and its quality value.
    let mut best = (0, 0);
    for range in ranges {
        let mut parts = range.split(';').map(str::trim);
        let name = parts.next().unwrap_or_default();
        let specific = match name.split_once('/') {
            Some(_) if name.eq_ignore_ascii_case(media_type) => 3,
            Some((own, "*")) if own.eq_ignore_ascii_case(kind) => 2,
            Some(("*", "*")) => 1,
            _ => continue,
        };
        let given = parts.find_map(|part| part.strip_prefix("q=").or(part.strip_prefix("Q=")));
        let quality = given.map_or(1_000, thousandths);
        if specific > best.0 || (specific == best.0 && quality > best.1) {
            best = (specific, quality);
        }
    }
    best.1
}

/// A quality value in thousandths. An invalid one counts as 1, the value of a range without any.
fn thousandths(text: &str) -> u16 {
    match text.parse::<f32>() {
        Ok(quality) if (0.0..=1.0).contains(&quality) => (quality * 1_000.0) as u16,
        _ => 1_000,
    }
}

#[cfg(test)]
mod tests {
    use hyper::header::HeaderValue;

    use super::*;

    fn chosen(accept: Option<&str>) -> Option<char> {
        let mut headers = HeaderMap::new();
        if let Some(accept) = accept {
            headers.insert(ACCEPT, HeaderValue::from_str(accept).unwrap());
        }
        choose(&headers, &[("multipart/mixed", 'm'), ("application/json", 'j')]).ok()
    }

    #[test]
    fn the_media_type_with_the_greatest_quality_is_chosen() {
        for (accept, expected) in [
            (None, Some('m')),
            (Some(""), Some('m')),
            (Some("*/*"), Some('m')),
            (Some("application/json"), Some('j')),
            (Some("Application/JSON; q=0.5, */*; q=0.1"), Some('j')),
            (Some("application/*"), Some('j')),
            (Some("application/json, multipart/mixed"), Some('m')),
            (Some("application/json, multipart/mixed;q=0.9"), Some('j')),
            (Some("*/*, multipart/mixed;q=0"), Some('j')),
            (Some("text/html, image/png"), None),
            (Some("application/json;q=0"), None),
            (Some("nonsense"), None),
        ] {
            assert_eq!(chosen(accept), expected, "{accept:?}");
        }
    }
}
