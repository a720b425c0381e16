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

/// A file of the web page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Asset {
    /// The markup.
    Page,
    /// `page.css`
    Style,
    /// `page.js`: requests the state of the cluster and shows it.
    Script,
    /// `ring.js`: draws the ring.
    Ring,
    /// `chart.js`: draws the last ten minutes.
    Chart,
    /// `lookup.js`: finds the nodes that hold a key.
    Lookup,
    /// `plan.js`: shows which members join and leave.
    Plan,
    /// `words.js`: formats numbers and makes elements.
    Words,
    /// `icon.svg`
    Icon,
}

impl Asset {
    /// The file with this name in `/ui`, if there is one.
    pub(crate) fn of(name: &str) -> Option<Self> {
        match name {
            "page.css" => Some(Self::Style),
            "page.js" => Some(Self::Script),
            "ring.js" => Some(Self::Ring),
            "chart.js" => Some(Self::Chart),
            "lookup.js" => Some(Self::Lookup),
            "plan.js" => Some(Self::Plan),
            "words.js" => Some(Self::Words),
            "icon.svg" => Some(Self::Icon),
            _ => None,
        }
    }

    pub(crate) fn response(self) -> Response {
        let (content_type, text) = match self {
            Self::Page => ("text/html; charset=utf-8", include_str!("page/page.html")),
            Self::Style => ("text/css; charset=utf-8", include_str!("page/page.css")),
            Self::Script => ("text/javascript; charset=utf-8", include_str!("page/page.js")),
            Self::Ring => ("text/javascript; charset=utf-8", include_str!("page/ring.js")),
            Self::Chart => ("text/javascript; charset=utf-8", include_str!("page/chart.js")),
            Self::Lookup => ("text/javascript; charset=utf-8", include_str!("page/lookup.js")),
            Self::Plan => ("text/javascript; charset=utf-8", include_str!("page/plan.js")),
            Self::Words => ("text/javascript; charset=utf-8", include_str!("page/words.js")),
            Self::Icon => ("image/svg+xml", include_str!("page/icon.svg")),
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
        let page = include_str!("page/page.html");
        for name in ["page.css", "page.js", "icon.svg"] {
            assert!(
                page.contains(&format!("\"ui/{name}\"")) && Asset::of(name).is_some(),
                "{name}"
            );
        }
        let script = include_str!("page/page.js");
        for name in ["ring.js", "chart.js", "lookup.js", "plan.js", "words.js"] {
            assert!(
                script.contains(&format!("\"./{name}\"")) && Asset::of(name).is_some(),
                "{name}"
            );
        }
        let all = [
            page,
            script,
            include_str!("page/ring.js"),
            include_str!("page/chart.js"),
            include_str!("page/lookup.js"),
            include_str!("page/plan.js"),
            include_str!("page/words.js"),
            include_str!("page/page.css"),
        ];
        for text in all {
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
        let scripts =
            [Asset::Script, Asset::Ring, Asset::Chart, Asset::Lookup, Asset::Plan, Asset::Words];
        for asset in scripts.into_iter().chain([Asset::Page, Asset::Style, Asset::Icon]) {
            let response = asset.response();
            let policy = response.headers()[CONTENT_SECURITY_POLICY].to_str().unwrap();
            assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"));
        }
    }
}
