//! The command line.

use std::path::PathBuf;

use clap::{Args, value_parser};
use quoit_admin::parse_whole_seconds;

use crate::credentials::aws_region;

/// Maximum number of segments of a Scan.
pub(crate) const SEGMENTS_MAX: u16 = 256;
/// Maximum length of the part of a table's name that is in the name of its state file, in characters.
const FILE_NAME_CHARACTERS_MAX: usize = 64;

/// Copy a table to another endpoint of the DynamoDB API, and keep the copy up to date.
///
/// The command creates the table, copies its items, and then follows its stream until it is interrupted. The same command
/// continues where it has stopped. Either endpoint may be Quoit, DynamoDB or another server.
///
/// The source's credentials are those of --from-profile, or else the variables FROM_AWS_ACCESS_KEY_ID,
/// FROM_AWS_SECRET_ACCESS_KEY and FROM_AWS_SESSION_TOKEN. The target has --to-profile, and variables that begin with TO_.
/// HTTPS_PROXY and NO_PROXY apply to both sides.
#[derive(Debug, Clone, Args)]
pub struct MirrorArguments {
    /// The endpoint of the source.
    #[arg(long, value_name = "URL")]
    pub(crate) from: String,
    /// The endpoint of the target.
    #[arg(long, value_name = "URL")]
    pub(crate) to: String,
    /// The name of the table.
    #[arg(long, value_name = "NAME", value_parser = table_name)]
    pub(crate) table: String,
    /// The name of the table at the target [default: that of --table].
    #[arg(long, value_name = "NAME", value_parser = table_name)]
    to_table: Option<String>,
    /// Only compare both tables, and print the keys that differ. The exit code is 1 if there are any.
    #[arg(long, conflicts_with_all = ["until_caught_up", "overwrite", "enable_stream", "state", "settle"])]
    pub(crate) verify: bool,
    /// Once the lag is zero, compare both tables, and end if they are equal.
    #[arg(long)]
    pub(crate) until_caught_up: bool,
    /// Accept a target that has items. Those that the source lacks are DELETED, and the others are replaced.
    #[arg(long)]
    pub(crate) overwrite: bool,
    /// Turn the stream of the source on, if it has none.
    #[arg(long)]
    pub(crate) enable_stream: bool,
    /// Maximum number of items that are scanned per second [default: no limit].
    #[arg(long, value_name = "ITEMS", value_parser = value_parser!(u32).range(1..))]
    pub(crate) rate: Option<u32>,
    /// The number of parallel parts of a Scan. A copy that is continued keeps its number.
    #[arg(
        long,
        value_name = "COUNT",
        default_value_t = 8,
        value_parser = value_parser!(u16).range(1..=i64::from(SEGMENTS_MAX))
    )]
    pub(crate) segments: u16,
    /// For how long a shard must return only empty pages until its lag counts as zero.
    #[arg(long, value_name = "SECONDS", default_value_t = 5, value_parser = |text: &str| parse_whole_seconds(text, 1..=86_400))]
    pub(crate) settle: u64,
    /// The file that keeps the progress [default: quoit-mirror-TABLE-HASH.json, with a hash of the URLs].
    #[arg(long, value_name = "FILE")]
    state: Option<PathBuf>,
    /// The source's endpoint of DynamoDB Streams. AWS needs it [default: that of --from].
    #[arg(long, value_name = "URL")]
    pub(crate) from_streams: Option<String>,
    /// The profile in ~/.aws with the source's access key or credential_process.
    #[arg(long, value_name = "NAME")]
    pub(crate) from_profile: Option<String>,
    /// The profile in ~/.aws with the target's access key or credential_process.
    #[arg(long, value_name = "NAME")]
    pub(crate) to_profile: Option<String>,
    /// The source's region [default: that in a URL of AWS, or that of the profile, or us-east-1].
    #[arg(long, value_name = "REGION")]
    pub(crate) from_region: Option<String>,
    /// The target's region, with the same defaults.
    #[arg(long, value_name = "REGION")]
    pub(crate) to_region: Option<String>,
}

impl MirrorArguments {
    pub(crate) fn target_table(&self) -> &str {
        self.to_table.as_deref().unwrap_or(&self.table)
    }

    pub(crate) fn is_target_in_aws(&self) -> bool {
        self.to.split(['/', ':']).any(|part| aws_region(part).is_some())
    }

    /// By default each direction has its own file, so that swapping the URLs begins a new mirror.
    pub(crate) fn state_path(&self) -> PathBuf {
        self.state.clone().unwrap_or_else(|| {
            let [from, to] = [&self.from, &self.to].map(|url| url.trim_end_matches('/'));
            let route = [from, &self.table, to, self.target_table()].join(" ");
            let hash = crc32fast::hash(route.as_bytes());
            format!("quoit-mirror-{:.FILE_NAME_CHARACTERS_MAX$}-{hash:08x}.json", self.table).into()
        })
    }
}

/// Accepts the names that DynamoDB accepts. They are safe in file names and on terminals.
fn table_name(text: &str) -> Result<String, &'static str> {
    let is_allowed = |sign: char| sign.is_ascii_alphanumeric() || "_-.".contains(sign);
    if (3..=255).contains(&text.len()) && text.chars().all(is_allowed) {
        Ok(text.to_owned())
    } else {
        Err("the name of a table has 3 to 255 letters, digits, '_', '-' and '.'")
    }
}
