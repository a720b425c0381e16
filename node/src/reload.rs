//! Reads the configuration and the certificates again while the node runs (SIGHUP).
//!
//! A reload applies all files or none. If a start would refuse one of them, nothing changes. New certificates are
//! used for new connections. Open connections stay, unless the other side's certificate would now be refused. Roles
//! and tokens apply from the next request. Settings that need a restart are named in the log, again at each reload.
//!
//! The node also reloads its credentials by itself when they have changed, because nothing sends SIGHUP to a container. It
//! does not read the configuration then: somebody may be editing the file.
//!
//! The outcome is also written to the audit log, where `quoit reload` ([`request`]) reads it.

pub mod request;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::SystemTime;

use quoit_backup::BackupService;
use quoit_certificates::credentials::CheckError;
use quoit_certificates::material::TlsError;
use quoit_client::with_sources;
use quoit_gateway::{Authentication, AuthenticationError, GatewayIdentity};
use quoit_server::audit::{AuditLog, AuditOutcome, Entry, Via};
use quoit_server::event_loop::RequestLimits;
use quoit_server::file_rules::{FileRules, SecretError};
use quoit_server::metrics::Metrics;
use quoit_server::transport::Transport;
use tokio::sync::watch;
use toml::Table;

use crate::config::{Config, ConfigError, Source, environment};
use crate::credentials::{
    self, CHECK_INTERVAL, CredentialFileError, expiry_times, fingerprint, read_credentials,
    token_secret,
};
use crate::log::LogLevel;

/// Maximum length of a refusal's reason in the node's status, in characters. The log has the whole reason.
const REASON_CHARACTERS_MAX: usize = 500;

/// The action in the audit log, after SIGHUP.
const RELOAD: &str = "reload";
/// The action in the audit log, if the node has reloaded its credentials by itself.
const RELOAD_CREDENTIALS: &str = "reload_credentials";

/// The settings and sections that a reload applies. `value_bytes_max` is applied only up to the `set_bytes_max` of the last start,
/// because the store keeps that limit.
pub(crate) const RELOADED: [&str; 24] = [
    "tls.authority",
    "tls.certificate",
    "tls.key",
    "tls.revoked",
    "tls.secret_file",
    "access.default_role",
    "access.clients",
    "access.secret_file",
    "http.certificate",
    "http.key",
    "http.client_authority",
    "http.token_file",
    "http.require_token",
    "log.level",
    "backup",
    "limits.key_bytes_max",
    "limits.value_bytes_max",
    "limits.in_flight_max",
    "limits.in_flight_per_client_max",
    "limits.connections_max",
    "limits.connections_per_source_max",
    "limits.handshakes_max",
    "limits.handshakes_per_source_max",
    "limits.handshakes_per_second",
];

/// Settings by which a node joins a cluster. Changing them needs no restart: a running member has its zone and capacity
/// in the cluster record, and its contacts are only for the next start.
const FOR_JOINING: [&str; 4] =
    ["cluster.contacts", "node.datacenter", "node.rack", "node.capacity"];

/// Why a reload was refused. Nothing has changed. Correct the files, and reload again.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReloadError {
    /// The configuration is wrong.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The other nodes would refuse the certificates.
    #[error(transparent)]
    Credentials(#[from] CheckError),
    /// A file has disappeared since it was checked.
    #[error(transparent)]
    CredentialFile(#[from] CredentialFileError),
    /// TLS refuses the certificates.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A start would refuse the files of HTTP.
    #[error(transparent)]
    Authentication(#[from] AuthenticationError),
    /// A start would refuse the token secret.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// Other hosts reach the HTTP server, and the new settings would serve data without authentication.
    #[error(
        "until the node is restarted, it listens for HTTP on {0}, which other hosts reach: this needs \
         http.certificate and http.key, and http.require_token, http.token_file or http.client_authority"
    )]
    Unguarded(SocketAddr),
}

/// What a node has seen of its credentials, as their [`fingerprint`]s.
pub(crate) struct CredentialWatch {
    /// The credentials in use; `None` while a refusal is reported.
    loaded: Option<u64>,
    /// The credentials at the last look. Several files are not replaced at the same moment, so a refusal is reported only
    /// if the next look finds the same files.
    seen: u64,
}

impl CredentialWatch {
    pub(crate) fn new(config: &Config) -> Self {
        let present = fingerprint(config);
        Self { loaded: Some(present), seen: present }
    }
}

/// The parts of a running node that a reload changes.
pub(crate) struct Reloader {
    /// The origin of the settings.
    pub(crate) source: Source,
    /// The settings with which the node runs.
    pub(crate) running: Config,
    pub(crate) watch: CredentialWatch,
    /// Changes the log's level; `None` if the program has no log of its own.
    pub(crate) log_level: Option<LogLevel>,
    pub(crate) transports: Vec<Transport>,
    /// The credentials with which the HTTP server reaches the cluster.
    pub(crate) gateway: GatewayIdentity,
    /// Authentication of HTTP requests.
    pub(crate) authentication: watch::Sender<Arc<Authentication>>,
    /// Passes the limits to the event loop.
    pub(crate) limits: watch::Sender<RequestLimits>,
    /// Passes the access rules of the files to the event loop.
    pub(crate) file_rules: watch::Sender<Arc<FileRules>>,
    /// Why the last reload was refused, for the node's status; `None` if it succeeded.
    pub(crate) refusal: watch::Sender<Option<String>>,
    pub(crate) backups: BackupService,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) audit: AuditLog,
}

impl Reloader {
    /// Reloads, and writes the outcome to the node's status, the log and the audit log.
    pub(crate) fn reload(&mut self) {
        match self.apply_files() {
            Ok(waiting) => {
                self.refusal.send_replace(None);
                tracing::info!("reloaded: certificates, roles, tokens, log.level and [limits]");
                let remark = (!waiting.is_empty()).then(|| {
                    let settings = waiting.join(", ");
                    tracing::warn!(settings, "these changed settings need a restart of the node");
                    format!("these changed settings need a restart: {settings}")
                });
                note(&self.audit, RELOAD, AuditOutcome::Done, remark);
            }
            Err(error) => {
                let reason = with_sources(&error);
                self.refusal.send_replace(Some(one_line(&reason)));
                note(&self.audit, RELOAD, AuditOutcome::NotDone, Some(reason.clone()));
                tracing::error!(reason, "not reloaded: the node goes on with what it has");
            }
        }
    }

    /// Waits until the next look at the credentials is due, and returns their [`fingerprint`]. Cancel safe.
    pub(crate) async fn next_look(&self) -> u64 {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let config = self.running.clone();
        // Another thread, because a file may be on a disk that hangs.
        let present = tokio::task::spawn_blocking(move || fingerprint(&config)).await;
        present.unwrap_or(self.watch.seen)
    }

    /// Reloads the credentials if they have changed. Refused ones are tried again at each look: a certificate that is not
    /// valid yet becomes so without a change of its file.
    pub(crate) fn on_look(&mut self, present: u64) {
        let was_seen = std::mem::replace(&mut self.watch.seen, present) == present;
        if self.watch.loaded == Some(present) {
            return;
        }
        match self.apply(self.running.clone()) {
            Ok(()) => {
                tracing::info!("reloaded the credentials, which have changed");
                self.watch.loaded = Some(present);
                self.refusal.send_replace(None);
                note(&self.audit, RELOAD_CREDENTIALS, AuditOutcome::Done, None);
            }
            Err(error) if was_seen => {
                let reason = with_sources(&error);
                // Even the former files must be loaded again, so that the refusal leaves the status.
                self.watch.loaded = None;
                if self.refusal.send_replace(Some(one_line(&reason))) != Some(one_line(&reason)) {
                    tracing::error!(reason, "the changed credentials are not used");
                    note(&self.audit, RELOAD_CREDENTIALS, AuditOutcome::NotDone, Some(reason));
                }
            }
            Err(_) => {}
        }
    }

    /// Returns the changed settings that need a restart.
    fn apply_files(&mut self) -> Result<Vec<String>, ReloadError> {
        let new = self.source.load(&environment())?;
        let waiting = needing_restart(&self.running, &new);
        // The credentials are for the running node: its id, its name and its cluster need a restart.
        let new = Config {
            node: self.running.node.clone(),
            cluster: self.running.cluster.clone(),
            ..new
        };
        let watch = CredentialWatch::new(&new);
        self.apply(new)?;
        // As at a start, a missing file of the backups must not keep the node from getting its certificate.
        if let Err(error) = self.running.backup.check_files() {
            let reason = with_sources(&error);
            tracing::warn!(reason, "backups will fail until this is corrected");
        }
        self.backups.set_settings(self.running.backup.clone());
        self.watch = watch;
        Ok(waiting)
    }

    /// Checks all files except those of `[backup]`, and then applies their settings. After the first change, nothing can
    /// refuse the files any more.
    fn apply(&mut self, mut new: Config) -> Result<(), ReloadError> {
        // The server treats its proxies as at its start.
        new.http.plain_from_proxies = self.running.http.plain_from_proxies;
        let cluster = new.cluster.id;
        credentials::check(&new, SystemTime::now())?;
        let material = read_credentials(&new)?;
        // The node still listens on the addresses of the last start. They decide whether other hosts reach it.
        let rules = new.access.rules(self.running.is_local());
        if let Some(listen) = unguarded(&self.running, &new) {
            return Err(ReloadError::Unguarded(listen));
        }
        let secret = token_secret(&new)?;
        let authentication =
            Authentication::open(&new.gateway(), &rules, cluster, &material, secret.clone())?;
        let file_rules = FileRules::new(
            &new.access,
            secret,
            self.running.http.data,
            rules,
            &material,
            authentication.tokens(),
        )
        .serving(self.running.s3.listen.is_some(), new.makes_backups());
        self.transports.iter().try_for_each(|transport| transport.set_tls(&material))?;
        self.gateway.set_certificates(&material);
        self.authentication.send_replace(Arc::new(authentication));
        self.file_rules.send_replace(Arc::new(file_rules));
        self.metrics.set_certificates(expiry_times(&new, &material));
        // This cannot fail for a wrong level: the level was checked with the configuration.
        if let Some(log_level) = &self.log_level
            && let Err(error) = log_level.set(&new.log.level)
        {
            tracing::warn!(%error, "cannot change the log level");
        }
        adopt(&mut self.running, new);
        self.transports.iter().for_each(|it| it.set_accept_limits(self.running.limits.accept));
        self.limits.send_replace(self.running.limits.of_requests());
        Ok(())
    }
}

/// Stores the [`RELOADED`] settings. The next reload of the credentials starts from them, and would undo a missing one.
fn adopt(running: &mut Config, new: Config) {
    running.tls = new.tls;
    running.access = new.access;
    running.http.tls = new.http.tls;
    running.http.token_file = new.http.token_file;
    running.http.require_token = new.http.require_token;
    running.log.level = new.log.level;
    running.backup = new.backup;
    let limits = &mut running.limits;
    limits.data.key_bytes_max = new.limits.data.key_bytes_max;
    limits.data.value_bytes_max = new.limits.data.value_bytes_max.min(limits.data.set_bytes_max);
    limits.in_flight_max = new.limits.in_flight_max;
    limits.in_flight_per_client_max = new.limits.in_flight_per_client_max;
    limits.accept = new.limits.accept;
}

/// Refuses a reload before the node serves: the parts that it would change do not exist yet.
pub(crate) fn refuse_while_starting(audit: &AuditLog) {
    tracing::warn!(
        "not reloaded, because the node does not serve yet; send SIGHUP again when it does"
    );
    let reason = "it does not serve yet; reload it again when it does".to_owned();
    note(audit, RELOAD, AuditOutcome::NotDone, Some(reason));
}

/// Writes the outcome of a reload to the audit log. `reason` is why it was refused, or what is left to do.
fn note(audit: &AuditLog, action: &'static str, outcome: AuditOutcome, reason: Option<String>) {
    audit.note(&Entry {
        who: "the operator of this host".to_owned(),
        address: None,
        via: Via::Signal,
        action,
        target: None,
        outcome,
        reason,
    });
}

/// The names of changed settings that a reload does not apply.
fn needing_restart(running: &Config, new: &Config) -> Vec<String> {
    let (running, new) = (settings(running), settings(new));
    let mut names = BTreeSet::new();
    // An optional setting may be in only one of them.
    for (one, other) in [(&running, &new), (&new, &running)] {
        for (section, values) in one {
            for (key, value) in values.as_table().into_iter().flatten() {
                let name = format!("{section}.{key}");
                let is_reloaded = RELOADED.iter().any(|it| *it == name || it == section);
                let is_removed = new.get(section).and_then(|it| it.get(key)).is_none();
                // Contacts may replace the list of members.
                let is_for_start = FOR_JOINING.contains(&name.as_str())
                    || (is_removed && name == "cluster.members");
                let is_due = !is_reloaded && !is_for_start;
                if other.get(section).and_then(|it| it.get(key)) != Some(value) && is_due {
                    names.insert(name);
                }
            }
        }
    }
    names.into_iter().collect()
}

/// An address at which the new settings would serve data or the page to anybody.
fn unguarded(running: &Config, new: &Config) -> Option<SocketAddr> {
    let http = (running.http.data || running.http.page).then_some(running.http.listen);
    let mut serving = http.into_iter().chain(running.s3.listen);
    serving.find(|it| !it.ip().is_loopback() && !new.http.is_guarded())
}

/// The beginning of a reason, on one line.
fn one_line(reason: &str) -> String {
    let words = reason.split_whitespace().collect::<Vec<_>>().join(" ");
    words.chars().take(REASON_CHARACTERS_MAX).collect()
}

/// All settings by section and key.
fn settings(config: &Config) -> Table {
    config.to_toml().parse().expect("what is rendered can be read")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::Path;

    use super::*;

    #[test]
    fn a_reason_is_one_line_of_limited_length() {
        assert_eq!(one_line("n1.toml is wrong:\n  line 3: no"), "n1.toml is wrong: line 3: no");
        assert_eq!(one_line(&"ä".repeat(9_000)).chars().count(), REASON_CHARACTERS_MAX);
    }

    #[test]
    fn contacts_may_replace_the_initial_members_without_a_restart() {
        let config = |cluster: &str| {
            let text = format!(
                "[node]\nid = \"n1\"\ndata_directory = \"data\"\nlisten = \"127.0.0.1:7101\"\n\
                 [tls]\nauthority = \"a\"\ncertificate = \"b\"\nkey = \"c\"\n\
                 [cluster]\nid = \"00112233445566778899aabbccddeeff\"\n{cluster}\n"
            );
            Config::parse(&text, Path::new("/etc/quoit"), &BTreeMap::new()).unwrap()
        };
        let initial = "[[cluster.members]]\nid = \"n1\"\naddress = \"127.0.0.1:7101\"";
        let changed = config("contacts = [\"127.0.0.1:7102\"]");
        assert_eq!(needing_restart(&config(initial), &changed), Vec::<String>::new());
    }

    /// The configuration of the package, with these variables.
    fn config(changes: &[(&str, &str)]) -> Config {
        let text = include_str!("../systemd/quoit.toml");
        let mut environment: BTreeMap<_, _> = [
            ("QUOIT_NODE_NAME", "n1"),
            ("QUOIT_NODE_LISTEN", "127.0.0.1:7101"),
            ("QUOIT_CLUSTER_CONTACTS", "127.0.0.1:7101"),
            ("QUOIT_NODE_DATA_DIRECTORY", "data"),
            ("QUOIT_TLS_AUTHORITY", "a"),
            ("QUOIT_TLS_CERTIFICATE", "b"),
            ("QUOIT_TLS_KEY", "c"),
            ("QUOIT_CLUSTER_ID", "00112233445566778899aabbccddeeff"),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into();
        environment
            .extend(changes.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        Config::parse(text, Path::new("/etc/quoit"), &environment).unwrap()
    }

    #[test]
    fn a_page_that_other_hosts_reach_keeps_its_guard() {
        let mut running = config(&[]);
        running.http.listen = ([0, 0, 0, 0], 7_180).into();
        for page in [false, true] {
            running.http.page = page;
            assert_eq!(unguarded(&running, &config(&[])).is_some(), page);
        }
    }

    #[test]
    fn only_settings_that_need_a_restart_are_named() {
        let running = config(&[]);
        assert!(needing_restart(&running, &running).is_empty());
        let taken = [("QUOIT_LOG_LEVEL", "debug"), ("QUOIT_LIMITS_IN_FLIGHT_MAX", "7")];
        assert!(needing_restart(&running, &config(&taken)).is_empty());
        let mut both = taken.to_vec();
        both.extend([("QUOIT_NODE_LISTEN", "127.0.0.1:7101"), ("QUOIT_STORAGE_SEGMENT_MIB", "9")]);
        assert_eq!(needing_restart(&running, &config(&both)), ["storage.segment_mib"]);
        let optional = config(&[("QUOIT_STORAGE_SNAPSHOT_DIRECTORY", "/snapshots")]);
        assert_eq!(needing_restart(&optional, &running), ["storage.snapshot_directory"]);
        let all = config(&[
            ("QUOIT_TLS_REVOKED", "r"),
            ("QUOIT_ACCESS_DEFAULT_ROLE", "none"),
            ("QUOIT_ACCESS_SECRET_FILE", "s"),
            ("QUOIT_HTTP_DATA", "true"),
            ("QUOIT_HTTP_CERTIFICATE", "c"),
            ("QUOIT_HTTP_KEY", "k"),
            ("QUOIT_HTTP_CLIENT_AUTHORITY", "a"),
            ("QUOIT_HTTP_TOKEN_FILE", "t"),
        ]);
        // Environment variables cannot set lists of entries, and a secret takes the place of the files.
        let is_set = |name: &&str| !["access.clients", "tls.secret_file"].contains(name);
        for name in RELOADED.into_iter().filter(is_set) {
            let (section, key) = name.split_once('.').unzip();
            let values = &settings(&all)[section.unwrap_or(name)];
            assert!(key.is_none_or(|key| values.get(key).is_some()), "{name} is no setting");
        }
    }

    #[test]
    fn every_reloaded_setting_is_stored_for_the_next_reload_of_the_credentials() {
        let mut running = config(&[]);
        let new = config(&[
            ("QUOIT_TLS_REVOKED", "r"),
            ("QUOIT_ACCESS_DEFAULT_ROLE", "none"),
            ("QUOIT_HTTP_DATA", "true"),
            ("QUOIT_HTTP_CERTIFICATE", "c"),
            ("QUOIT_HTTP_KEY", "k"),
            ("QUOIT_HTTP_TOKEN_FILE", "t"),
            ("QUOIT_HTTP_REQUIRE_TOKEN", "true"),
            ("QUOIT_LOG_LEVEL", "debug"),
            ("QUOIT_BACKUP_KEY_FILE", "k"),
            ("QUOIT_LIMITS_KEY_BYTES_MAX", "99"),
            ("QUOIT_LIMITS_VALUE_BYTES_MAX", "9999"),
            ("QUOIT_LIMITS_IN_FLIGHT_MAX", "7"),
            ("QUOIT_LIMITS_IN_FLIGHT_PER_CLIENT_MAX", "6"),
            ("QUOIT_LIMITS_HANDSHAKES_PER_SECOND", "55"),
        ]);
        adopt(&mut running, new.clone());
        let (running, new) = (settings(&running), settings(&new));
        for name in RELOADED {
            let value = |all: &Table| match name.split_once('.') {
                Some((section, key)) => all[section].get(key).cloned(),
                None => all.get(name).cloned(),
            };
            assert_eq!(value(&running), value(&new), "{name}");
        }
    }
}
