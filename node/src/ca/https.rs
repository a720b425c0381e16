//! `quoit ca https`

use std::path::PathBuf;
use std::time::SystemTime;

use clap::Args;
use quoit_certificates::authority::{HTTPS_AUTHORITY, create_https};

use super::{CaError, tell};

/// The longest validity, in days, that Apple's systems accept for a server's certificate.
const DAYS: u32 = 824;

/// Create a certificate for HTTPS, unless the directory has one for these names.
///
/// Writes http.pem and http.key for the nodes, and http-authority.pem, which callers must trust.
#[derive(Debug, Args)]
pub struct HttpsArguments {
    /// The host names and IP addresses by which callers reach the nodes.
    #[arg(value_name = "NAME", required = true)]
    names: Vec<String>,
    /// The directory for the files.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// How long the certificate is valid, in days.
    #[arg(long, default_value_t = DAYS)]
    days: u32,
}

pub(super) fn run(arguments: &HttpsArguments) -> Result<(), CaError> {
    let HttpsArguments { names, out, days } = arguments;
    let files = format!("http.pem, http.key and {HTTPS_AUTHORITY}");
    tell(&match create_https(out, names, *days, SystemTime::now())? {
        true => format!("{files} are in {}", out.display()),
        false => {
            format!("{} has {files} already; for other dates, delete them", out.display())
        }
    })
}
