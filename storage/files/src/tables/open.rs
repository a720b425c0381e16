//! Opening the tree. A damaged tree is moved aside, and replaced by an empty one.
//!
//! lsm-tree trusts the files that it opens, so `guard` verifies them first. Next to the tree's directory there are
//! files with its name and an ending:
//!
//! - `.lock`: locked while the tables are open.
//! - `.marker`: a tree exists, and its format.
//! - `.opening`: hard links of the tree's files, until an open has succeeded.
//! - `.compacting`: a copy of a tree with too many runs, while `overflow` repairs it.
//! - `.condemned`: the next open must rebuild the tree, and the reason.
//! - `.rebuilt`: the tree was rebuilt, and the caller has not acknowledged it. So a crash in between cannot make lost
//!   keys look absent.
//! - `.excised`: checksums of the files from which damaged blocks were cut out.
//! - `.damaged-1`, `.damaged-2`: damaged trees, the newest first.

use std::{
    ffi::OsString,
    fs::{self, File, TryLockError},
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::Arc,
};

use lsm_tree::{
    AbstractTree, AnyTree, Cache, CompressionType, Config, DescriptorTable, SequenceNumberCounter,
    Tree,
    config::{CompressionPolicy, PinningPolicy},
};

use super::reclaim::Brake;
use super::{
    Compression, OpenReport, Tables, TablesError, TablesOptions,
    guard::{self, CURRENT_FILE, Contents, Flaw, Inspection, TABLES_FOLDER, says_damage},
    leftovers, overflow,
    record::{self, Marker, Persisted},
};
use crate::disk::remove_directory;

/// The format that this code writes. Raise it if an older program cannot read the tables any more.
pub(super) const FORMAT: u32 = 1;
/// Number of damaged trees that are kept for an investigation.
const ASIDE_COUNT_MAX: u32 = 2;
/// Maximum number of bytes that are read of a reason in a note.
const NOTE_BYTES_MAX: usize = 4_096;

/// An open tree.
pub(super) struct Opened {
    pub(super) brake: Brake,
    pub(super) tree: Tree,
    /// The counter that numbers the tree's own commits.
    pub(super) commits: SequenceNumberCounter,
    pub(super) report: OpenReport,
    /// Locked until the tables are closed.
    pub(super) lock: File,
}

/// The paths of a tree's directory and of the files next to it.
#[derive(Debug, Clone)]
pub(super) struct TreePaths {
    pub(super) directory: PathBuf,
}

impl TreePaths {
    fn beside(&self, ending: &str) -> PathBuf {
        let mut name: OsString = self.directory.as_os_str().to_owned();
        name.push(ending);
        name.into()
    }

    fn aside(&self, number: u32) -> PathBuf {
        self.beside(&format!(".damaged-{number}"))
    }

    pub(super) fn compacting(&self) -> PathBuf {
        self.beside(".compacting")
    }

    pub(super) fn condemned(&self) -> PathBuf {
        self.beside(".condemned")
    }

    pub(super) fn rebuilt(&self) -> PathBuf {
        self.beside(".rebuilt")
    }

    pub(super) fn excised(&self) -> PathBuf {
        self.beside(".excised")
    }

    fn marker(&self) -> PathBuf {
        self.beside(".marker")
    }

    fn opening(&self) -> PathBuf {
        self.beside(".opening")
    }

    fn lock(&self) -> Result<File, TablesError> {
        if let Some(parent) = self.directory.parent() {
            fs::create_dir_all(parent).map_err(TablesError::io(parent))?;
        }
        let path = self.beside(".lock");
        let lock = File::create(&path).map_err(TablesError::io(&path))?;
        match lock.try_lock() {
            Ok(()) => Ok(lock),
            Err(TryLockError::WouldBlock) => Err(TablesError::Locked(self.directory.clone())),
            Err(TryLockError::Error(error)) => Err(TablesError::io(&path)(error)),
        }
    }
}

/// What the tables share with their tree: the counter of its commits, and the brake of its compactions.
pub(super) type Handles<'a> = (&'a SequenceNumberCounter, &'a Brake);

/// Opens the tree, creates it, or rebuilds it if it is damaged.
pub(super) fn open(paths: &TreePaths, options: &TablesOptions) -> Result<Opened, TablesError> {
    let lock = paths.lock()?;
    let marker = Marker::read(&paths.marker()).map_err(TablesError::io(&paths.marker()))?;
    if let Marker::Format(found) = marker
        && found > FORMAT
    {
        return Err(TablesError::NewerVersion { found, known: FORMAT });
    }
    let commits = SequenceNumberCounter::default();
    let existed = options.expect_existing || marker != Marker::Missing;
    let mut created = false;
    let brake = Brake::default();
    let opened = match attempt(paths, options, (&commits, &brake), existed)? {
        Attempt::Open(tree) => tree,
        Attempt::Create => {
            created = true;
            create(paths, options, (&commits, &brake))?
        }
        Attempt::Rebuild(reason) => {
            set_aside(paths, &reason).map_err(TablesError::io(&paths.directory))?;
            create(paths, options, (&commits, &brake))?
        }
    };
    finish_open(paths, marker).map_err(TablesError::io(&paths.directory))?;
    let report = report(paths, created).map_err(TablesError::io(&paths.rebuilt()))?;
    Ok(Opened { tree: opened, commits, brake, report, lock })
}

/// Deletes the files that failed flushes and compactions, or a crash, have left in the tables' `directory`. An open
/// does the same, but may fail before if the disk is full. The caller owns the directory, and the tables are closed.
///
/// # Errors
/// The disk failed, or it is unknown which files are needed. In this case open the tables.
pub fn remove_leftovers(directory: &Path) -> io::Result<()> {
    let paths = TreePaths { directory: directory.to_owned() };
    let current = directory.join(CURRENT_FILE);
    if !current.try_exists()? || paths.condemned().try_exists()? {
        return Ok(());
    }
    let unknown = |flaw: Flaw| io::Error::other(format!("{flaw:?}"));
    let contents = guard::read_version(directory, &current).map_err(unknown)?;
    if Persisted::read(directory)?.0.version > contents.version {
        // The tree has gone back in time. Delete nothing: the open moves the whole tree aside.
        return Ok(());
    }
    let folder = directory.join(TABLES_FOLDER);
    for number in leftovers::list(&folder)? {
        if !contents.tables.contains(&number) {
            fs::remove_file(folder.join(number.to_string()))?;
        }
    }
    remove_directory(&paths.opening())
}

/// Opens a tree for reading only. The caller has verified its files.
pub(super) fn open_frozen(
    paths: TreePaths,
    options: &TablesOptions,
) -> Result<Tables, TablesError> {
    let lock = paths.lock()?;
    let commits = SequenceNumberCounter::default();
    let (failed, brake) = (TablesError::io(&paths.directory), Brake::default());
    let tree = match open_contained(&paths, options, (&commits, &brake)) {
        Ok(tree) => tree,
        Err(OpenFailure::Io(error)) => return Err(failed(error)),
        Err(OpenFailure::Damaged(reason)) => {
            return Err(failed(io::Error::new(io::ErrorKind::InvalidData, reason)));
        }
    };
    let report = OpenReport::Opened;
    Ok(Tables::new(
        paths,
        Opened { tree, commits, brake, report, lock },
        Persisted::default(),
        options,
    ))
}

/// The state of the tree before an open, and so what the open has to do.
enum Attempt {
    /// The tree is open already.
    Open(Tree),
    /// There never was a tree.
    Create,
    /// The tree is damaged or lost, for this reason.
    Rebuild(String),
}

fn attempt(
    paths: &TreePaths,
    options: &TablesOptions,
    handles: Handles<'_>,
    existed: bool,
) -> Result<Attempt, TablesError> {
    if let Some(reason) =
        read_note(&paths.condemned()).map_err(TablesError::io(&paths.condemned()))?
    {
        return Ok(Attempt::Rebuild(reason));
    }
    let inspected = guard::inspect(&paths.directory).and_then(|inspected| match inspected {
        Inspection::Sound(contents) => {
            overflow::repair(paths, options, contents).map(Inspection::Sound)
        }
        Inspection::Absent | Inspection::Empty => Ok(inspected),
    });
    match inspected {
        Ok(Inspection::Absent | Inspection::Empty) if existed => {
            Ok(Attempt::Rebuild("the tables are gone".into()))
        }
        Ok(Inspection::Absent | Inspection::Empty) => Ok(Attempt::Create),
        Ok(Inspection::Sound(contents)) => open_sound(paths, options, handles, &contents),
        Err(Flaw::Damaged(reason)) => Ok(Attempt::Rebuild(reason)),
        Err(Flaw::Newer(found)) => {
            Err(TablesError::NewerVersion { found: found.into(), known: FORMAT })
        }
        Err(Flaw::Foreign(path)) => Err(TablesError::Foreign(path)),
        Err(Flaw::Io(path, error)) => Err(TablesError::io(&path)(error)),
    }
}

/// Opens a tree that `guard` has found to be sound. During an open, lsm-tree deletes files that it considers
/// leftovers. So hard links keep all files until the open has succeeded.
fn open_sound(
    paths: &TreePaths,
    options: &TablesOptions,
    handles: Handles<'_>,
    contents: &Contents,
) -> Result<Attempt, TablesError> {
    let opening = paths.opening();
    remove_directory(&opening).map_err(TablesError::io(&opening))?;
    if let Err(error) = link_copies(&paths.directory, &opening, contents) {
        tracing::warn!(%error, "opening the tables without a copy beside");
    }
    let tree = match open_contained(paths, options, handles) {
        Ok(tree) => tree,
        Err(OpenFailure::Damaged(reason)) => return Ok(Attempt::Rebuild(reason)),
        Err(OpenFailure::Io(error)) => return Err(TablesError::io(&paths.directory)(error)),
    };
    if tree.table_count() != contents.tables.len() {
        let reason = format!("{} tables opened of {}", tree.table_count(), contents.tables.len());
        return Ok(Attempt::Rebuild(reason));
    }
    remove_directory(&opening).map_err(TablesError::io(&opening))?;
    Ok(Attempt::Open(tree))
}

/// Why lsm-tree did not open a tree.
pub(super) enum OpenFailure {
    /// The tree is damaged, for this reason.
    Damaged(String),
    /// The disk failed in a way that says nothing about the tree.
    Io(io::Error),
}

/// Opens a tree, and catches panics: lsm-tree asserts that metadata is right.
pub(super) fn open_contained(
    paths: &TreePaths,
    options: &TablesOptions,
    handles: Handles<'_>,
) -> Result<Tree, OpenFailure> {
    let config = config(paths, options, handles);
    // Safe to catch: after a panic nothing of the tree is left, because the closure owns the config.
    let opened = catch_unwind(AssertUnwindSafe(|| config.open()));
    match opened {
        Ok(Ok(AnyTree::Standard(tree))) => Ok(tree),
        Ok(Ok(AnyTree::Blob(_))) => {
            Err(OpenFailure::Damaged("the tree separates its values".into()))
        }
        Ok(Err(lsm_tree::Error::Io(error))) if !says_damage(&error) => Err(OpenFailure::Io(error)),
        Ok(Err(error)) => Err(OpenFailure::Damaged(format!("{error:?}"))),
        Err(_) => Err(OpenFailure::Damaged("lsm-tree panicked".into())),
    }
}

fn create(
    paths: &TreePaths,
    options: &TablesOptions,
    handles: Handles<'_>,
) -> Result<Tree, TablesError> {
    let failed = TablesError::io(&paths.directory);
    let tree = match open_contained(paths, options, handles) {
        Ok(tree) => tree,
        Err(OpenFailure::Io(error)) => return Err(failed(error)),
        Err(OpenFailure::Damaged(reason)) => return Err(failed(io::Error::other(reason))),
    };
    record::sync_parent(&paths.directory).map_err(failed)?;
    Ok(tree)
}

fn config(paths: &TreePaths, options: &TablesOptions, handles: Handles<'_>) -> Config {
    let compression = match options.compression {
        Compression::None => CompressionPolicy::disabled(),
        // Do not compress levels 0 and 1: compactions soon rewrite them, and level 1 is small (see `strategy`).
        Compression::Lz4 => CompressionPolicy::new([
            CompressionType::None,
            CompressionType::None,
            CompressionType::Lz4,
        ]),
    };
    let (commits, brake) = handles;
    Config::new(&paths.directory, commits.clone(), SequenceNumberCounter::default())
        .with_compaction_filter_factory(Some(Arc::new(brake.clone())))
        .use_cache(Arc::new(Cache::with_capacity_bytes(
            options.block_cache_bytes - options.pinned_bytes(),
        )))
        .use_descriptor_table(Some(Arc::new(DescriptorTable::new(options.open_files_max))))
        .data_block_compression_policy(compression)
        .index_block_partitioning_policy(PinningPolicy::all(true))
        .filter_block_partitioning_policy(PinningPolicy::all(true))
        .index_block_pinning_policy(PinningPolicy::disabled())
        .filter_block_pinning_policy(PinningPolicy::disabled())
}

/// Moves a damaged tree aside.
fn set_aside(paths: &TreePaths, reason: &str) -> io::Result<()> {
    tracing::error!(reason, "the sorted tables are rebuilt empty");
    // Before anything else: from now on every open reports the loss, even after a crash.
    record::replace(&paths.rebuilt(), reason.as_bytes())?;
    if paths.directory.try_exists()? {
        for number in (1..=ASIDE_COUNT_MAX).rev() {
            if number == ASIDE_COUNT_MAX {
                remove_directory(&paths.aside(number))?;
            } else if paths.aside(number).try_exists()? {
                fs::rename(paths.aside(number), paths.aside(number + 1))?;
            }
        }
        fs::rename(&paths.directory, paths.aside(1))?;
        if paths.opening().try_exists()? {
            fs::rename(paths.opening(), paths.aside(1).join("before-open"))?;
        }
    }
    remove_directory(&paths.opening())?;
    record::sync_parent(&paths.directory)
}

/// Updates the marker after an open, and deletes temporary files.
fn finish_open(paths: &TreePaths, marker: Marker) -> io::Result<()> {
    if marker == Marker::Damaged {
        tracing::warn!(file = %paths.marker().display(), "the marker of the tables is damaged; writing it again");
    }
    if marker != Marker::Format(FORMAT) {
        Marker::write(&paths.marker(), FORMAT)?;
    }
    record::remove(&paths.condemned())?;
    remove_directory(&paths.compacting())?;
    for entry in fs::read_dir(&paths.directory)? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with(".tmp") {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

fn report(paths: &TreePaths, created: bool) -> io::Result<OpenReport> {
    Ok(match read_note(&paths.rebuilt())? {
        Some(reason) => {
            let aside = paths.aside(1);
            OpenReport::Rebuilt { reason, aside: aside.try_exists()?.then_some(aside) }
        }
        None if created => OpenReport::Created,
        None => OpenReport::Opened,
    })
}

fn read_note(path: &Path) -> io::Result<Option<String>> {
    match fs::read(path) {
        Ok(mut bytes) => {
            bytes.truncate(NOTE_BYTES_MAX);
            Ok(Some(String::from_utf8_lossy(&bytes).into_owned()))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn link_copies(directory: &Path, copies: &Path, contents: &Contents) -> io::Result<()> {
    fs::create_dir_all(copies.join(TABLES_FOLDER))?;
    let link = |name: &str| fs::hard_link(directory.join(name), copies.join(name));
    link(CURRENT_FILE)?;
    link(&format!("v{}", contents.version))?;
    contents.tables.iter().try_for_each(|table| link(&format!("{TABLES_FOLDER}/{table}")))
}
