//! Finds the access key and the region of one side.
//!
//! The plain variables such as `AWS_ACCESS_KEY_ID` are not read: they would send the session token of one side to the other.

use std::path::{Path, PathBuf};
use std::{fs, io};

use quoit_signature::{Credentials, Signer};
use tokio::time::Instant;

use crate::error::MirrorError;
use crate::profile::{self, Settings};
use crate::renewal;
use crate::service::Side;

/// The access key of a side that has none. Quoit takes this id for a caller without a token.
const DUMMY_KEY: &str = "local";
const REGION_DEFAULT: &str = "us-east-1";

/// Looks up an environment variable.
pub(crate) type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

/// What the command line says about the access to one side.
pub(crate) struct Access<'a> {
    pub(crate) side: Side,
    pub(crate) host: &'a str,
    pub(crate) profile: Option<&'a str>,
    pub(crate) region: Option<&'a str>,
    pub(crate) variables: Variables<'a>,
}

impl Access<'_> {
    /// Fetches the present credentials. Also returns the time for their renewal, if they expire.
    pub(crate) async fn signer(&self) -> Result<(Signer, Option<Instant>), MirrorError> {
        let settings = match self.profile {
            Some(name) => read_profile(name, self.variables)?,
            None => Settings::new(),
        };
        let (credentials, renew_at) = match self.profile {
            Some(name) => of_profile(name, &settings).await?,
            None => (self.of_variables()?, None),
        };
        let region = self.region.or(aws_region(self.host));
        let region = region.or(settings.get("region").map(String::as_str));
        let signer = Signer::new(credentials, region.unwrap_or(REGION_DEFAULT), "dynamodb").map_err(|_| {
            MirrorError::Refused(format!(
                "the access key, the session token or the region of {} has a control character: remove it",
                self.side
            ))
        })?;
        Ok((signer, renew_at))
    }

    fn of_variables(&self) -> Result<Credentials, MirrorError> {
        let prefix = self.side.variable_prefix();
        let variable = |name: &str| (self.variables)(&format!("{prefix}_AWS_{name}"));
        match (variable("ACCESS_KEY_ID"), variable("SECRET_ACCESS_KEY")) {
            (Some(id), Some(secret)) => {
                Ok(Credentials { id, secret, session_token: variable("SESSION_TOKEN") })
            }
            (None, None) => Ok(Credentials {
                id: DUMMY_KEY.into(),
                secret: DUMMY_KEY.into(),
                session_token: None,
            }),
            _ => Err(MirrorError::Refused(format!(
                "set both {prefix}_AWS_ACCESS_KEY_ID and {prefix}_AWS_SECRET_ACCESS_KEY, or neither"
            ))),
        }
    }
}

async fn of_profile(
    name: &str,
    settings: &Settings,
) -> Result<(Credentials, Option<Instant>), MirrorError> {
    // Beside a role, credentials are only the means to assume that role.
    let setting =
        |key: &str| settings.get(key).filter(|_| !settings.contains_key("role_arn")).cloned();
    if let Some((id, secret)) = setting("aws_access_key_id").zip(setting("aws_secret_access_key")) {
        return Ok((Credentials { id, secret, session_token: setting("aws_session_token") }, None));
    }
    let Some(command) = setting("credential_process") else {
        return Err(MirrorError::Refused(format!(
            "the profile {name} is missing, or has no access key of its own; for a role or single sign-on, name another \
             profile with `credential_process = aws configure export-credentials --profile {name}`"
        )));
    };
    renewal::run(&command).await.map_err(|why| {
        MirrorError::Refused(format!("the credential_process of the profile {name} {why}"))
    })
}

/// The region in the name of one of AWS's hosts, such as `dynamodb.eu-west-1.amazonaws.com`.
pub(crate) fn aws_region(host: &str) -> Option<&str> {
    let domains = [".vpce.amazonaws.com", ".amazonaws.com", ".amazonaws.com.cn", ".api.aws"];
    let rest = domains.iter().find_map(|domain| host.strip_suffix(domain))?;
    let mut labels = rest.rsplit('.');
    let region = labels.next()?;
    // Machines and load balancers in AWS have these domains too, and may serve Quoit.
    matches!(labels.next()?, "dynamodb" | "dynamodb-fips" | "ddb").then_some(region)
}

/// The settings of a profile in both of AWS's files. Those in the file of credentials take precedence.
fn read_profile(name: &str, variables: Variables<'_>) -> Result<Settings, MirrorError> {
    let path = |variable: &str, file: &str| {
        let in_home = || Some(Path::new(&variables("HOME")?).join(".aws").join(file));
        variables(variable).map(PathBuf::from).or_else(in_home)
    };
    let in_config = if name == "default" { name.to_owned() } else { format!("profile {name}") };
    let mut settings = Settings::new();
    for (path, section) in [
        (path("AWS_CONFIG_FILE", "config"), in_config.as_str()),
        (path("AWS_SHARED_CREDENTIALS_FILE", "credentials"), name),
    ] {
        let Some(path) = path else { continue };
        match fs::read_to_string(&path) {
            Ok(text) => settings.extend(profile::section(&text, section)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                let text = format!("{} cannot be read: {error}", path.display());
                return Err(MirrorError::Refused(text));
            }
        }
    }
    Ok(settings)
}
