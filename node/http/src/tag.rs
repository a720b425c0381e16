//! Contexts, entity tags and preconditions in the headers of requests and answers.
//!
//! An entity tag contains the context that the read has returned. Before the context it has the number of live
//! values, because values expire without a write, and a letter for the form of the answer. So a write with `If-Match`
//! needs no context of its own.
//!
//! If the key does not match `If-Match` or `If-None-Match`, the request is refused with status 412. Reads may have these
//! headers in any table. Writes may have them only in a `register` table, where the key's coordinator checks the
//! condition and writes the key in one step (see `changes`).

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use hyper::HeaderMap;
use hyper::header::{ETAG, HeaderName, HeaderValue, IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE};
use quoit_client::{Context, KeyCondition, Reading};

use crate::problem::{Kind, Problem, WriteOutcome};

/// The header that carries the context, in base64url.
pub(crate) const CONTEXT: HeaderName = HeaderName::from_static("quoit-context");

/// A context as text (base64url), for headers and JSON.
pub(crate) fn context_text(context: &Context) -> String {
    URL_SAFE_NO_PAD.encode(context.as_bytes())
}

/// Reads a context from the text of [`context_text`].
pub(crate) fn context_of(text: &str) -> Result<Context, Problem> {
    URL_SAFE_NO_PAD.decode(text).map(Context::from_bytes).map_err(|_| {
        Problem::invalid("the context is not valid: send it exactly as a read has returned it")
    })
}

/// The context of a request; `None` if the header is missing or empty.
pub(crate) fn context_of_headers(headers: &HeaderMap) -> Result<Option<Context>, Problem> {
    let mut values = headers.get_all(CONTEXT).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(Problem::invalid("Quoit-Context is given twice"));
    }
    let context = context_of(value.to_str().unwrap_or("?"))?;
    Ok((!context.as_bytes().is_empty()).then_some(context))
}

/// Refuses a write with a header that would protect other writers' values, but that its route does not evaluate.
pub(crate) fn refuse_unkept(
    headers: &HeaderMap,
    takes_context: bool,
    changes_table: bool,
) -> Result<(), Problem> {
    let conditions = [IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE];
    // The nodes accept a change that is made already, so two clients could both be told that their condition has held.
    let detail = if changes_table && conditions.iter().any(|name| headers.contains_key(name)) {
        "a change of a table or an index cannot keep a condition: If-Match and If-None-Match hold for the keys of \
         register tables, and for objects"
    } else if headers.contains_key(IF_UNMODIFIED_SINCE) {
        "two writes may have the same date, so a write cannot keep If-Unmodified-Since: send the ETag of a read in \
         If-Match"
    } else if !takes_context && context_of_headers(headers)?.is_some() {
        "Quoit-Context is only for the PUT or DELETE of a single key, in a table with the policy siblings"
    } else {
        return Ok(());
    };
    Err(Problem::not_done(Kind::CannotBeHad, detail).closing())
}

/// The header for a context; `None` for the empty context, which a key has that was never written.
pub(crate) fn context_header(context: &Context) -> Option<(HeaderName, HeaderValue)> {
    (!context.is_none()).then(|| (CONTEXT, header_value(context_text(context))))
}

/// Adds the header of [`context_header`].
pub(crate) fn put_context(headers: &mut HeaderMap, context: &Context) {
    headers.extend(context_header(context));
}

/// Adds the entity tag of an answer in this form (see `Form::letter`).
pub(crate) fn put_tag(headers: &mut HeaderMap, tag: &Tag, form: &str) {
    headers.insert(ETAG, header_value(tag.text(form)));
}

fn header_value(text: String) -> HeaderValue {
    HeaderValue::from_str(&text).expect("base64url has only letters, digits, '-' and '_'")
}

/// The state of a key that an entity tag describes: the number of live values, and their context.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Tag {
    live: usize,
    context: Context,
}

impl Tag {
    /// The tag of a key that was read; `None` if the key has no value.
    pub(crate) fn of(reading: &Reading) -> Option<Self> {
        let live = reading.siblings.len();
        (live > 0).then(|| Self { live, context: reading.context.clone() })
    }

    /// The tag of a key with a single value.
    pub(crate) fn of_single(context: Context) -> Self {
        Self { live: 1, context }
    }

    /// The entity tag, with its quotes.
    pub(crate) fn text(&self, form: &str) -> String {
        format!("\"{}{form}.{}\"", self.live, context_text(&self.context))
    }

    /// Reads the text between the quotes; `None` for a tag that this server has not made.
    fn parse(text: &str) -> Option<Self> {
        let (head, context) = text.split_once('.')?;
        let live = head.trim_end_matches(|letter: char| letter.is_ascii_lowercase());
        let context = Context::from_bytes(URL_SAFE_NO_PAD.decode(context).ok()?);
        Some(Self { live: live.parse().ok()?, context })
    }
}

/// The headers `If-Match` and `If-None-Match` of a request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Preconditions {
    if_match: Option<Condition>,
    if_none_match: Option<Condition>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Condition {
    /// `*`: matches any value.
    Any,
    /// Matches a key that has one of these tags.
    Tags(Vec<Tag>),
}

/// The precondition that is not met.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unmet {
    /// `If-Match`: the key has no value, or another one.
    Match,
    /// `If-None-Match`: the key has such a value.
    NoneMatch,
}

impl Preconditions {
    pub(crate) fn of_headers(headers: &HeaderMap) -> Result<Self, Problem> {
        Ok(Self {
            if_match: condition(headers, IF_MATCH)?,
            if_none_match: condition(headers, IF_NONE_MATCH)?,
        })
    }

    /// Whether the request has neither header.
    pub(crate) fn is_empty(&self) -> bool {
        self.if_match.is_none() && self.if_none_match.is_none()
    }

    /// The preconditions as the one condition of a change in a `register` table. `None` if there are several, or if no
    /// key of such a table can meet them: then read the key, and [check](Self::check) them.
    pub(crate) fn as_condition(&self) -> Option<KeyCondition> {
        match (&self.if_match, &self.if_none_match) {
            (None, None) => Some(KeyCondition::Any),
            (None, Some(Condition::Any)) => Some(KeyCondition::Absent),
            (Some(Condition::Any), None) => Some(KeyCondition::Present),
            (Some(Condition::Tags(tags)), None) => match tags.as_slice() {
                // An empty context would stand for a key that was never written, and no tag matches such a key.
                [Tag { live: 1, context }] if !context.is_none() => Some(unchanged(context)),
                _ => None,
            },
            _ => None,
        }
    }

    /// Checks the preconditions for a key with this tag, or for a key without a value (`None`).
    pub(crate) fn check(&self, current: Option<&Tag>) -> Result<(), Unmet> {
        self.check_with(|condition| match (condition, current) {
            (_, None) => false,
            (Condition::Any, Some(_)) => true,
            (Condition::Tags(tags), Some(current)) => tags.contains(current),
        })
    }

    /// Checks the preconditions for something that exists and has no tags, such as a table: only `*` matches it.
    pub(crate) fn check_untagged(&self) -> Result<(), Unmet> {
        self.check_with(|condition| *condition == Condition::Any)
    }

    /// Refuses a write to something that exists and has no tags, unless the preconditions are met.
    pub(crate) fn check_untagged_write(&self) -> Result<(), Problem> {
        self.check_untagged().map_err(|_| has_no_tag().with_outcome(WriteOutcome::NotDone))
    }

    /// Evaluates both headers, in the order of RFC 9110, section 13.2.2.
    fn check_with(&self, is_met: impl Fn(&Condition) -> bool) -> Result<(), Unmet> {
        if self.if_match.as_ref().is_some_and(|condition| !is_met(condition)) {
            return Err(Unmet::Match);
        }
        if self.if_none_match.as_ref().is_some_and(is_met) {
            return Err(Unmet::NoneMatch);
        }
        Ok(())
    }
}

/// Whether `If-None-Match` names the answer in this very form. A client that has the values in another form cannot use
/// the status 304.
pub(crate) fn is_cached(headers: &HeaderMap, tag: &Tag, form: &str) -> bool {
    let wanted = tag.text(form);
    let mut texts = headers.get_all(IF_NONE_MATCH).iter().filter_map(|value| value.to_str().ok());
    texts.any(|text| text.trim() == "*" || text.contains(&wanted))
}

/// The condition that a key has not changed since the reading with this context.
pub(crate) fn unchanged(context: &Context) -> KeyCondition {
    KeyCondition::Context(Bytes::copy_from_slice(context.as_bytes()))
}

/// The problem of a precondition that is not met, for a path that has no entity tag.
pub(crate) fn has_no_tag() -> Problem {
    let detail =
        "this path exists and has no entity tag: If-Match and If-None-Match are for single keys";
    Problem::new(Kind::PreconditionFailed, detail)
}

/// The problem of a precondition that is not met, with the current context and tag of the key.
pub(crate) fn precondition_failed(reading: &Reading) -> Problem {
    let detail =
        "the key is not in the state that the request requires: read it again, then decide";
    let problem = Problem::new(Kind::PreconditionFailed, detail).with_context(&reading.context);
    let Some(tag) = Tag::of(reading) else { return problem };
    problem.with_header(ETAG, header_value(tag.text("")))
}

/// Reads one of the two headers.
fn condition(headers: &HeaderMap, name: HeaderName) -> Result<Option<Condition>, Problem> {
    let mut texts = Vec::new();
    for value in headers.get_all(&name) {
        let text = value
            .to_str()
            .map_err(|_| Problem::invalid(format!("the header {name} is not text")))?;
        texts.push(text);
    }
    if texts.is_empty() {
        return Ok(None);
    }
    let text = texts.join(",");
    if text.trim() == "*" {
        return Ok(Some(Condition::Any));
    }
    // `If-Match` compares strongly, and a weak tag never matches in a strong comparison (RFC 9110, section 8.8.3.2).
    let takes_weak = name == IF_NONE_MATCH;
    match tags(&text, takes_weak) {
        Some(tags) => Ok(Some(Condition::Tags(tags))),
        None => Err(Problem::invalid(format!(
            "the header {name} is wrong: send * or tags in quotes, as ETag has returned them"
        ))),
    }
}

/// The tags of a list; `None` if the list is malformed. Tags that this server has not made match nothing and are left
/// out.
fn tags(text: &str, takes_weak: bool) -> Option<Vec<Tag>> {
    let mut tags = Vec::new();
    let mut rest = text.trim();
    let mut any = false;
    while !rest.is_empty() {
        let (weak, quoted) = match rest.strip_prefix("W/") {
            Some(after) => (true, after),
            None => (false, rest),
        };
        let (tag, after) = quoted.strip_prefix('"')?.split_once('"')?;
        any = true;
        if !weak || takes_weak {
            tags.extend(Tag::parse(tag));
        }
        let after = after.trim_start();
        if !after.is_empty() && !after.starts_with(',') {
            return None;
        }
        rest = after.trim_start_matches([',', ' ', '\t']);
    }
    any.then_some(tags)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tag(live: usize, context: &'static [u8]) -> Tag {
        Tag { live, context: Context::from_bytes(context) }
    }

    fn preconditions(pairs: &[(HeaderName, String)]) -> Result<Preconditions, Problem> {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(name, HeaderValue::from_str(value).unwrap());
        }
        Preconditions::of_headers(&headers)
    }

    #[test]
    fn a_tag_is_the_context_and_reads_back_in_every_form() {
        for form in ["", "j", "m"] {
            let text = tag(12, b"\0\xff\x10").text(form);
            assert_eq!(text, format!("\"12{form}.AP8Q\""));
            assert_eq!(Tag::parse(text.trim_matches('"')), Some(tag(12, b"\0\xff\x10")));
        }
        for other in ["", "x", "1", "1.=", "x.AP8Q", "-1.AP8Q"] {
            assert_eq!(Tag::parse(other), None, "{other}");
        }
    }

    #[test]
    fn preconditions_compare_with_the_current_tag() {
        let (here, elsewhere) = (tag(1, b"here"), tag(1, b"elsewhere"));
        let list = format!("\"foreign\", W/{}, {}", elsewhere.text(""), here.text("j"));
        let same = preconditions(&[(IF_MATCH, list.clone())]).unwrap();
        assert_eq!(same.check(Some(&here)), Ok(()));
        // A weak tag does not count for If-Match, but for If-None-Match.
        assert_eq!(same.check(Some(&elsewhere)), Err(Unmet::Match));
        assert_eq!(same.check(None), Err(Unmet::Match));
        assert_eq!(same.check(Some(&tag(2, b"here"))), Err(Unmet::Match));
        let other = preconditions(&[(IF_NONE_MATCH, list)]).unwrap();
        assert_eq!(other.check(Some(&here)), Err(Unmet::NoneMatch));
        assert_eq!(other.check(Some(&elsewhere)), Err(Unmet::NoneMatch));
        assert_eq!(other.check(Some(&tag(2, b"here"))), Ok(()));
        assert_eq!(other.check(None), Ok(()));
        let any = preconditions(&[(IF_MATCH, "*".into())]).unwrap();
        assert_eq!((any.check(Some(&here)), any.check(None)), (Ok(()), Err(Unmet::Match)));
        let none = preconditions(&[(IF_NONE_MATCH, " * ".into())]).unwrap();
        assert_eq!((none.check(Some(&here)), none.check(None)), (Err(Unmet::NoneMatch), Ok(())));
        assert!(preconditions(&[]).unwrap().is_empty());
    }

    #[test]
    fn a_single_precondition_is_the_condition_of_a_change() {
        let (here, elsewhere) = (tag(1, b"here").text(""), tag(1, b"elsewhere").text("j"));
        let check = |pairs: &[(HeaderName, &str)], expected: Option<KeyCondition>| {
            let owned = pairs.iter().map(|(name, text)| (name.clone(), (*text).to_owned()));
            let preconditions = preconditions(&owned.collect::<Vec<_>>()).unwrap();
            assert_eq!(preconditions.as_condition(), expected, "{pairs:?}");
        };
        let unchanged = || Some(KeyCondition::Context(Bytes::from_static(b"here")));
        check(&[], Some(KeyCondition::Any));
        check(&[(IF_NONE_MATCH, "*")], Some(KeyCondition::Absent));
        check(&[(IF_MATCH, "*")], Some(KeyCondition::Present));
        check(&[(IF_MATCH, &here)], unchanged());
        check(&[(IF_MATCH, &format!("\"foreign\", {here}"))], unchanged());
        // No key of a `register` table has such a tag.
        check(&[(IF_MATCH, "\"foreign\"")], None);
        check(&[(IF_MATCH, &tag(2, b"here").text(""))], None);
        check(&[(IF_MATCH, &tag(1, b"").text(""))], None);
        check(&[(IF_MATCH, &format!("{here}, {elsewhere}"))], None);
        check(&[(IF_NONE_MATCH, &here)], None);
        check(&[(IF_MATCH, &here), (IF_NONE_MATCH, "*")], None);
    }

    #[test]
    fn repeated_headers_are_one_list_and_malformed_ones_are_refused() {
        let here = tag(1, b"here");
        let lines = [(IF_MATCH, "\"a,b\"".into()), (IF_MATCH, here.text(""))];
        assert_eq!(preconditions(&lines).unwrap().check(Some(&here)), Ok(()));
        for wrong in ["", "1.AP8Q", "\"", "\"a\" \"b\"", "*, \"a\"", "w/\"a\""] {
            assert!(preconditions(&[(IF_MATCH, wrong.into())]).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_context_reads_back_from_its_header() {
        let context = Context::from_bytes(vec![0, 255, 16]);
        let mut headers = HeaderMap::new();
        put_context(&mut headers, &Context::none());
        assert_eq!(context_of_headers(&headers), Ok(None));
        put_context(&mut headers, &context);
        assert_eq!(context_of_headers(&headers), Ok(Some(context)));
        headers.append(CONTEXT, HeaderValue::from_static("AP8Q"));
        assert!(context_of_headers(&headers).is_err());
        headers.insert(CONTEXT, HeaderValue::from_static(""));
        assert_eq!(context_of_headers(&headers), Ok(None));
        assert!(context_of("AP8Q==").is_err() && context_of("+/").is_err());
        assert_eq!(context_of(""), Ok(Context::none()));
    }
}
