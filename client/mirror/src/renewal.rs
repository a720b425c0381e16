//! Gets credentials from the `credential_process` of a profile, and says when they must be renewed.

use std::process::Stdio;
use std::time::Duration;

use quoit_signature::Credentials;
use serde::Deserialize;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::process::Command;
use tokio::time::{Instant, timeout};

use crate::mirror::wall_time;

/// How long the program may run. It may wait for a person to sign in.
const PATIENCE: Duration = Duration::from_secs(300);
/// How long before their end credentials are renewed, unless that is more than half of their time.
const MARGIN: Duration = Duration::from_secs(300);

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Printed {
    version: u32,
    access_key_id: String,
    secret_access_key: String,
    session_token: Option<String>,
    expiration: Option<String>,
}

/// Runs the program. Returns its credentials, and the time for their renewal if they expire.
///
/// # Errors
/// What is wrong with the program, as the predicate of a sentence. Its output is never repeated, because it may have secrets.
pub(crate) async fn run(command: &str) -> Result<(Credentials, Option<Instant>), String> {
    let mut shell = Command::new("sh");
    shell.args(["-c", command]).stdout(Stdio::piped()).kill_on_drop(true);
    let output = timeout(PATIENCE, async { shell.spawn()?.wait_with_output().await }).await;
    let output = output.map_err(|_| format!("has not ended within {} s", PATIENCE.as_secs()))?;
    let output = output.map_err(|error| format!("cannot be started: {error}"))?;
    if !output.status.success() {
        return Err(format!("has failed ({})", output.status));
    }
    let (credentials, end) = parse(&output.stdout).ok_or(
        "has not printed JSON with Version 1, AccessKeyId, SecretAccessKey and, if any, an Expiration as in RFC 3339",
    )?;
    let left = end.map(|end| end.saturating_sub(wall_time()));
    Ok((credentials, left.map(|left| Instant::now() + (left - MARGIN.min(left / 2)))))
}

/// The credentials, and their end as a time since 1970.
pub(crate) fn parse(output: &[u8]) -> Option<(Credentials, Option<Duration>)> {
    let printed = serde_json::from_slice::<Printed>(output).ok().filter(|it| it.version == 1)?;
    let end = printed.expiration.map(|text| OffsetDateTime::parse(&text, &Rfc3339)).transpose();
    let end = end.ok()?.map(|end| Duration::from_secs(end.unix_timestamp().max(0).unsigned_abs()));
    let credentials = Credentials {
        id: printed.access_key_id,
        secret: printed.secret_access_key,
        session_token: printed.session_token,
    };
    Some((credentials, end))
}
