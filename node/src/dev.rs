//! `quoit dev`: a database for tests. It is one node in this process, with the usual code and small buffers.
//!
//! What differs from a node of a real cluster follows from [`Config::dev`](crate::config::Config::dev), which no file and no
//! variable can set.

mod folder;
pub(crate) mod publishing;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use quoit_cli::{command, note, say};
use quoit_gateway::{AllowedOrigin, Gateway, HttpError, TestAccess};
use quoit_storage::store::Durability;
use serde_json::json;

use self::folder::Folder;
use crate::config::Source;
use crate::log::LogError;
use crate::serve::{self, ServeError, ServeOptions, Served};
use crate::up::UpError;

/// The port at which programs for tests expect a local DynamoDB.
const PORT: u16 = 8000;
/// Q, the number of virtual nodes. Scans take time for each.
pub(crate) const VNODES: u32 = 16;
/// How often the node is asked whether it serves, during its start.
const READY_POLL: Duration = Duration::from_millis(2);
/// Deadline of one attempt to reach the node as a client.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Run a database for tests: one node with the APIs of DynamoDB and S3.
///
/// It accepts any credentials, and a query of an index sees all earlier writes. Its data is deleted at the end, unless you name a
/// directory.
#[derive(Debug, Args)]
pub struct DevOptions {
    /// The port of the DynamoDB API and of the web page. 0 takes any free port.
    #[arg(long, default_value_t = PORT)]
    port: u16,
    /// The port of the S3 API [default: the next one after --port; any free one with --port 0].
    #[arg(long, value_name = "PORT")]
    s3_port: Option<u16>,
    /// Keep the data in this directory, and continue with it at the next start.
    #[arg(long = "dir", value_name = "DIR")]
    directory: Option<PathBuf>,
    /// Listen on this address, and accept any host name. Everybody who reaches it has the data.
    #[arg(long, value_name = "IP", num_args = 0..=1, default_missing_value = "0.0.0.0")]
    listen: Option<IpAddr>,
    /// Let the scripts of this site use the APIs, such as http://localhost:3000. May be repeated.
    #[arg(long, value_name = "ORIGIN")]
    cors: Vec<AllowedOrigin>,
}

/// What makes a node one for tests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DevSettings {
    pub(crate) access: TestAccess,
    client_directory: PathBuf,
    is_temporary: bool,
    prints_json: bool,
}

/// Why `quoit dev` has not started, or has stopped.
#[derive(Debug, thiserror::Error)]
pub enum DevError {
    /// The ports of both APIs are the same, or there is none after `--port`. Nothing was started.
    #[error("the S3 API needs a port of its own: choose one with --s3-port")]
    NoS3Port,
    /// Another program has a port. Nothing was started.
    #[error(
        "TCP port {} is in use by another program: stop that one, choose another {option}, or take any free one with --port 0",
        address.port()
    )]
    InUse {
        /// The address.
        address: SocketAddr,
        /// The option that sets the port.
        option: &'static str,
    },
    /// The directory has other files. Nothing was changed.
    #[error(
        "{} is not empty, and was not made by `quoit dev`: name an empty or a new directory", .0.display()
    )]
    Foreign(PathBuf),
    /// Another `quoit dev` uses the directory. Nothing was changed.
    #[error("another `quoit dev` uses {}: stop that one, or choose another --dir", .0.display())]
    Busy(PathBuf),
    /// The node's files cannot be made or read.
    #[error(transparent)]
    Files(#[from] UpError),
    /// The level of the log is wrong.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The node has failed.
    #[error(transparent)]
    Serve(ServeError),
    /// An operator has asked for more shards or other disks.
    #[error("the node has stopped for a change of its shards or disks: try these with `quoit up`")]
    WantsRestart,
}

impl DevError {
    /// Whether the user must change the command.
    pub fn is_bad_input(&self) -> bool {
        match self {
            Self::NoS3Port | Self::Foreign(_) | Self::Log(_) => true,
            Self::Files(error) => matches!(error, UpError::Config(_)),
            Self::Serve(error) => error.is_bad_input(),
            Self::InUse { .. } | Self::Busy(_) | Self::WantsRestart => false,
        }
    }
}

/// Runs the node until SIGTERM or Ctrl-C. Prints its endpoints once it serves.
///
/// # Errors
/// See [`DevError`].
pub fn run(options: DevOptions, prints_json: bool) -> Result<(), DevError> {
    // Each thread would take a page of 2 MiB, and use little of it.
    crate::memory::use_small_pages();
    let s3_port = options.s3_port()?;
    let is_temporary = options.directory.is_none();
    let folder = Folder::open(options.directory)?;
    let mut config = folder.config()?;
    let ip = options.listen.unwrap_or(Ipv4Addr::LOCALHOST.into());
    config.http.listen = (ip, options.port).into();
    config.s3.listen = Some((ip, s3_port).into());
    if is_temporary {
        // Nobody reads the data after a power failure.
        config.storage.durability = Durability::Periodic;
    }
    config.dev = Some(DevSettings {
        access: TestAccess { allows_any_host: options.listen.is_some(), origins: options.cors },
        client_directory: folder.client_directory(),
        is_temporary,
        prints_json,
    });
    if options.listen.is_some() {
        note(&format!(
            "warning: everybody who reaches {ip}, and any web page in their browser, can read and change all data: use --listen \
             only for tests"
        ));
    }
    command::suggest_client(command::client_in(&folder.client_directory()));
    let serve_options = ServeOptions {
        source: Source::file(folder.config_path()),
        log_level: Some(crate::log::start(&config.log)?),
        stop_on_stdin_close: false,
    };
    match serve::run(config, serve_options) {
        Ok(Served::Stopped) => Ok(()),
        Ok(Served::StartsAgain) => Err(DevError::WantsRestart),
        Err(ServeError::Http(HttpError::InUse(address, _))) => {
            let option = if address.port() == s3_port { "--s3-port" } else { "--port" };
            Err(DevError::InUse { address, option })
        }
        Err(error) => Err(DevError::Serve(error)),
    }
}

impl DevOptions {
    fn s3_port(&self) -> Result<u16, DevError> {
        let next = if self.port == 0 { Some(0) } else { self.port.checked_add(1) };
        self.s3_port.or(next).filter(|it| *it == 0 || *it != self.port).ok_or(DevError::NoS3Port)
    }
}

/// The lines that tell users and their programs where the node serves.
#[derive(Debug)]
pub(crate) struct Announcement(String);

impl Announcement {
    pub(crate) fn new(settings: &DevSettings, dynamodb: SocketAddr, s3: SocketAddr) -> Self {
        let [dynamodb, s3] = [dynamodb, s3].map(|mut address| {
            if address.ip().is_unspecified() {
                address.set_ip(Ipv4Addr::LOCALHOST.into());
            }
            format!("http://{address}")
        });
        let client = &settings.client_directory;
        if settings.prints_json {
            let client = client.to_string_lossy();
            return Self(json!({ "dynamodb": dynamodb, "s3": s3, "client": client }).to_string());
        }
        let data = if settings.is_temporary { "is deleted then" } else { "stays" };
        Self(format!(
            "DynamoDB API  {dynamodb}\n\
             S3 API        {s3}\n\
             web page      {dynamodb}/\n\
             commands      {} tables\n\
             Any credentials are accepted. Ctrl-C stops the database, and its data {data}.",
            command::client_in(client)
        ))
    }

    /// Prints the lines once a request would succeed.
    pub(crate) async fn make(&self, gateway: &Gateway) {
        while !gateway.host().health().unready_reasons.is_empty()
            || gateway.unchecked_current_client(CONNECT_TIMEOUT).await.is_err()
        {
            tokio::time::sleep(READY_POLL).await;
        }
        say(&self.0);
    }
}
