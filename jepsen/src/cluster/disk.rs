//! A disk whose power can be cut: a file system in this process' memory, mounted with FUSE on a node's
//! data directory.
//!
//! After SIGKILL the kernel still writes everything that a node has written to the disk. A power cut is
//! different: what was not synced may be lost, in any order. This file system knows what was synced,
//! because the kernel forwards every fsync to it, and loses the rest on command. The model is that of
//! the simulator's disk (`quoit_storage::twin`), applied to the whole program with its real tables:
//!
//! - A sector of 512 bytes is written completely or not at all. Until its file is synced, a power cut
//!   may leave any content that the sector has had since the last sync. Each sector is independent, and
//!   so is the file's length.
//! - Names (of new files and directories, renames, links, removals) are durable after a sync of a
//!   directory that they changed; see `tree`. On ext4 a sync of a file makes its name durable too. POSIX
//!   does not promise that, and this file system does not do it.
//! - A sync that fails makes some sectors durable. The others look written, but no later sync brings
//!   them to the disk unless they are written again. Linux behaves in the same way.
//! - A sync that is still waiting when the power is cut has synced nothing.

mod contents;
mod filesystem;
mod keep;
mod state;
mod tree;

use std::fs::OpenOptions;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};

use fastrand::Rng;
use fuser::{Config, MountOption, Session};

use self::filesystem::FileSystem;
use self::state::{Shared, State};
use self::tree::Tree;
use super::error::{ClusterError, file};

pub(crate) use self::keep::Keep;
pub(crate) use self::state::DiskFaults;
pub(crate) use self::tree::CutReport;

/// Size of a node's disk, in bytes.
pub(crate) const DISK_BYTES: usize = 256 << 20;

/// The kind of disk for a node's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiskKind {
    /// A directory on the host's disk.
    Plain,
    /// A small disk for each node, which can become full (needs root).
    Small,
    /// A disk for each node whose power can be cut (FUSE; needs root).
    Volatile,
    /// [`DIRECTORIES`] such disks for each node, each with a data directory.
    Several,
}

/// Number of data directories of a node with [`DiskKind::Several`].
pub(crate) const DIRECTORIES: u8 = 4;

/// A handle to a mounted disk. The kernel removes the mount together with the namespaces.
#[derive(Debug)]
pub(crate) struct Disk {
    shared: Arc<Shared>,
    bytes: usize,
}

impl Disk {
    /// Checks that FUSE is available. Mounting also needs root.
    ///
    /// # Errors
    /// [`ClusterError::NoFuse`].
    pub(crate) fn check() -> Result<(), ClusterError> {
        let opened = OpenOptions::new().read(true).write(true).open("/dev/fuse");
        opened.map(drop).map_err(ClusterError::NoFuse)
    }

    /// Mounts an empty disk with a capacity of `bytes`.
    ///
    /// # Errors
    /// [`ClusterError::File`].
    pub(super) fn mount(at: &Path, bytes: usize, seed: u64) -> Result<Self, ClusterError> {
        Self::check()?;
        let state = State {
            tree: Tree::new(bytes),
            faults: DiskFaults::default(),
            random: Rng::with_seed(seed),
            cuts: 0,
            waiting: 0,
            has_failed: false,
        };
        let shared = Arc::new(Shared { state: Mutex::new(state), changed: Condvar::new() });
        let mut config = Config::default();
        config.mount_options = vec![MountOption::FSName("jepsen".to_owned()), MountOption::NoAtime];
        let served = FileSystem::new(Arc::clone(&shared));
        let session = Session::new(served, at, &config).and_then(Session::spawn);
        // Dropping the session would unmount the disk, which fails while a node runs.
        std::mem::forget(session.map_err(file("mounted", at))?);
        Ok(Self { shared, bytes })
    }

    /// Cuts the power, and ends all faults of the disk. The node's process must have been killed before.
    pub(crate) fn cut(&self, keep: Keep, random: &mut Rng) -> CutReport {
        let mut state = self.shared.lock();
        state.cuts += 1;
        state.faults = DiskFaults::default();
        let report = state.tree.cut(keep, random);
        self.shared.changed.notify_all();
        report
    }

    /// Replaces the disk by an empty one.
    pub(crate) fn replace(&self) {
        let mut state = self.shared.lock();
        state.cuts += 1;
        state.tree.clear(self.bytes);
        self.shared.changed.notify_all();
    }

    /// Replaces the faults. Syncs that are waiting follow the new ones.
    pub(crate) fn set_faults(&self, faults: DiskFaults) {
        self.shared.lock().faults = faults;
        self.shared.changed.notify_all();
    }

    /// Whether a call has failed on purpose since the last call of this function.
    pub(crate) fn take_failed(&self) -> bool {
        std::mem::take(&mut self.shared.lock().has_failed)
    }
}
