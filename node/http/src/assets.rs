//! The files of the web page: markup, style, scripts and icon, which are compiled into the program.
//!
//! They are the same on every node and say nothing about the cluster. What the page shows is in `page`.

use hyper::StatusCode;
use hyper::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, HeaderName, HeaderValue, REFERRER_POLICY,
};

use crate::response::{self, Response};

/// What a browser allows the page: to run the scripts of this node and to send requests to this node.
///
/// The page shows keys and error messages. `require-trusted-types-for` keeps a script from turning such a text
/// into markup.
const POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
     base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; \
     trusted-types 'none'",
);

const MARKUP: &str = include_str!("page/page.html");
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The files in `/ui`: name, content type and text.
const FILES: [(&str, &str, &str); 26] = [
    ("page.css", "text/css; charset=utf-8", include_str!("page/page.css")),
    ("icon.svg", "image/svg+xml", include_str!("page/icon.svg")),
    ("page.js", SCRIPT, include_str!("page/page.js")),
    ("chart.js", SCRIPT, include_str!("page/chart.js")),
    ("details.js", SCRIPT, include_str!("page/details.js")),
    ("figures.js", SCRIPT, include_str!("page/figures.js")),
    ("lookup.js", SCRIPT, include_str!("page/lookup.js")),
    ("nodes.js", SCRIPT, include_str!("page/nodes.js")),
    ("plan.js", SCRIPT, include_str!("page/plan.js")),
    ("ring.js", SCRIPT, include_str!("page/ring.js")),
    ("jobs.js", SCRIPT, include_str!("page/jobs.js")),
    ("tracking.js", SCRIPT, include_str!("page/tracking.js")),
    ("words.js", SCRIPT, include_str!("page/words.js")),
    ("address.js", SCRIPT, include_str!("page/address.js")),
    ("catalog.js", SCRIPT, include_str!("page/catalog.js")),
    ("definition.js", SCRIPT, include_str!("page/definition.js")),
    ("encoding.js", SCRIPT, include_str!("page/encoding.js")),
    ("items.js", SCRIPT, include_str!("page/items.js")),
    ("listing.js", SCRIPT, include_str!("page/listing.js")),
    ("notices.js", SCRIPT, include_str!("page/notices.js")),
    ("objects.js", SCRIPT, include_str!("page/objects.js")),
    ("requests.js", SCRIPT, include_str!("page/requests.js")),
    ("search.js", SCRIPT, include_str!("page/search.js")),
    ("table.js", SCRIPT, include_str!("page/table.js")),
    ("trail.js", SCRIPT, include_str!("page/trail.js")),
    ("values.js", SCRIPT, include_str!("page/values.js")),
];

/// A file of the web page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Asset {
    /// The markup.
    Page,
    /// The entry of [`FILES`] with this index.
    File(usize),
}

impl Asset {
    /// The file with this name in `/ui`, if there is one.
    pub(crate) fn of(name: &str) -> Option<Self> {
        FILES.iter().position(|(known, ..)| *known == name).map(Self::File)
    }

    pub(crate) fn response(self) -> Response {
        let (content_type, text) = match self {
            Self::Page => ("text/html; charset=utf-8", MARKUP),
            Self::File(index) => (FILES[index].1, FILES[index].2),
        };
        let content_type = HeaderValue::from_static(content_type);
        // Another version of the program has other files: the browser must ask each time.
        with_browser_policy(response::with_body(StatusCode::OK, content_type, text), "no-cache")
    }
}

/// Adds the headers that keep a browser from using the response in any other way than the page does.
pub(crate) fn with_browser_policy(mut response: Response, cache: &'static str) -> Response {
    let headers = response.headers_mut();
    headers.insert(CONTENT_SECURITY_POLICY, POLICY);
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static(cache));
    let same_origin = HeaderValue::from_static("same-origin");
    headers.insert(HeaderName::from_static("cross-origin-resource-policy"), same_origin);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_uses_only_files_of_this_node_and_never_makes_markup() {
        for name in ["page.css", "page.js", "icon.svg"] {
            assert!(
                MARKUP.contains(&format!("\"ui/{name}\"")) && Asset::of(name).is_some(),
                "{name}"
            );
        }
        for text in FILES.map(|(.., text)| text).into_iter().chain([MARKUP]) {
            for import in text.split(" from \"./").skip(1) {
                let name = import.split('"').next().unwrap();
                assert!(Asset::of(name).is_some(), "{name} is imported, but not served");
            }
            let elsewhere = text.replace("http://www.w3.org/2000/svg", "");
            assert!(!elsewhere.contains("://"), "it fetches something");
            for markup in
                ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", " style=\""]
            {
                assert!(!text.contains(markup), "{markup}");
            }
        }
    }

    #[test]
    fn every_file_has_the_content_security_policy() {
        for asset in (0..FILES.len()).map(Asset::File).chain([Asset::Page]) {
            let response = asset.response();
            let policy = response.headers()[CONTENT_SECURITY_POLICY].to_str().unwrap();
            assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"));
        }
    }
}
