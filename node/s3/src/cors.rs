//! Cross-origin resource sharing: the rules by which a bucket lets the web pages of other sites send requests. The rules give no rights:
//! each request still needs its signature.

use hyper::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, HeaderName,
    VARY,
};
use hyper::http::request::Parts;
use hyper::{HeaderMap, StatusCode};
use quoit_gateway::Gateway;

use crate::call::{Call, TIMEOUT, text_of};
use crate::error::{Code, Error, excerpt};
use crate::payload::Payload;
use crate::reply::{Outcome, Reply};
use crate::xml::{Document, Element, malformed};

/// The setting of a bucket that holds its rules, as S3's document.
pub(crate) const SETTING: &str = "cors";
pub(crate) const ROOT: &str = "CORSConfiguration";
const RULES_MAX: usize = 100;
const METHODS: [&str; 5] = ["GET", "PUT", "HEAD", "POST", "DELETE"];
const REQUESTED_METHOD: &str = "access-control-request-method";

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Rules(Vec<Rule>);

#[derive(Debug, PartialEq, Eq)]
struct Rule {
    id: Option<String>,
    /// Each may have one `*`.
    origins: Vec<String>,
    methods: Vec<String>,
    /// The headers that a request may have. Each may have one `*`.
    headers: Vec<String>,
    /// The headers of the answer that a script may read.
    exposed: Vec<String>,
    max_age_seconds: Option<u32>,
}

pub(crate) async fn put(call: &Call<'_>, payload: &mut Payload) -> Outcome {
    let text = payload.document(call, (ROOT, true), |it| Ok(Some(Rules::read(it)?.text())));
    call.configure(SETTING, text).await?;
    Ok(Reply::empty(StatusCode::OK))
}

/// Answers the request by which a browser asks for permission. It has no signature.
pub(crate) async fn preflight(gateway: &Gateway, bucket: &str, headers: &HeaderMap) -> Outcome {
    let (Some(origin), Some(method)) =
        (text_of(headers, "origin"), text_of(headers, REQUESTED_METHOD))
    else {
        return Err(Code::BadRequest.with("Insufficient information. The headers Origin and Access-Control-Request-Method are needed."));
    };
    let requested = text_of(headers, "access-control-request-headers");
    let refusal = || {
        Code::AccessForbidden.with(
            "CORSResponse: This CORS request is not allowed: no rule of the bucket covers it.",
        )
    };
    let allowed = Rules::of(gateway, bucket)
        .await?
        .allow(origin, method, requested.unwrap_or_default())
        .ok_or_else(refusal)?;
    Ok(Reply::empty(StatusCode::OK)
        .headers(allowed)
        .headers(requested.map(|it| (ACCESS_CONTROL_ALLOW_HEADERS, it))))
}

/// The headers that let the script of a page read the answer to a request, also if that is an error.
pub(crate) async fn headers_of_answer(
    gateway: &Gateway,
    bucket: &str,
    head: &Parts,
) -> Vec<(HeaderName, String)> {
    let Some(origin) = text_of(&head.headers, "origin") else { return Vec::new() };
    let method = text_of(&head.headers, REQUESTED_METHOD).unwrap_or(head.method.as_str());
    Rules::of(gateway, bucket)
        .await
        .unwrap_or_default()
        .allow(origin, method, "")
        .unwrap_or_default()
}

impl Rules {
    /// The rules of a bucket. One that does not exist has none, so a client without rights does not learn which exist.
    async fn of(gateway: &Gateway, bucket: &str) -> Result<Self, Error> {
        let record = gateway.unchecked_current_client(TIMEOUT).await?.record();
        let text = record.table(bucket).and_then(|it| it.setting(SETTING));
        Ok(text.map(Self::parse).unwrap_or_default())
    }

    /// Reads a setting. One that cannot be read allows nothing.
    pub(crate) fn parse(text: &str) -> Self {
        Element::parse(text.as_bytes(), ROOT).and_then(|it| Self::read(&it)).unwrap_or_default()
    }

    pub(crate) fn read(root: &Element) -> Result<Self, Error> {
        root.allow_only(&["CORSRule"])?;
        match root.children.len() {
            1..=RULES_MAX => {
                root.children.iter().map(Rule::read).collect::<Result<_, _>>().map(Self)
            }
            _ => Err(malformed(format_args!("it must have from 1 to {RULES_MAX} rules"))),
        }
    }

    pub(crate) fn text(&self) -> String {
        let mut document = Document::new(ROOT);
        for rule in &self.0 {
            document.element("CORSRule", |it| {
                it.each("ID", &rule.id)
                    .each("AllowedOrigin", &rule.origins)
                    .each("AllowedMethod", &rule.methods);
                it.each("AllowedHeader", &rule.headers)
                    .each("ExposeHeader", &rule.exposed)
                    .each("MaxAgeSeconds", rule.max_age_seconds);
            });
        }
        document.finish()
    }

    /// The headers of the answer by the first rule that covers a request. `headers` are names with commas between them.
    fn allow(
        &self,
        origin: &str,
        method: &str,
        headers: &str,
    ) -> Option<Vec<(HeaderName, String)>> {
        let mut covering = self.0.iter().filter(|rule| {
            let mut names = headers.split(',').map(str::trim).filter(|it| !it.is_empty());
            rule.methods.iter().any(|it| it == method)
                && names.all(|name| rule.headers.iter().any(|it| matches(it, name)))
        });
        let (rule, pattern) = covering
            .find_map(|rule| Some((rule, rule.origins.iter().find(|it| matches(it, origin))?)))?;
        let is_for_all = pattern == "*";
        let headers = [
            (ACCESS_CONTROL_ALLOW_ORIGIN, Some(if is_for_all { "*" } else { origin }.to_owned())),
            (ACCESS_CONTROL_ALLOW_METHODS, Some(rule.methods.join(", "))),
            (ACCESS_CONTROL_ALLOW_CREDENTIALS, (!is_for_all).then(|| "true".to_owned())),
            (
                ACCESS_CONTROL_EXPOSE_HEADERS,
                Some(rule.exposed.join(", ")).filter(|it| !it.is_empty()),
            ),
            (ACCESS_CONTROL_MAX_AGE, rule.max_age_seconds.map(|it| it.to_string())),
            (
                VARY,
                Some(
                    "Origin, Access-Control-Request-Headers, Access-Control-Request-Method"
                        .to_owned(),
                ),
            ),
        ];
        Some(headers.into_iter().filter_map(|(name, value)| Some((name, value?))).collect())
    }
}

impl Rule {
    fn read(rule: &Element) -> Result<Self, Error> {
        rule.allow_only(&[
            "ID",
            "AllowedOrigin",
            "AllowedMethod",
            "AllowedHeader",
            "ExposeHeader",
            "MaxAgeSeconds",
        ])?;
        let texts = |name: &'static str, is_right: fn(&str) -> bool| {
            let check = |text: &str| match is_right(text) && !text.contains(char::is_control) {
                true => Ok(text.to_owned()),
                false => Err(Code::InvalidRequest
                    .with(format!("\"{}\" is not supported as {name}.", excerpt(text)))),
            };
            rule.all(name).map(|it| check(it.text.trim())).collect::<Result<Vec<_>, _>>()
        };
        let is_pattern = |text: &str| text.matches('*').count() <= 1;
        let rule = Self {
            id: rule.value("ID")?,
            origins: texts("AllowedOrigin", is_pattern)?,
            methods: texts("AllowedMethod", |it| METHODS.contains(&it))?,
            headers: texts("AllowedHeader", is_pattern)?,
            exposed: texts("ExposeHeader", |it| !it.contains('*'))?,
            max_age_seconds: rule.value("MaxAgeSeconds")?,
        };
        if rule.origins.is_empty() || rule.methods.is_empty() {
            Err(malformed("each rule needs AllowedOrigin and AllowedMethod"))
        } else {
            Ok(rule)
        }
    }
}

/// Whether a text fits a pattern with at most one `*`, in any letter case.
fn matches(pattern: &str, text: &str) -> bool {
    let (pattern, text) = (pattern.to_ascii_lowercase(), text.to_ascii_lowercase());
    match pattern.split_once('*') {
        Some((start, end)) => text.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => pattern == text,
    }
}
