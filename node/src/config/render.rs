//! Writes a configuration as a TOML file.

use std::fmt::{self, Write};
use std::path::Path;

use quoit_backup::BackupSettings;
use quoit_certificates::credentials::CredentialSource;
use quoit_certificates::toml_text::{address_list, quoted};
use quoit_ring::Member;
use quoit_storage::store::Durability;

use super::{Config, LogFormat};

const MIB: u64 = 1 << 20;

pub(super) fn render(config: &Config) -> String {
    let mut text = String::new();
    write(config, &mut text).expect("a String takes all that is written to it");
    text
}

fn write(config: &Config, text: &mut String) -> fmt::Result {
    if !config.overrides.is_empty() {
        writeln!(text, "# overridden by the environment: {}\n", config.overrides.join(", "))?;
    }
    let Config { node, http, tls, storage, repair, limits, clock, log, telemetry, .. } = config;
    writeln!(text, "[node]")?;
    match &node.name {
        Some(name) => writeln!(text, "name = \"{name}\"")?,
        None => writeln!(text, "id = \"{}\"", node.id)?,
    }
    match Vec::from_iter(node.data_directories.iter().map(|it| path(it))).join(", ") {
        list if list.is_empty() => {
            writeln!(text, "data_directory = {}", path(&node.data_directory))?
        }
        list => writeln!(text, "data_directories = [{list}]")?,
    }
    writeln!(text, "listen = \"{}\"", node.listen)?;
    writeln!(text, "advertise = \"{}\"", node.advertise)?;
    if let Some(port) = node.shard_port {
        writeln!(text, "shard_port = {port}")?;
    }
    // Left out unless it is used, because it is for tests only.
    if node.distance_ms > 0 {
        writeln!(text, "distance_ms = {}", node.distance_ms)?;
    }
    if let (false, [own]) = (config.cluster.contacts.is_empty(), &config.cluster.members[..]) {
        write_place(own, text)?;
    }
    writeln!(text, "\n[http]")?;
    writeln!(text, "listen = \"{}\"", http.written_listen())?;
    writeln!(text, "data = {}", http.data)?;
    writeln!(text, "page = {}", http.page)?;
    let certificates = http.tls.as_ref();
    write_path("certificate", certificates.map(|tls| &tls.certificate), text)?;
    write_path("key", certificates.map(|tls| &tls.key), text)?;
    write_path(
        "client_authority",
        certificates.and_then(|tls| tls.client_authority.as_ref()),
        text,
    )?;
    write_path("token_file", http.token_file.as_ref(), text)?;
    writeln!(text, "require_token = {}", http.require_token)?;
    writeln!(text, "connections_max = {}", http.connections_max)?;
    writeln!(text, "connections_per_source_max = {}", http.connections_per_source_max)?;
    writeln!(text, "in_flight_max = {}", http.in_flight_max)?;
    writeln!(text, "idle_seconds = {}", http.idle_seconds)?;
    writeln!(text, "stop_notice_seconds = {}", http.stop_notice_seconds)?;
    writeln!(
        text,
        "trusted_proxies = {:?}",
        Vec::from_iter(http.trusted_proxies.0.iter().map(ToString::to_string))
    )?;
    writeln!(text, "plain_from_proxies = {}", http.plain_from_proxies)?;
    writeln!(text, "threads = {}", http.threads)?;

    writeln!(text, "\n[s3]")?;
    for (key, value) in [
        ("listen", config.s3.listen.map(|it| it.to_string())),
        ("domain", config.s3.domain.clone()),
    ] {
        if let Some(value) = value {
            writeln!(text, "{key} = \"{value}\"")?;
        }
    }
    writeln!(text, "\n[tls]")?;
    match tls {
        CredentialSource::Files(files) => {
            writeln!(text, "authority = {}", path(&files.authority))?;
            writeln!(text, "certificate = {}", path(&files.certificate))?;
            writeln!(text, "key = {}", path(&files.key))?;
        }
        CredentialSource::Secret { secret_file, .. } => {
            writeln!(text, "secret_file = {}", path(secret_file))?
        }
    }
    write_path("revoked", tls.revoked(), text)?;
    write_access(config, text)?;
    writeln!(text, "\n[storage]")?;
    let durability = match storage.durability {
        Durability::Group => "group",
        Durability::Periodic => "periodic",
    };
    writeln!(text, "durability = \"{durability}\"")?;
    writeln!(text, "periodic_interval_ms = {}", storage.periodic_interval_ms)?;
    writeln!(text, "poll_us = {}", storage.poll_us)?;
    writeln!(text, "memtable_mib = {}", storage.memtable_bytes / MIB)?;
    writeln!(text, "block_cache_mib = {}", storage.block_cache_bytes / MIB)?;
    writeln!(text, "row_cache_mib = {}", storage.row_cache_bytes / MIB)?;
    writeln!(text, "head_cache_mib = {}", storage.head_cache_bytes / MIB)?;
    writeln!(text, "segment_mib = {}", storage.segment_bytes / MIB)?;
    writeln!(text, "disks_are_encrypted = {}", storage.disks_are_encrypted)?;
    write_path("snapshot_directory", storage.snapshot_directory.as_ref(), text)?;
    write_backup(&config.backup, text)?;
    writeln!(text, "\n[repair]")?;
    writeln!(text, "interval_seconds = {}", repair.interval_ms / 1_000)?;
    writeln!(text, "mib_per_second = {}", repair.bytes_per_second / MIB)?;
    writeln!(text, "busy_mib_per_second = {}", repair.busy_bytes_per_second / MIB)?;
    writeln!(text, "foreground_wait_ms = {}", repair.foreground_wait_ms)?;
    writeln!(text, "hint_hours = {}", repair.hint_age_ms / 3_600_000)?;
    writeln!(text, "hint_mib = {}", repair.hint_bytes / MIB)?;
    writeln!(text, "sloppy_mib = {}", repair.sloppy_bytes / MIB)?;
    writeln!(text, "scrub_hours = {}", repair.scrub_period_ms / 3_600_000)?;
    writeln!(text, "datacenter_interval_seconds = {}", repair.datacenter_interval_ms / 1_000)?;
    writeln!(text, "datacenter_mib_per_second = {}", repair.datacenter_bytes_per_second / MIB)?;
    writeln!(text, "\n[limits]")?;
    writeln!(text, "key_bytes_max = {}", limits.data.key_bytes_max)?;
    writeln!(text, "value_bytes_max = {}", limits.data.value_bytes_max)?;
    writeln!(text, "siblings_max = {}", limits.data.siblings_max)?;
    writeln!(text, "set_bytes_max = {}", limits.data.set_bytes_max)?;
    writeln!(text, "memory_mib = {}", limits.memory.limit.unwrap_or(0) / MIB)?;
    writeln!(text, "in_flight_max = {}", limits.in_flight_max)?;
    writeln!(text, "in_flight_per_client_max = {}", limits.in_flight_per_client_max)?;
    let accept = limits.accept;
    writeln!(text, "connections_max = {}", accept.connections_max)?;
    writeln!(text, "connections_per_source_max = {}", accept.connections_per_source_max)?;
    writeln!(text, "handshakes_max = {}", accept.handshakes_max)?;
    writeln!(text, "handshakes_per_source_max = {}", accept.handshakes_per_source_max)?;
    writeln!(text, "handshakes_per_second = {}", accept.handshakes_per_second)?;
    writeln!(text, "\n[clock]")?;
    writeln!(text, "offset_bound_ms = {}", clock.offset_bound_ms)?;
    writeln!(text, "offset_ms = {}", clock.offset_ms)?;
    write_path("offset_file", clock.offset_file.as_ref(), text)?;
    writeln!(text, "\n[log]")?;
    writeln!(text, "level = {}", quoted(&log.level))?;
    let format = match log.format {
        LogFormat::Text => "text",
        LogFormat::Json => "json",
    };
    writeln!(text, "format = \"{format}\"")?;
    writeln!(text, "\n[telemetry]")?;
    let endpoint = telemetry.otlp_endpoint.as_ref().map(ToString::to_string).unwrap_or_default();
    writeln!(text, "otlp_endpoint = {}\n", quoted(&endpoint))?;
    write_cluster(config, text)
}

fn write_backup(backup: &BackupSettings, text: &mut String) -> fmt::Result {
    writeln!(text, "\n[backup]")?;
    write_path("key_file", backup.key_file.as_ref(), text)?;
    write_path("credentials_file", backup.credentials_file.as_ref(), text)?;
    write_path("authority", backup.authority.as_ref(), text)?;
    writeln!(text, "encrypt = {}", backup.encrypt)?;
    writeln!(text, "cloud_credentials = {}", backup.cloud_credentials)?;
    let endpoint = backup.endpoint.as_ref().map(ToString::to_string).unwrap_or_default();
    writeln!(text, "endpoint = {}", quoted(&endpoint))?;
    writeln!(text, "region = {}", quoted(backup.region.as_deref().unwrap_or_default()))?;
    writeln!(text, "mib_per_second = {}", backup.bytes_per_second / MIB)
}

fn write_access(config: &Config, text: &mut String) -> fmt::Result {
    let Config { access, audit, .. } = config;
    writeln!(text, "\n[access]")?;
    match access.default_role {
        Some(role) => writeln!(text, "default_role = \"{role}\"")?,
        None if config.is_local() => {
            writeln!(text, "# default_role = \"admin\"  # only this host reaches the cluster")?;
        }
        None => writeln!(text, "# default_role = \"none\"")?,
    }
    write_path("secret_file", access.secret_file.as_ref(), text)?;
    for (name, grants) in &access.clients {
        for grant in grants {
            writeln!(text, "\n[[access.clients]]")?;
            writeln!(text, "name = {}", quoted(name))?;
            writeln!(text, "role = \"{}\"", grant.role)?;
            let tables: Vec<_> = grant.tables.iter().map(|table| quoted(table)).collect();
            if !tables.is_empty() {
                writeln!(text, "tables = [{}]", tables.join(", "))?;
            }
        }
    }
    writeln!(text, "\n[audit]")?;
    writeln!(text, "enabled = {}", audit.enabled)?;
    writeln!(text, "file = {}", path(&audit.file))?;
    writeln!(text, "file_mib = {}", audit.file_bytes_max / MIB)?;
    writeln!(text, "files = {}", audit.files)
}

fn write_cluster(config: &Config, text: &mut String) -> fmt::Result {
    let cluster = &config.cluster;
    writeln!(text, "[cluster]\nid = \"{}\"", cluster.id)?;
    if !cluster.contacts.is_empty() {
        return writeln!(text, "contacts = {}", address_list(&cluster.contacts));
    }
    for member in &cluster.members {
        writeln!(text, "\n[[cluster.members]]")?;
        writeln!(text, "id = \"{}\"", member.id)?;
        writeln!(text, "address = \"{}\"", cluster.names.address_of(member))?;
        write_place(member, text)?;
    }
    Ok(())
}

fn write_place(member: &Member, text: &mut String) -> fmt::Result {
    writeln!(text, "datacenter = {}", quoted(&member.zone.datacenter))?;
    writeln!(text, "rack = {}", quoted(&member.zone.rack))?;
    writeln!(text, "capacity = {}", member.capacity)
}

/// Writes a setting with a path, if it is set.
fn write_path(key: &str, file: Option<impl AsRef<Path>>, text: &mut String) -> fmt::Result {
    file.map_or(Ok(()), |file| writeln!(text, "{key} = {}", path(file.as_ref())))
}

/// A path that is not UTF-8 is shown with replacement characters. Such a path cannot come from a TOML file, which is
/// always UTF-8.
fn path(path: &Path) -> String {
    quoted(&path.to_string_lossy())
}
