//! Where each option for connecting has come from. An option beats a variable, and a variable beats a default.

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};

/// How a value was named. The greater one wins.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// Not at all.
    #[default]
    Default,
    /// By a variable of the environment.
    Variable,
    /// On the command line.
    CommandLine,
}

/// The origins of the [`ConnectionOptions`](super::ConnectionOptions) that choose the cluster.
#[derive(Debug, Clone, Copy, Default)]
pub struct Origins {
    /// Of `--client`.
    pub client: Origin,
    /// Of `--secret-file`.
    pub secret: Origin,
    /// Of `--contact`.
    pub contact: Origin,
    /// Of `--cluster-id`.
    pub cluster_id: Origin,
}

impl FromArgMatches for Origins {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let origin = |id: &str| match matches.value_source(id) {
            Some(ValueSource::CommandLine) => Origin::CommandLine,
            Some(ValueSource::EnvVariable) => Origin::Variable,
            _ => Origin::Default,
        };
        Ok(Self {
            client: origin("client_directory"),
            secret: origin("secret_file"),
            contact: origin("contact"),
            cluster_id: origin("cluster_id"),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|origins| *self = origins)
    }
}

/// The origins add no options of their own.
impl Args for Origins {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}
