//! The value of `--n`: one number of replicas, or one for each datacenter.

use std::ffi::OsStr;

use clap::builder::{StringValueParser, TypedValueParser};

/// The number of replicas of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Replicas {
    /// In the cluster or, if datacenters count separately, in each of them.
    Same(u8),
    /// In each datacenter, by its name.
    Each(Vec<(String, u8)>),
}

impl Replicas {
    /// The number for all datacenters and the numbers of single ones, as a new table takes them. Without `--n`, it has neither.
    pub fn numbers(given: Option<&Self>) -> (Option<u8>, Vec<(String, u8)>) {
        match given {
            None => (None, Vec::new()),
            Some(Self::Same(count)) => (Some(*count), Vec::new()),
            Some(Self::Each(counts)) => (None, counts.clone()),
        }
    }
}

impl From<Replicas> for quoit_ring::Replicas {
    fn from(replicas: Replicas) -> Self {
        match replicas {
            Replicas::Same(most) => most.into(),
            Replicas::Each(datacenters) => {
                let most = datacenters.iter().map(|(_, replicas)| *replicas).max().unwrap_or(0);
                Self { most, datacenters }
            }
        }
    }
}

/// Parses `3` and `dc1=3,dc2=2`.
#[derive(Debug, Clone)]
pub struct ReplicasParser;

impl TypedValueParser for ReplicasParser {
    type Value = Replicas;

    fn parse_ref(
        &self,
        command: &clap::Command,
        argument: Option<&clap::Arg>,
        value: &OsStr,
    ) -> Result<Replicas, clap::Error> {
        if value.to_string_lossy().contains('=') {
            let each = StringValueParser::new().try_map(|text: String| parse_each(&text));
            return each.parse_ref(command, argument, value).map(Replicas::Each);
        }
        let same = clap::value_parser!(u8).range(1..);
        same.parse_ref(command, argument, value).map(Replicas::Same)
    }
}

/// Why a text has no numbers of replicas for datacenters.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum ParseReplicasError {
    #[error("{0:?} is no number for a datacenter: write NAME=NUMBER for each, such as dc1=3,dc2=2")]
    NoNumber(String),
    #[error("datacenter {0} cannot have 0 replicas: write at least 1")]
    Zero(String),
    #[error("datacenter {0} has several numbers: write one for each, such as dc1=3,dc2=2")]
    Repeated(String),
}

fn parse_each(text: &str) -> Result<Vec<(String, u8)>, ParseReplicasError> {
    let mut numbers: Vec<(String, u8)> = Vec::new();
    for part in text.split(',') {
        let number = part.split_once('=').map(|(name, number)| (name.trim(), number.trim()));
        let number = number.filter(|(name, _)| !name.is_empty());
        let number =
            number.and_then(|(name, number)| Some((name.to_owned(), number.parse().ok()?)));
        match number {
            None => return Err(ParseReplicasError::NoNumber(part.to_owned())),
            Some((name, 0)) => return Err(ParseReplicasError::Zero(name)),
            Some((name, _)) if numbers.iter().any(|(other, _)| *other == name) => {
                return Err(ParseReplicasError::Repeated(name));
            }
            Some(number) => numbers.push(number),
        }
    }
    Ok(numbers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_datacenter_has_one_number() {
        let number = |name: &str, replicas| (name.to_owned(), replicas);
        assert_eq!(parse_each("dc1=3,dc2=2"), Ok(vec![number("dc1", 3), number("dc2", 2)]));
        assert_eq!(parse_each("dc 1=3, dc2=2"), Ok(vec![number("dc 1", 3), number("dc2", 2)]));
        for wrong in ["dc1=", "=3", "dc1=3,", "dc1=3,4", "dc1=many", "dc1=256", "dc1=-1"] {
            let error = parse_each(wrong);
            assert!(matches!(error, Err(ParseReplicasError::NoNumber(_))), "{wrong}: {error:?}");
        }
    }
}
