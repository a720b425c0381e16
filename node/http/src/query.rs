//! The query parameters of a request. Unknown parameters are refused, and so are repeated ones except [`AND`]: a client
//! whose misspelt parameter is ignored would get a wrong result without noticing.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use quoit_admin::fields::{TTL_MAX, seconds};
use quoit_admin::parse_seconds;
use quoit_client::{Level, Table};

use crate::problem::{Kind, Problem};
use crate::route::decode;

/// Default for how long a request may take.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// Greatest `timeout` that a request may name.
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// Default for the maximum number of items or keys in an answer.
const LIMIT: u64 = 1_000;
/// Greatest `limit` that a request may name.
const LIMIT_MAX: u64 = 100_000;

/// The only parameter that may be repeated. Each occurrence adds a value to the query of an index.
pub(crate) const AND: &str = "and";

/// The parameters of a request, by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Query {
    given: BTreeMap<&'static str, Bytes>,
    /// The values of [`AND`], in their order.
    pub(crate) further: Vec<Bytes>,
}

impl Query {
    /// Reads the part of the URI after the question mark. Only the parameters in `known` are allowed.
    pub(crate) fn parse(text: Option<&str>, known: &[&'static str]) -> Result<Self, Problem> {
        let mut given = BTreeMap::new();
        let mut further = Vec::new();
        for pair in text.unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let name = decode(name, true)?;
            let Some(name) = known.iter().find(|known| known.as_bytes() == name) else {
                let name: String = String::from_utf8_lossy(&name).chars().take(64).collect();
                let known = if known.is_empty() { "none".into() } else { known.join(", ") };
                return Err(Problem::invalid(format!(
                    "the parameter {name:?} is unknown; this path has {known}"
                )));
            };
            if *name == AND {
                further.push(decode(value, true)?);
            } else if given.insert(*name, decode(value, true)?).is_some() {
                return Err(Problem::invalid(format!("the parameter {name} is given twice")));
            }
        }
        Ok(Self { given, further })
    }

    /// The value of a parameter that may be any bytes.
    pub(crate) fn bytes(&self, name: &str) -> Option<Bytes> {
        self.given.get(name).cloned()
    }

    /// The consistency level: from `level`, which is a name or a number, or from the parameter named `count` (`r` or
    /// `w`), which is a number of replicas.
    pub(crate) fn level(&self, count: &str) -> Result<Option<Level>, Problem> {
        if self.given.contains_key("level") && self.given.contains_key(count) {
            return Err(contradiction("level", count));
        }
        if let Some(text) = self.text("level")? {
            return text.parse().map(Some).map_err(|error| {
                Problem::invalid(format!("the parameter level is wrong: {error}"))
            });
        }
        let number = self.number(count, 1..=255)?;
        Ok(number.map(|number| Level::Exactly(u8::try_from(number).unwrap_or(u8::MAX))))
    }

    /// How long the request may take (`timeout`).
    pub(crate) fn timeout(&self) -> Result<Duration, Problem> {
        Ok(self.seconds("timeout", TIMEOUT_MAX)?.unwrap_or(TIMEOUT))
    }

    /// Maximum number of items or keys in the answer (`limit`).
    pub(crate) fn limit(&self) -> Result<u64, Problem> {
        Ok(self.number("limit", 1..=LIMIT_MAX)?.unwrap_or(LIMIT))
    }

    /// Whether items are listed from the greatest sort key to the least (`order`).
    pub(crate) fn is_descending(&self) -> Result<bool, Problem> {
        match self.text("order")?.as_deref() {
            None | Some("ascending") => Ok(false),
            Some("descending") => Ok(true),
            Some(text) => Err(Problem::invalid(format!(
                "the parameter order is {text:?}: write ascending or descending"
            ))),
        }
    }

    /// Whether tables are shown with their sizes (`size`).
    pub(crate) fn wants_size(&self) -> Result<bool, Problem> {
        match self.bytes("size").as_deref() {
            None | Some(b"false") => Ok(false),
            Some(b"true") => Ok(true),
            Some(_) => Err(Problem::invalid("the parameter size must be true or false")),
        }
    }

    /// The time to live of the written value (`ttl`).
    pub(crate) fn ttl(&self) -> Result<Option<Duration>, Problem> {
        self.seconds("ttl", TTL_MAX)
    }

    fn seconds(&self, name: &str, max: Duration) -> Result<Option<Duration>, Problem> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        seconds(parse_seconds(&text).ok(), max)
            .map(Some)
            .map_err(|range| Problem::invalid(format!("the parameter {name} is {text:?}: {range}")))
    }

    /// The value of a parameter that is a whole number in `range`.
    pub(crate) fn number(
        &self,
        name: &str,
        range: RangeInclusive<u64>,
    ) -> Result<Option<u64>, Problem> {
        let Some(text) = self.text(name)? else { return Ok(None) };
        let digits = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        match text.parse() {
            Ok(number) if digits && range.contains(&number) => Ok(Some(number)),
            _ => Err(Problem::invalid(format!(
                "the parameter {name} is {text:?}: write a whole number from {} to {}",
                range.start(),
                range.end()
            ))),
        }
    }

    /// The value of a parameter that is text. More than 64 bytes are refused: no valid value is that long.
    fn text(&self, name: &str) -> Result<Option<String>, Problem> {
        let Some(bytes) = self.given.get(name) else { return Ok(None) };
        match std::str::from_utf8(bytes) {
            Ok(text) if text.len() <= 64 => Ok(Some(text.to_owned())),
            _ => Err(Problem::invalid(format!("the parameter {name} is too long, or not text"))),
        }
    }
}

/// The table with the levels that a request names for its reads and for its writes.
pub(crate) fn with_levels(table: Table, read: Option<Level>, write: Option<Level>) -> Table {
    let table = read.into_iter().fold(table, Table::with_read_level);
    write.into_iter().fold(table, Table::with_write_level)
}

/// The problem of two parameters that exclude each other.
pub(crate) fn contradiction(one: &str, other: &str) -> Problem {
    Problem::new(Kind::CannotBeHad, format!("give either {one} or {other}, not both"))
}

/// The time to live from a line of a batch, in seconds.
pub(crate) fn ttl_of(number: f64) -> Result<Duration, String> {
    seconds(Some(number), TTL_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOWN: &[&str] = &["sort", "level", "w", "ttl", "timeout", "limit"];

    fn parse(text: &str) -> Query {
        Query::parse(Some(text), KNOWN).unwrap()
    }

    #[test]
    fn parameters_are_read() {
        let query = parse("sort=a%00+%2B%ff&level=local-quorum&ttl=0.25&timeout=60&limit=7");
        assert_eq!(query.bytes("sort").unwrap()[..], *b"a\0 +\xff");
        assert_eq!(query.level("w").unwrap(), Some(Level::LocalQuorum));
        assert_eq!(query.ttl().unwrap(), Some(Duration::from_millis(250)));
        assert_eq!(query.timeout().unwrap(), TIMEOUT_MAX);
        assert_eq!(parse("ttl=1h30m").ttl().unwrap(), Some(Duration::from_secs(5_400)));
        assert_eq!(query.number("limit", 1..=9).unwrap(), Some(7));
        assert_eq!(parse("w=2&").level("w").unwrap(), Some(Level::Exactly(2)));
        assert_eq!(Query::parse(None, KNOWN).unwrap().timeout().unwrap(), TIMEOUT);
    }

    #[test]
    fn unknown_repeated_and_invalid_parameters_are_refused() {
        for text in ["lvel=one", "sort=a&sort=b", "sort=%4", "%ff=1", "level"] {
            let query = Query::parse(Some(text), KNOWN);
            let wrong = query.and_then(|query| query.level("w").map(drop));
            assert!(wrong.is_err(), "{text}");
        }
        for text in
            ["level=most", "level=0", "level=one&w=1", "w=0", "w=256", "w=+1", "w=two", "w="]
        {
            assert!(parse(text).level("w").is_err(), "{text}");
        }
        for text in
            ["ttl=0", "ttl=-1", "ttl=nan", "ttl=inf", "ttl=1e300", "ttl=x", "ttl=", "ttl=0.0001"]
        {
            assert!(parse(text).ttl().is_err(), "{text}");
        }
        for text in
            ["timeout=61", "timeout=2m", "timeout=60.00000000000001", "timeout=0.0009999999999"]
        {
            assert!(parse(text).timeout().is_err(), "{text}");
        }
    }
}
