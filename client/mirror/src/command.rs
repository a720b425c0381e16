//! Connects the command line to the endpoints and to the terminal.

use std::process::ExitCode;
use std::time::Duration;

use quoit_cli::{CommandError, ConnectionOptions, note, when_interrupted};
use quoit_dynamodb_client::Address;

use crate::credentials::{Access, Variables, aws_region};
use crate::service::Side;
use crate::terminal::Terminal;
use crate::transport::Route;
use crate::{MirrorArguments, Observer};

/// Default of `--timeout-ms`. A page may have megabytes, and cross an ocean.
const TIMEOUT_MS_DEFAULT: u64 = 30_000;

/// Runs `quoit mirror`, and returns its exit code. Must not be called inside a runtime.
pub fn run(arguments: &MirrorArguments, options: &ConnectionOptions) -> ExitCode {
    if !arguments.verify {
        // The state file is valid at every moment, so nothing is left to do.
        when_interrupted(|| note("quoit: interrupted; the same command continues the mirror"));
    }
    let timeout = Duration::from_millis(options.timeout_ms.unwrap_or(TIMEOUT_MS_DEFAULT));
    let variables = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    quoit_cli::run(async {
        // The line of progress must be gone before the error is printed.
        let terminal = Terminal::new(options.json);
        execute(arguments, timeout, &variables, &terminal).await
    })
}

/// Like [`mirror`](crate::mirror()), with the endpoints that the arguments name. `variables` looks up environment variables.
///
/// # Errors
/// As there. Unusable URLs and credentials are refused before any call.
pub async fn execute(
    arguments: &MirrorArguments,
    timeout: Duration,
    variables: &dyn Fn(&str) -> Option<String>,
    observer: &dyn Observer,
) -> Result<(), CommandError> {
    let from = address("--from", &arguments.from, variables)?;
    let to = address("--to", &arguments.to, variables)?;
    let streams = streams_address(arguments, &from, variables)?;
    let source = Access {
        side: Side::Source,
        host: from.host(),
        profile: arguments.from_profile.as_deref(),
        region: arguments.from_region.as_deref(),
        variables,
    };
    let target = Access {
        side: Side::Target,
        host: to.host(),
        profile: arguments.to_profile.as_deref(),
        region: arguments.to_region.as_deref(),
        variables,
    };
    let source = Route { access: source, tables: &from, streams: streams.as_ref(), timeout };
    let target = Route { access: target, tables: &to, streams: None, timeout };
    let (source, target) = (source.open().await?, target.open().await?);
    crate::mirror(arguments, &source, &target, observer).await
}

fn address(option: &str, url: &str, variables: Variables<'_>) -> Result<Address, CommandError> {
    let either = |name: &str| variables(name).or_else(|| variables(&name.to_lowercase()));
    Address::parse(url, variables("AWS_CA_BUNDLE").as_deref())
        .and_then(|address| match either("HTTPS_PROXY") {
            Some(proxy) => address.through(&proxy, &either("NO_PROXY").unwrap_or_default()),
            None => Ok(address),
        })
        .map_err(|error| CommandError::BadInput(format!("{option}: {error}")))
}

/// AWS serves Streams at another host. The mirror calls no host that the user has not named, so it only suggests that one.
fn streams_address(
    arguments: &MirrorArguments,
    from: &Address,
    variables: Variables<'_>,
) -> Result<Option<Address>, CommandError> {
    match (&arguments.from_streams, usual_streams_url(from.host())) {
        (Some(url), _) => address("--from-streams", url, variables).map(Some),
        (None, Some(url)) if !arguments.verify => Err(CommandError::BadInput(format!(
            "AWS serves streams at another host: add --from-streams, usually with {url}"
        ))),
        (None, _) => Ok(None),
    }
}

/// The URL at which AWS usually serves the streams of a host's tables. `None` if the host is none of DynamoDB's.
pub fn usual_streams_url(host: &str) -> Option<String> {
    let domain = if host.ends_with(".cn") { "amazonaws.com.cn" } else { "amazonaws.com" };
    aws_region(host).map(|region| format!("https://streams.dynamodb.{region}.{domain}"))
}
