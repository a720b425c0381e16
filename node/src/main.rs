//! The `quoit` program: runs nodes and clusters, manages certificates, and has the client's commands.
//!
//! All commands have the same exit codes (`quoit_cli` has those of the client's commands):
//!
//! | code | meaning |
//! |---|---|
//! | 0 | done |
//! | 1 | the key is absent (`get`) |
//! | 2 | the command line, the configuration or the input is wrong; nothing was done |
//! | 3 | not done, or a node had to stop; it may succeed later |
//! | 4 | it is unknown whether it is done |
//! | 5 | this client's role does not allow it; nothing was done |

mod help;
mod up_command;

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::SystemTime;

use clap::{Args, CommandFactory, Parser, Subcommand};
use quoit_bench::BenchArguments;
use quoit_cli::{
    ClusterCommand, CommandError, ConnectionOptions, DataCommand, advise_for, command, note, say,
    write_out,
};
use quoit_client::{NameResolver, with_sources};
use quoit_mirror::MirrorArguments;
use quoit_nbd::VolumeArguments;
use quoit_node::backup::{self, BackupArguments};
use quoit_node::ca::{self, CaCommand, CaError};
use quoit_node::config::{Config, Resources, Source, environment};
use quoit_node::dev::{self, DevOptions};
use quoit_node::manual::Shell;
use quoit_node::ready::NotReady;
use quoit_node::reload::request::{self, RequestError};
use quoit_node::restore::{self, RestoreArguments};
use quoit_node::serve::{ServeOptions, Served, check_files};
use quoit_node::up::UpOptions;
use rustix::fs::Mode;
use serde_json::json;

use crate::up_command::up;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// What `--version` prints after the name.
const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("BUILD"), ")");

/// A leaderless, replicated key-value store.
#[derive(Debug, Parser)]
#[command(name = "quoit", version = VERSION, max_term_width = 100)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    connection: ConnectionOptions,
}

#[derive(Debug, Subcommand)]
enum Command {
    Up(UpOptions),
    Dev(DevOptions),
    Serve(ServeArguments),
    Ready(ReadyArguments),
    Reload(ReloadArguments),
    /// Create, renew, show and revoke the cluster's certificates.
    #[command(subcommand)]
    Ca(CaCommand),
    #[command(flatten)]
    Data(DataCommand),
    Bench(Box<BenchArguments>),
    #[command(alias = "volumes")]
    Volume(VolumeArguments),
    #[command(flatten)]
    Cluster(ClusterCommand),
    Mirror(Box<MirrorArguments>),
    Backup(BackupArguments),
    Restore(RestoreArguments),
    /// Print shell completions; use them with `source <(quoit completions bash)`.
    Completions {
        /// The shell.
        shell: Shell,
    },
    /// Write man pages and shell completions, for packages.
    #[command(hide = true)]
    Manual {
        /// The directory for the files.
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
}

impl Command {
    /// Whether people judge Quoit's speed by the command.
    fn shows_speed(&self) -> bool {
        match self {
            Self::Bench(options) => !options.is_worker(),
            other => matches!(other, Self::Up(_)),
        }
    }

    /// Whether the command connects to a cluster with the credentials of a client.
    fn is_client(&self) -> bool {
        !matches!(
            self,
            Self::Up(_)
                | Self::Dev(_)
                | Self::Serve(_)
                | Self::Ready(_)
                | Self::Reload(_)
                | Self::Ca(_)
                | Self::Mirror(_)
                | Self::Completions { .. }
                | Self::Manual { .. }
        )
    }
}

/// Run a node.
///
/// SIGTERM stops the node after it has finished its requests. SIGHUP makes it read its configuration and
/// certificates again.
#[derive(Debug, Args)]
struct ServeArguments {
    /// The configuration file. Without it, variables such as QUOIT_NODE_DATA_DIRECTORY must have all settings.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Only check the configuration and the certificates, and print all settings.
    #[arg(long)]
    check: bool,
    /// With --check: print nothing if everything is right.
    #[arg(long, requires = "check")]
    quiet: bool,
    /// With --check: where all is well, tell the service manager that a reload begins. The node, which gets
    /// SIGHUP next, tells it that the reload has ended.
    #[arg(long, requires = "check", hide = true)]
    begin_reload: bool,
    /// Stop when standard input is closed. `quoit up` uses this.
    #[arg(long)]
    stop_on_stdin_close: bool,
}

impl ServeArguments {
    fn source(&self) -> Source {
        // A node that stops with its parent shares the parent's cgroup, usually with other nodes.
        let resources = match self.stop_on_stdin_close {
            true => Resources::default(),
            false => Resources::of_this_process(),
        };
        Source { file: self.config.clone(), resources }
    }
}

/// Check whether the node on this host is ready.
///
/// The exit code is 0 if it is, and 3 if it is not. The command finds the node by its setting http.listen.
#[derive(Debug, Args)]
struct ReadyArguments {
    /// The configuration file of the node. Without it, variables must have all settings, as for `quoit serve`.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Also require that the other members see the node, and that it is not being refilled. Only then may the next
    /// node be stopped.
    #[arg(long)]
    full: bool,
}

/// Make running nodes on this host read their certificates and some settings again.
///
/// Files that a node would refuse at its start change nothing. For nodes of systemd, use `systemctl reload`.
#[derive(Debug, Args)]
struct ReloadArguments {
    /// The configuration files of the nodes.
    #[arg(long, value_name = "FILE", required = true, num_args = 1..)]
    config: Vec<PathBuf>,
}

fn main() -> ExitCode {
    let mut arguments: Arguments = quoit_cli::parse_command_line(program());
    set_modes_of_new_files(&arguments.command);
    quoit_node::descriptors::raise_limit();
    suggest_this_program(&arguments.command);
    if cfg!(not_optimised) && arguments.command.shows_speed() {
        note(concat!("this build is ", env!("BUILD")));
    }
    arguments.connection.drop_overruled_contacts();
    if arguments.command.is_client()
        && let Err(error) = ca::identify(&mut arguments.connection)
    {
        return exit_code(Err(ca_failure(error)));
    }
    let connection = &arguments.connection;
    let result = match arguments.command {
        Command::Data(command) => return quoit_cli::run(command.execute(connection)),
        Command::Volume(options) => return quoit_nbd::run(&options, connection),
        Command::Bench(options) => return quoit_bench::run(&options, connection),
        Command::Mirror(options) => return quoit_mirror::run(&options, connection),
        Command::Cluster(command) => return quoit_cli::run(command.execute(connection)),
        Command::Backup(options) => return quoit_cli::run(backup::execute(&options, connection)),
        Command::Restore(options) => return quoit_cli::run(restore::execute(&options, connection)),
        Command::Up(options) => up(&options),
        Command::Dev(options) => dev::run(options, connection.json)
            .map_err(|error| if error.is_bad_input() { bad_input(error) } else { not_done(error) }),
        Command::Serve(options) => serve(&options),
        Command::Ready(options) => ready(options, connection.json),
        Command::Reload(options) => reload(&options, connection.json),
        Command::Ca(command) => ca::run(&command, connection).map_err(ca_failure),
        Command::Completions { shell } => {
            let script = quoit_node::manual::completions(program(), shell);
            write_out(&script).map_err(not_done)
        }
        Command::Manual { out } => quoit_node::manual::write(program(), &out).map_err(not_done),
    };
    exit_code(result)
}

/// The definition of the command line, with all help texts.
fn program() -> clap::Command {
    help::completed(Arguments::command())
}

/// Prints the error of a command.
fn exit_code(result: Result<(), CommandError>) -> ExitCode {
    let Err(error) = result else { return ExitCode::SUCCESS };
    note(&format!("quoit: {error}"));
    error.exit_code()
}

/// Sets the umask, so that only the user of this program can use new data, snapshots, exports and keys, whatever the
/// umask was. Modes of single files would not be enough: the library of the sorted tables creates files without one.
fn set_modes_of_new_files(command: &Command) {
    let withheld = match command {
        // `quoit ca` gives each file its own mode, because nodes and clients must be able to read some of them.
        Command::Ca(_) => Mode::empty(),
        // Everybody may read these files once a package has installed them.
        Command::Completions { .. } | Command::Manual { .. } => return,
        Command::Up(_)
        | Command::Dev(_)
        | Command::Serve(_)
        | Command::Ready(_)
        | Command::Reload(_)
        | Command::Data(_)
        | Command::Bench(_)
        | Command::Mirror(_)
        | Command::Volume(_)
        | Command::Cluster(_)
        | Command::Backup(_)
        | Command::Restore(_) => Mode::RWXG | Mode::RWXO,
    };
    rustix::process::umask(withheld);
}

/// Lets messages suggest commands that begin as this program was called.
fn suggest_this_program(command: &Command) {
    let Some(called) = std::env::args_os().next().map(PathBuf::from) else { return };
    let is_path = called.components().count() > 1;
    // The web page of a node suggests commands too, and its reader may be in any folder.
    let called = match command {
        Command::Serve(_) if is_path => std::path::absolute(&called).unwrap_or(called),
        _ => called,
    };
    command::suggest_program(&called);
}

fn ready(options: ReadyArguments, json: bool) -> Result<(), CommandError> {
    let source = Source { file: options.config, resources: Resources::default() };
    let listen = source.load(&environment()).map_err(bad_input)?.http.written_listen();
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(not_done)?;
    let resolver = NameResolver::default();
    let listen = runtime.block_on(resolver.resolve_once(&listen)).map_err(not_done)?[0];
    let checked = runtime.block_on(quoit_node::ready::check(listen, options.full));
    let reasons = match &checked {
        Ok(()) => Vec::new(),
        Err(NotReady::Reasons(reasons)) => reasons.clone(),
        Err(error) => vec![with_sources(error)],
    };
    if json {
        say(&json!({ "ready": checked.is_ok(), "reasons": reasons }).to_string());
    } else if checked.is_ok() {
        say("ready");
    }
    checked.map_err(not_done)
}

fn reload(options: &ReloadArguments, json: bool) -> Result<(), CommandError> {
    for path in &options.config {
        let config = load_checked(&Source::file(path))?;
        let remark = request::reload(&config).map_err(|error| match error {
            RequestError::Unknown { .. } => CommandError::Unknown(with_sources(&error)),
            error => not_done(error),
        })?;
        let node = config.node.label();
        say(&match (json, remark) {
            (true, remark) => {
                json!({ "node": node, "reloaded": true, "remark": remark }).to_string()
            }
            (false, Some(remark)) => format!("{node} has reloaded; {remark}"),
            (false, None) => format!("{node} has reloaded"),
        });
    }
    Ok(())
}

fn serve(options: &ServeArguments) -> Result<(), CommandError> {
    if options.check {
        return check(options);
    }
    let source = options.source();
    let config = load_checked(&source)?;
    let log_level = quoit_node::log::start(&config.log).map_err(bad_input)?;
    // The program may begin anew here, and a pipe cannot be read a second time.
    let may_begin_anew = source.file.as_deref().is_none_or(Path::is_file);
    if may_begin_anew {
        quoit_node::memory::fit_allocator_to(config.limits.memory.limit);
    }
    // `quoit up` keeps this configuration in DIR/n1. The node's web page shows commands for DIR.
    let file = source.file.as_ref().map(std::path::absolute).transpose().map_err(not_done)?;
    if let Some(directory) = file.as_deref().and_then(|file| file.parent()?.parent()) {
        advise_for(directory);
        let client = directory.join("client");
        if client.join("client.toml").exists() {
            command::suggest_client(command::client_in(&client));
        }
    }
    let serve_options = ServeOptions {
        source,
        log_level: Some(log_level),
        stop_on_stdin_close: options.stop_on_stdin_close,
    };
    match quoit_node::serve::run(config, serve_options) {
        Ok(Served::Stopped) => Ok(()),
        Ok(Served::StartsAgain) if may_begin_anew => Err(not_done(start_again())),
        Ok(Served::StartsAgain) => Err(not_done(std::io::Error::other(
            "the node has stopped to split or move its shards, and cannot read its configuration from a pipe again: start it yourself",
        ))),
        Err(error) if error.is_bad_input() => Err(bad_input(error)),
        Err(error) => Err(not_done(error)),
    }
}

/// Starts the node again for a split or a change of its disks. Returns only if that fails.
fn start_again() -> std::io::Error {
    use std::os::unix::process::CommandExt;

    let error = quoit_node::restart::own_command().exec();
    let text = format!(
        "cannot start again to split or move the shards ({error}): start the node yourself"
    );
    std::io::Error::new(error.kind(), text)
}

/// `quoit serve --check`.
fn check(options: &ServeArguments) -> Result<(), CommandError> {
    let config = load_checked(&options.source()).map_err(|error| {
        // The file that the instances of quoit@.service share names no node.
        if options.config.is_some() && error.to_string().contains("node.name: is missing") {
            return error
                .advised("for the unit quoit@1, run `/usr/lib/quoit/instances serve 1 --check`");
        }
        error
    })?;
    // A node starts and reloads without these files, and then reports that its backups fail.
    if !options.begin_reload {
        config.backup.check_files().map_err(bad_input)?;
    }
    if !options.quiet {
        write_out(config.to_toml().as_bytes()).map_err(not_done)?;
    }
    if options.begin_reload {
        quoit_server::service_manager::begin_reload();
    }
    Ok(())
}

/// Reads a configuration, and checks the files that it names.
fn load_checked(source: &Source) -> Result<Config, CommandError> {
    let config = source.load(&environment()).map_err(bad_input)?;
    let checked = quoit_node::credentials::check(&config, SystemTime::now());
    // systemd starts the node again after exit code 3, but not after 2.
    checked
        .map_err(|error| if error.is_temporary() { not_done(error) } else { bad_input(error) })?;
    check_files(&config).map_err(bad_input)?;
    Ok(config)
}

fn bad_input(error: impl Into<Box<dyn Error>>) -> CommandError {
    CommandError::BadInput(with_sources(&*error.into()))
}

fn not_done(error: impl Into<Box<dyn Error>>) -> CommandError {
    CommandError::NotDone(with_sources(&*error.into()))
}

fn ca_failure(error: CaError) -> CommandError {
    match error {
        CaError::NotInForce(CommandError::Unknown(_))
        | CaError::Output(CommandError::Unknown(_)) => CommandError::Unknown(with_sources(&error)),
        _ if error.is_bad_input() => bad_input(error),
        _ => not_done(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        program().debug_assert();
    }

    #[test]
    fn completions_exist_only_for_known_shells() {
        let parse = |line: &str| Arguments::try_parse_from(line.split(' '));
        assert!(parse("quoit completions zsh").is_ok());
        assert!(parse("quoit completions cmd").is_err());
    }

    #[test]
    fn a_certificate_is_for_either_a_node_or_a_client() {
        let parse = |line: &str| Arguments::try_parse_from(line.split(' '));
        assert!(parse("quoit ca issue --dir a --out b --node n1").is_ok());
        assert!(parse("quoit ca issue --dir a --out b --for-client").is_ok());
        assert!(parse("quoit ca issue --dir a --for-client shop --out b").is_ok());
        assert!(parse("quoit ca issue --dir a --for-client --role admin --out b").is_ok());
        assert!(parse("quoit ca issue --dir a --for-client --role root --out b").is_err());
        assert!(parse("quoit ca issue --dir a --for-client --table t --out b").is_err());
        assert!(parse("quoit ca issue --dir a --node n1 --role admin --out b").is_err());
        assert!(parse("quoit ca issue --dir a --out b").is_err());
        assert!(parse("quoit ca issue --dir a --out b --for-client --node n1").is_err());
        assert!(parse("quoit up --vnodes 1000").is_err());
        assert!(parse("quoit up --datacenters 2 --nodes 6 --distance 40ms").is_ok());
        assert!(parse("quoit up --datacenters 2 --distance 40").is_err());
    }

    #[test]
    fn removed_commands_say_what_to_do_instead() {
        for (line, remedy) in [
            ("quoit ca invite n4 --address 10.0.0.4:7101 --zone dc1/r4 --dir a", "--node-name"),
            ("quoit ca invite --help", "--node-name"),
            ("quoit ca members --one-host", "quoit init"),
        ] {
            let arguments = Arguments::try_parse_from(line.split(' ')).unwrap();
            let Command::Ca(command) = arguments.command else { panic!("{line}") };
            let error = ca::run(&command, &arguments.connection).unwrap_err();
            assert!(error.is_bad_input() && error.to_string().contains(remedy), "{error}");
        }
    }
}
