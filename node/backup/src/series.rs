//! A series: the backups of one cluster under one key, and where their objects are.
//!
//! ```text
//! PREFIX/SERIES/n1/files/17-CHECKSUM            a table file, which several backups and shards may share
//!                  manifests/20270101T060000Z   a part; uploaded after all its files, and deleted before them
//!                  damaged/17-CHECKSUM          says that a verification has found this object damaged
//!               claims/ID                       says which history of the cluster writes here (see `claims`)
//! ```

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quoit_admin::names_text;
use quoit_ring::backup::{BackupTime, Destination};
use quoit_ring::{ClusterRecord, NodeId};
use quoit_storage_files::snapshot::{Manifest, SnapshotFile, checksum_text};
use xxhash_rust::xxh3::Xxh3Default;

use crate::bucket::{Bucket, Entries};
use crate::error::BackupError;
use crate::key::{PLAIN, Protection, label_in};
use crate::name::{name_of, parse_name};
use crate::part::Part;
use crate::patience::Patience;
use crate::sealing::{self, FRAME_BYTES, Opener, Sealer, Sink};
use crate::settings::BackupSettings;

/// Is told the length of each piece that is transferred. It may wait to limit the rate, or fail to end the transfer.
pub(crate) type Meter<'a> = &'a mut dyn FnMut(u64) -> Result<(), BackupError>;

/// The folders in a node's folder.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Folder {
    Files,
    Manifests,
    Damaged,
}

/// The backups of one cluster under one key.
pub struct Series {
    bucket: Arc<dyn Bucket>,
    protection: Protection,
    name: String,
    patience: Patience,
    /// The last backup that counts as a part of the series. Later ones are those of a clone.
    pub(crate) until: BackupTime,
}

impl Series {
    /// The series to which the members of this cluster add their parts.
    pub(crate) fn of_cluster(
        bucket: Arc<dyn Bucket>,
        protection: Protection,
        record: &ClusterRecord,
    ) -> Self {
        Self {
            bucket,
            name: protection.series_of(record),
            protection,
            patience: Patience::default(),
            until: BackupTime(u64::MAX),
        }
    }

    /// Repeats each read for about a minute while the server fails, so that a short outage does not end a long operation.
    /// `wait` is told a note for people and the length of a pause, and must return after this pause.
    #[must_use]
    pub fn patient(self, wait: impl Fn(&str, Duration) + Send + Sync + 'static) -> Self {
        Self { patience: Patience::new(Box::new(wait)), ..self }
    }

    /// Whether the server has failed to deliver an object. Unlike other damage, that may pass by itself.
    pub(crate) fn has_undelivered(&self) -> bool {
        self.patience.has_undelivered()
    }

    /// The series at a destination that have backups and fit the key in the settings; at least one. With `wanted`, only the
    /// series with this name.
    ///
    /// # Errors
    /// [`BackupError::NoBackup`] says why none fits. Other variants concern the settings or the bucket.
    pub fn find(
        settings: &BackupSettings,
        destination: &Destination,
        wanted: Option<&str>,
    ) -> Result<Vec<Self>, BackupError> {
        let protection = settings.protection()?;
        Self::find_in(&settings.bucket(destination)?, &protection, wanted).map_err(|error| {
            match error {
                BackupError::NoBackup(why) => BackupError::NoBackup(format!("{destination} {why}")),
                error => error,
            }
        })
    }

    pub(crate) fn find_in(
        bucket: &Arc<dyn Bucket>,
        protection: &Protection,
        wanted: Option<&str>,
    ) -> Result<Vec<Self>, BackupError> {
        let mut all = Vec::new();
        for name in bucket.list("")?.folders.into_iter().filter(|name| label_in(name).is_some()) {
            let (bucket, protection) = (Arc::clone(bucket), protection.clone());
            let (patience, until) = (Patience::default(), BackupTime(u64::MAX));
            let series = Self { bucket, protection, name, patience, until };
            if series.has_parts()? {
                all.push(series);
            }
        }
        let names = names_text(&all.iter().map(Self::name).collect::<Vec<_>>());
        let none = |why: String| Err(BackupError::NoBackup(why));
        if all.is_empty() {
            return none("has no backups: check the bucket and the prefix".to_owned());
        }
        all.retain(|series| {
            wanted.is_none_or(|name| name.trim().eq_ignore_ascii_case(&series.name))
        });
        if all.is_empty() {
            return none(format!("has no such series, only {names}"));
        }
        let label = protection.label();
        let are_plain = all.iter().all(|series| label_in(&series.name) == Some(PLAIN));
        all.retain(|series| label_in(&series.name) == Some(&label));
        match protection {
            _ if !all.is_empty() => Ok(all),
            Protection::Plain => {
                none("has encrypted backups: name the backup key with --key-file".to_owned())
            }
            Protection::Key(_) if are_plain => {
                none("has backups that are not encrypted: leave out the backup key".to_owned())
            }
            Protection::Key(_) => none(format!(
                "has backups, but this is the wrong backup key: its series would begin with {label}, unlike {names}"
            )),
        }
    }

    /// The name of the series, which is its folder.
    pub fn name(&self) -> &str {
        &self.name
    }

    fn has_parts(&self) -> Result<bool, BackupError> {
        for node in self.nodes()? {
            if !self.times(node)?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The present and former members that have a folder.
    pub(crate) fn nodes(&self) -> Result<Vec<NodeId>, BackupError> {
        let folders = self.entries(&self.name)?.folders;
        Ok(folders.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// The backups of which a node has a manifest, ascending.
    pub(crate) fn times(&self, node: NodeId) -> Result<Vec<BackupTime>, BackupError> {
        let names = self.list(node, Folder::Manifests)?.into_keys();
        let time = |name: String| parse_name(&name).ok().filter(|time| name_of(*time) == name);
        Ok(names.filter_map(time).filter(|time| *time <= self.until).collect())
    }

    /// The names and lengths of the objects in a folder.
    pub(crate) fn list(
        &self,
        node: NodeId,
        folder: Folder,
    ) -> Result<BTreeMap<String, u64>, BackupError> {
        Ok(self.entries(&self.folder(node, folder))?.objects)
    }

    fn entries(&self, folder: &str) -> Result<Entries, BackupError> {
        self.patience.repeat(folder, || self.bucket.list(folder))
    }

    pub(crate) fn path(&self, node: NodeId, folder: Folder, name: &str) -> String {
        format!("{}/{name}", self.folder(node, folder))
    }

    fn folder(&self, node: NodeId, folder: Folder) -> String {
        let folder = match folder {
            Folder::Files => "files",
            Folder::Manifests => "manifests",
            Folder::Damaged => "damaged",
        };
        format!("{}/{node}/{folder}", self.name)
    }

    pub(crate) fn delete(
        &self,
        node: NodeId,
        folder: Folder,
        name: &str,
    ) -> Result<(), BackupError> {
        self.bucket.delete(&self.path(node, folder, name))
    }

    /// The ids of the claims in the series.
    pub(crate) fn claims(&self) -> Result<Vec<u64>, BackupError> {
        let names = self.entries(&format!("{}/claims", self.name))?.objects.into_keys();
        Ok(names.filter_map(|name| u64::from_str_radix(&name, 16).ok()).collect())
    }

    pub(crate) fn put_claim(&self, id: u64) -> Result<(), BackupError> {
        self.put(&self.path_of_claim(id), &[]).map(drop)
    }

    pub(crate) fn delete_claim(&self, id: u64) -> Result<(), BackupError> {
        self.bucket.delete(&self.path_of_claim(id))
    }

    fn path_of_claim(&self, id: u64) -> String {
        format!("{}/claims/{id:016x}", self.name)
    }

    /// Notes in the bucket that a file or a manifest is damaged.
    pub(crate) fn mark_damaged(&self, node: NodeId, object: &str) -> Result<(), BackupError> {
        self.put(&self.path(node, Folder::Damaged, object), &[]).map(drop)
    }

    /// Tries each kind of request that a node needs.
    pub(crate) fn probe(&self, node: NodeId) -> Result<(), BackupError> {
        // List first: some servers create a missing bucket for an upload, and would hide a mistyped name.
        self.nodes()?;
        let path = format!("{}/probe-{node}", self.name);
        self.put(&path, &[])?;
        self.get_once(&path, &mut |_| Ok(()))?;
        self.bucket.delete(&path)
    }

    /// Uploads a manifest. Returns the length of its object.
    pub(crate) fn put_part(&self, part: &Part) -> Result<u64, BackupError> {
        self.put_part_within(part, Manifest::BYTES_MAX)
    }

    pub(crate) fn put_part_within(&self, part: &Part, bytes_max: u64) -> Result<u64, BackupError> {
        let bytes = part.encode();
        if bytes.len() as u64 > bytes_max {
            return Err(BackupError::Snapshot(format!(
                "its manifest would be longer than the {bytes_max} bytes that a restore reads: spread the data over more nodes"
            )));
        }
        self.put(&self.path(part.node, Folder::Manifests, &name_of(part.time)), &bytes)
    }

    pub(crate) fn get_part(&self, node: NodeId, time: BackupTime) -> Result<Part, BackupError> {
        let object = self.path(node, Folder::Manifests, &name_of(time));
        let damaged = |reason| BackupError::Damaged { object: object.clone(), reason };
        let mut bytes = Vec::new();
        self.get(&object, &mut |piece| {
            bytes.extend_from_slice(piece);
            if bytes.len() as u64 > Manifest::BYTES_MAX {
                Err(damaged("it is too long"))
            } else {
                Ok(())
            }
        })?;
        // The bytes are as they were uploaded, so only another program can have written what this one does not understand.
        let part = Part::decode(&bytes).ok_or_else(|| BackupError::Newer(object.clone()))?;
        let is_right = part.node == node && part.time == time;
        if is_right { Ok(part) } else { Err(damaged("it is the manifest of another part")) }
    }

    /// Uploads a file of this host as `object`. If the file is damaged, no object appears, and the error is
    /// [`BackupError::Snapshot`].
    pub(crate) fn put_file(
        &self,
        (node, object): (NodeId, &str),
        file: &SnapshotFile,
        source: &Path,
        meter: Meter<'_>,
    ) -> Result<(), BackupError> {
        let path = self.path(node, Folder::Files, object);
        let unreadable = |error: std::io::Error| BackupError::unreadable(source, &error);
        let reader = File::open(source).map_err(unreadable)?;
        let (mut sealer, header) = Sealer::new(&self.protection, &path);
        let (mut header, mut hasher, mut has_ended) = (Some(header), Xxh3Default::new(), false);
        self.bucket.put(&path, &mut || {
            if header.is_some() || has_ended {
                return Ok(header.take());
            }
            let mut frame = Vec::with_capacity(sealing::SEALED_FRAME_BYTES);
            (&reader).take(FRAME_BYTES as u64).read_to_end(&mut frame).map_err(unreadable)?;
            hasher.update(&frame);
            has_ended = frame.len() < FRAME_BYTES;
            if has_ended && checksum_text(hasher.digest128()) != file.checksum {
                return Err(BackupError::Snapshot(format!(
                    "{} is damaged on this node's disk",
                    file.name
                )));
            }
            sealer.seal(&mut frame);
            meter(frame.len() as u64)?;
            Ok(Some(frame))
        })
    }

    /// Reads the object of a file. The content is right only if this succeeds.
    pub(crate) fn get_file(
        &self,
        (node, object): (NodeId, &str),
        file: &SnapshotFile,
        sink: Sink<'_>,
    ) -> Result<(), BackupError> {
        let path = self.path(node, Folder::Files, object);
        let reason = "its content is not that of the file";
        let differs = || BackupError::Damaged { object: path.clone(), reason };
        let (mut hasher, mut bytes) = (Xxh3Default::new(), 0);
        self.get(&path, &mut |piece| {
            hasher.update(piece);
            bytes += piece.len() as u64;
            if bytes > file.bytes { Err(differs()) } else { sink(piece) }
        })?;
        if checksum_text(hasher.digest128()) == file.checksum { Ok(()) } else { Err(differs()) }
    }

    fn put(&self, path: &str, content: &[u8]) -> Result<u64, BackupError> {
        let object = sealing::seal(&self.protection, path, content);
        let (bytes, mut object) = (object.len() as u64, Some(object));
        self.bucket.put(path, &mut || Ok(object.take())).map(|()| bytes)
    }

    /// The sink gets each byte once, however many attempts there are.
    fn get(&self, path: &str, sink: Sink<'_>) -> Result<(), BackupError> {
        let mut passed: u64 = 0;
        let attempt = || {
            let mut read = 0;
            // All attempts give the same pieces, because these are the object's frames.
            self.get_once(path, &mut |piece| {
                read += piece.len() as u64;
                if read <= passed {
                    return Ok(());
                }
                passed = read;
                sink(piece)
            })
        };
        self.patience.read(path, attempt, || self.bucket.list(&self.name).map(drop))
    }

    fn get_once(&self, path: &str, sink: Sink<'_>) -> Result<(), BackupError> {
        let mut opener = Opener::new(&self.protection, path);
        self.bucket.get(path, &mut |piece| opener.push(piece, sink))?;
        opener.finish(sink)
    }
}
