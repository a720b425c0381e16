//! Reads the bucket, the key and the parameters of a request from its host name and its target.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;
use quoit_client::objects::KEY_BYTES_MAX;
use quoit_gateway::Hosted;

use crate::error::{Code, Error};

/// What a request is about. An empty name stands for none.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Address {
    pub(crate) bucket: String,
    /// Any text. `.`, `..` and empty segments mean nothing special.
    pub(crate) key: String,
}

/// The decoded parameters of a request. Of several with one name, the first counts.
#[derive(Debug, Default)]
pub(crate) struct Query(BTreeMap<String, String>);

impl Address {
    /// Reads an escaped path.
    pub(crate) fn of(path: &str, hosted: &Hosted) -> Result<Self, Error> {
        let text = percent_decode_str(path.strip_prefix('/').unwrap_or(path)).decode_utf8();
        let text = text.map_err(|_| {
            Code::InvalidURI.with("Couldn't parse the specified URI: a key must be text in UTF-8.")
        })?;
        let (bucket, key) = match hosted {
            Hosted::Bucket(bucket) => (bucket.as_str(), &*text),
            Hosted::Domain | Hosted::Elsewhere => text.split_once('/').unwrap_or((&text, "")),
        };
        check_key_length(key)?;
        if bucket.is_empty() && !key.is_empty() {
            return Err(Code::InvalidBucketName
                .with("The path must begin with one slash and the name of a bucket."));
        }
        Ok(Self { bucket: bucket.to_owned(), key: key.to_owned() })
    }
}

pub(crate) fn check_key_length(key: &str) -> Result<(), Error> {
    match key.len() {
        ..=KEY_BYTES_MAX => Ok(()),
        bytes => Err(Code::KeyTooLongError.with(format!(
            "Your key is too long: it has {bytes} bytes, and may have {KEY_BYTES_MAX}."
        ))),
    }
}

impl Query {
    pub(crate) fn parse(query: &str) -> Self {
        let mut parameters = BTreeMap::new();
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            // These stand for headers, whose names have no case.
            let name = Some(name.to_ascii_lowercase())
                .filter(|it| it.starts_with("x-amz-"))
                .unwrap_or_else(|| name.into_owned());
            parameters.entry(name).or_insert_with(|| value.into_owned());
        }
        Self(parameters)
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// A number that is not negative.
    pub(crate) fn number(&self, name: &str) -> Result<Option<usize>, Error> {
        let wrong = || {
            Code::InvalidArgument
                .with(format!("{name} must be an integer between 0 and {}.", i32::MAX))
        };
        let read = |text: &str| {
            text.parse::<i32>().ok().and_then(|it| usize::try_from(it).ok()).ok_or_else(wrong)
        };
        self.get(name).filter(|it| !it.is_empty()).map(read).transpose()
    }
}

#[cfg(test)]
mod tests {
    use hyper::header::HOST;

    use super::*;
    use crate::host::hosted;

    fn address(host: &str, path: &str) -> Result<(String, String), Code> {
        let head = hyper::Request::builder().header(HOST, host).body(()).unwrap().into_parts().0;
        Address::of(path, &hosted(&head, Some("s3.example")))
            .map(|it| (it.bucket, it.key))
            .map_err(|it| it.code)
    }

    #[test]
    fn a_key_is_taken_as_it_is_written() {
        for (path, key) in [
            ("/b/../x", "../x"),
            ("/b/a//b", "a//b"),
            ("/b//", "/"),
            ("/b/a+b%20%01%2F", "a+b \u{1}/"),
            ("/b/", ""),
        ] {
            assert_eq!(address("localhost:9", path), Ok(("b".to_owned(), key.to_owned())));
        }
        assert_eq!(address("localhost", "/b/%FF"), Err(Code::InvalidURI));
        assert_eq!(
            address("localhost", &format!("/b/{}", "k".repeat(1_025))),
            Err(Code::KeyTooLongError)
        );
    }

    #[test]
    fn only_a_name_under_the_domain_is_a_bucket() {
        assert_eq!(
            address("my.Photos.S3.example:443", "/a/b"),
            Ok(("my.photos".to_owned(), "a/b".to_owned()))
        );
        for host in ["s3.example", "nos3.example", "[::1]:9"] {
            assert_eq!(address(host, "/a/b"), Ok(("a".to_owned(), "b".to_owned())), "{host}");
        }
    }
}
