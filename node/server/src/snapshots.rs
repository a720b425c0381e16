//! Creates, lists and deletes this node's snapshots, at the request of clients.
//!
//! Each request is answered on a thread of tokio's blocking pool. The event loop only passes on the request and the
//! answer. One snapshot is made at a time, on a thread of its own. The client polls the list until the snapshot is
//! there: if the folder is on another file system, files are copied, which may take long.
//!
//! A node's part has the stores of all its shards. It does not count for stopped shards and lost keys (`coverage`).
//!
//! Cost for each shard: the writer closes its memtable between two batches, with one fsync. The memtable is then
//! flushed as usual, and files are linked. In a cluster with transactions, the core says when the store is frozen (`freezing`).

mod coverage;
mod freezing;
mod listing;

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quoit_core::event::{ConnectionId, Event, PartStep};
use quoit_core::operation::not_done;
use quoit_protocol::snapshot::{
    NodeSnapshots, Origin, Origins, SnapshotAction, SnapshotInfo, SnapshotQuestion, SnapshotState,
};
use quoit_protocol::{ClientResponse, Failure, FailureCode};
use quoit_ring::{NodeId, ShardCount, ShardId};
use quoit_storage::store::Durability;
use quoit_storage_files::snapshot::{
    HeldStore, Listed, Manifest, SnapshotError, SnapshotName, Snapshots,
};
use quoit_storage_files::tables::HeldTables;
use tokio::sync::mpsc::UnboundedSender;

use self::coverage::Purpose;
use self::freezing::{Freezing, FrozenPart};
use self::listing::{info, nothing};
use crate::clock::Clock;
use crate::directories::Directories;
use crate::log_target;
use crate::storage_worker::Freezer;

/// Maximum number of requests that are answered at the same time.
const QUESTIONS_MAX: usize = 16;
/// How often the space of the snapshots is measured while the disk is short of it.
const MEASURE_INTERVAL: Duration = Duration::from_secs(10);

/// Why a part that has missed its hold does not count.
const LACKS_HOLD: &str = "it has missed the hold, so it may not fit the other parts: too few nodes took part, the voters \
                          have not agreed in time, or this node was paused or could not sync its commit log in time; \
                          only `quoit restore --allow-missing` uses it";

/// What the threads of the service give to the event loop.
pub enum SnapshotAnswer {
    /// An answer to send, with the connection and the number of its request.
    ToClient(ConnectionId, u64, ClientResponse),
    /// An event for the core.
    ToCore(Event),
}

/// The snapshot that is being made, or was made last.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Attempt {
    name: SnapshotName,
    outcome: AttemptOutcome,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum AttemptOutcome {
    Running,
    Done { took_ms: u64 },
    Failed(String),
}

/// Creates, lists and deletes snapshots. Clones share their state.
#[derive(Clone)]
pub struct SnapshotService {
    inner: Arc<Inner>,
}

struct Inner {
    node: NodeId,
    durability: &'static str,
    snapshots: Snapshots,
    directories: Arc<Directories>,
    freezing: Freezing,
    last: Mutex<Option<Attempt>>,
    questions: AtomicUsize,
    /// When the space of the snapshots was last measured, and the result.
    freeable: Mutex<Option<(Instant, u64)>>,
    answers: UnboundedSender<SnapshotAnswer>,
}

impl SnapshotService {
    /// Creates the service, and removes unfinished snapshots that a crash has left. If the folder cannot be used, for
    /// example because its disk is not mounted, the node serves nevertheless, and requests for snapshots get an
    /// error. `freezers` has one entry for each shard, by index.
    pub fn new(
        directory: &Path,
        node: NodeId,
        durability: Durability,
        (freezers, directories): (Vec<Freezer>, Arc<Directories>),
        clock: Clock,
        answers: UnboundedSender<SnapshotAnswer>,
    ) -> Self {
        let snapshots = Snapshots::new(directory).in_directories(&directories.working_paths());
        if let Err(error) = snapshots.clean() {
            let reason = quoit_ring::with_sources(&error);
            tracing::warn!(
                target: log_target::SNAPSHOTS,
                reason, "cannot remove an unfinished snapshot that a crash has left"
            );
        }
        let durability = match durability {
            Durability::Group => "group",
            Durability::Periodic => "periodic",
        };
        let (last, questions) = (Mutex::new(None), AtomicUsize::new(0));
        let inner = Inner {
            node,
            durability,
            snapshots,
            freezing: Freezing::new(freezers, directories.clone(), clock, answers.clone()),
            directories,
            last,
            questions,
            freeable: Mutex::default(),
            answers,
        };
        Self { inner: Arc::new(inner) }
    }

    /// Makes a snapshot in another folder than the operators', for a backup. Waits for a flush, and perhaps for a hold. Returns how long
    /// the stores took to freeze, without the flush.
    ///
    /// # Errors
    /// Why no snapshot was made, as text for people.
    pub fn make_in(
        &self,
        snapshots: &Snapshots,
        name: SnapshotName,
        id: u64,
    ) -> Result<Duration, String> {
        // The names of operators' snapshots have no spaces.
        let part = self.inner.freeze(&format!("backup {name}"), Purpose::Backup)?;
        let took = part.took;
        self.inner.store(snapshots, name, Some(id), part).map(|_| took)
    }

    /// The paths of the data directories that work.
    pub fn data_directories(&self) -> Vec<PathBuf> {
        self.inner.directories.working_paths()
    }

    /// Passes a step of the core on to the thread that makes the part.
    pub(crate) fn take_step(&self, snapshot: &str, step: PartStep) {
        self.inner.freezing.take_step(snapshot, step);
    }

    /// Takes hold of the present table files of each shard.
    pub fn hold_tables(&self) -> Vec<HeldTables> {
        self.inner.freezing.freezers.iter().map(|freezer| freezer.tables().hold()).collect()
    }

    /// Has all shards verify and repair their file with this checksum. Shards share files after a split.
    pub fn report_damage(&self, checksum: u128) {
        for freezer in &self.inner.freezing.freezers {
            freezer.tables().doubt_files(|it| it == checksum);
        }
    }

    /// Has the file of a store verified and repaired that could not be copied.
    pub fn report_unreadable(&self, path: &Path) {
        self.inner.report_unreadable(path);
    }

    /// How much deleting all snapshots would free at least on the file system of `data`, in bytes. Returns the last
    /// measurement at once, and starts another one if it is due.
    pub(crate) fn freeable_bytes(&self, data: &Path) -> u64 {
        let mut freeable = self.inner.freeable.lock().unwrap_or_else(PoisonError::into_inner);
        let bytes = freeable.map_or(0, |(_, bytes)| bytes);
        if freeable.is_none_or(|(at, _)| at.elapsed() >= MEASURE_INTERVAL) {
            *freeable = Some((Instant::now(), bytes));
            let (inner, data) = (self.inner.clone(), data.to_owned());
            tokio::task::spawn_blocking(move || {
                let device = |path: &Path| std::fs::metadata(path).ok().map(|found| found.dev());
                let is_same = device(&data) == device(inner.snapshots.root());
                let listed = inner.snapshots.list().ok().filter(|_| is_same).unwrap_or_default();
                let bytes = listed.iter().map(|listed| listed.own_bytes).sum();
                *inner.freeable.lock().unwrap_or_else(PoisonError::into_inner) =
                    Some((Instant::now(), bytes));
            });
        }
        bytes
    }

    /// Starts to answer a request. Without a cluster record, no snapshot is made.
    pub(crate) fn ask(
        &self,
        connection: ConnectionId,
        request: u64,
        action: SnapshotQuestion,
        has_record: bool,
    ) {
        let inner = self.inner.clone();
        if inner.questions.fetch_add(1, Ordering::Relaxed) >= QUESTIONS_MAX {
            inner.questions.fetch_sub(1, Ordering::Relaxed);
            let text = "this node already answers the maximum number of snapshot requests: try again later";
            let failure = refusal(FailureCode::Overloaded, text).into();
            // The event loop receives these answers. If it has ended, nobody needs them.
            let _ = inner.answers.send(SnapshotAnswer::ToClient(connection, request, failure));
            return;
        }
        tokio::task::spawn_blocking(move || {
            let response = inner.answer(action, has_record);
            inner.questions.fetch_sub(1, Ordering::Relaxed);
            let _ = inner.answers.send(SnapshotAnswer::ToClient(connection, request, response));
        });
    }
}

impl Inner {
    fn answer(self: &Arc<Self>, action: SnapshotQuestion, has_record: bool) -> ClientResponse {
        let listed = |()| Ok(Box::new(self.list()?).into());
        let answer = match action {
            SnapshotQuestion::Origins => self.origins(),
            SnapshotQuestion::Gaps(name) => parsed(&name).and_then(|name| {
                let gaps = coverage::gaps_in(&self.snapshots.folder(&name), self.node);
                gaps.map(Into::into).map_err(|text| refusal(FailureCode::NotServing, text))
            }),
            SnapshotQuestion::Action(SnapshotAction::List) => listed(()),
            SnapshotQuestion::Action(SnapshotAction::Create { name }) => {
                self.begin(&name, None, has_record).and_then(listed)
            }
            SnapshotQuestion::Action(SnapshotAction::CreateWithId { name, id }) => {
                self.begin(&name, Some(id), has_record).and_then(listed)
            }
            SnapshotQuestion::Action(SnapshotAction::Delete { name }) => {
                self.delete(&name).and_then(listed)
            }
        };
        answer.unwrap_or_else(Into::into)
    }

    fn last(&self) -> MutexGuard<'_, Option<Attempt>> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts to make a snapshot, on a separate thread.
    fn begin(
        self: &Arc<Self>,
        name: &str,
        id: Option<u64>,
        has_record: bool,
    ) -> Result<(), Failure> {
        let name = parsed(name)?;
        if !has_record {
            let text = "this node has no cluster record yet: try again when it serves";
            return Err(refusal(FailureCode::NotServing, text));
        }
        {
            let mut last = self.last();
            if let Some(Attempt { name: other, outcome: AttemptOutcome::Running }) = &*last {
                let text =
                    format!("the snapshot {other} is being made: try again when it is finished");
                return Err(refusal(FailureCode::NotServing, text));
            }
            self.snapshots.check_new(&name).map_err(refusal_for)?;
            *last = Some(Attempt { name: name.clone(), outcome: AttemptOutcome::Running });
        }
        let inner = self.clone();
        let making = name.clone();
        let work = move || inner.make(making, id);
        if let Err(error) = std::thread::Builder::new().name("quoit-snapshot".into()).spawn(work) {
            self.end(name, AttemptOutcome::Failed(error.to_string()));
        }
        Ok(())
    }

    /// Takes the state of all stores.
    fn freeze(&self, snapshot: &str, purpose: Purpose) -> Result<FrozenPart, String> {
        let mut part = self.freezing.freeze(snapshot)?;
        // After the hold, because this may read files.
        for (store, freezer) in part.frozen.iter_mut().zip(&self.freezing.freezers) {
            coverage::leave_out_gaps(store, freezer, &part.record, purpose)?;
        }
        Ok(part)
    }

    /// Where the files of a shard go that lies in another data directory than a folder of snapshots: into the same
    /// folder of its own directory, so that they can be linked. `None` if they go into that folder itself.
    fn annex(&self, snapshots: &Snapshots, shard: ShardId) -> Option<PathBuf> {
        let root = std::path::absolute(snapshots.root()).ok()?;
        let own = Some(self.directories.of(shard)).filter(|it| it.trouble().is_none())?;
        let (home, rest) = self.directories.locate(&root).filter(|(it, _)| it.path != own.path)?;
        // Another file system is mounted there to get all files.
        let device = |path: &Path| path.ancestors().find_map(|it| Some(it.metadata().ok()?.dev()));
        (device(&root) == device(&home.path)).then(|| own.path.join(rest))
    }

    fn make(&self, name: SnapshotName, id: Option<u64>) {
        let began = Instant::now();
        let part = self.freeze(&name.to_string(), Purpose::Snapshot);
        let outcome =
            match part.and_then(|part| self.store(&self.snapshots, name.clone(), id, part)) {
                Ok(manifest) => {
                    let took_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
                    let (files, bytes) = (manifest.files.len(), manifest.bytes());
                    tracing::info!(
                        target: log_target::SNAPSHOTS,
                        %name, files, bytes, took_ms, "snapshot made"
                    );
                    AttemptOutcome::Done { took_ms }
                }
                Err(reason) => {
                    tracing::error!(
                        target: log_target::SNAPSHOTS,
                        %name, reason, "cannot make the snapshot"
                    );
                    AttemptOutcome::Failed(reason)
                }
            };
        self.end(name, outcome);
    }

    fn end(&self, name: SnapshotName, outcome: AttemptOutcome) {
        *self.last() = Some(Attempt { name, outcome });
    }

    fn store(
        &self,
        snapshots: &Snapshots,
        name: SnapshotName,
        id: Option<u64>,
        FrozenPart { frozen, record, made_ms, hold, .. }: FrozenPart,
    ) -> Result<Manifest, String> {
        let manifest = Manifest {
            format: Manifest::FORMAT,
            program: format!("quoit {}", env!("CARGO_PKG_VERSION")),
            name,
            id,
            hold,
            made_ms,
            node: self.node.to_string(),
            cluster: record.cluster.to_string(),
            shards: ShardCount::at_most(frozen.len()),
            sequence: frozen[0].sequence.0,
            durability: self.durability.to_owned(),
            tables: Manifest::tables_of(&record),
            files: Vec::new(),
            record,
        };
        if manifest.lacks_hold() {
            let name = &manifest.name;
            tracing::warn!(target: log_target::SNAPSHOTS, %name, reason = LACKS_HOLD, "a part does not count");
        }
        let substitute =
            self.directories.substitute(snapshots.root()).map(|it| Snapshots::new(&it));
        let snapshots = substitute.as_ref().unwrap_or(snapshots);
        let annexes = Vec::from_iter(manifest.shards.all().map(|it| self.annex(snapshots, it)));
        let stores = frozen.iter().zip(&annexes).map(|(it, annex)| HeldStore {
            tables: &it.tables,
            flushed: &it.flushed,
            annex: annex.as_deref(),
        });
        snapshots
            .create(manifest, &Vec::from_iter(stores))
            .inspect_err(|error| {
                if let SnapshotError::Io { path, .. } = error {
                    self.report_unreadable(path);
                }
            })
            .map_err(|error| quoit_ring::with_sources(&error))
    }

    /// Has the file with the number in this path verified, in each shard that has one.
    fn report_unreadable(&self, path: &Path) {
        for tables in self.freezing.freezers.iter().map(Freezer::tables) {
            if let Some(file) = tables.hold().tables.iter().find(|it| path.ends_with(&it.name)) {
                tables.doubt_files(|it| it == file.checksum);
            }
        }
    }

    fn delete(&self, name: &str) -> Result<(), Failure> {
        let name = parsed(name)?;
        let mut last = self.last();
        let is_of_last = |last: &Attempt| last.name == name;
        match last.clone().filter(is_of_last).map(|last| last.outcome) {
            Some(AttemptOutcome::Running) => {
                let text =
                    format!("the snapshot {name} is being made: delete it when it is finished");
                return Err(refusal(FailureCode::NotServing, text));
            }
            Some(AttemptOutcome::Failed(_)) => {
                *last = None;
                return Ok(());
            }
            Some(AttemptOutcome::Done { .. }) => *last = None,
            None => {}
        }
        drop(last);
        self.snapshots.delete(&name).map_err(refusal_for)?;
        tracing::info!(target: log_target::SNAPSHOTS, %name, "snapshot deleted");
        Ok(())
    }

    fn origins(&self) -> Result<ClientResponse, Failure> {
        let origin = |listed: Listed| {
            let Manifest { id, record, .. } = listed.manifest.ok()?;
            let members = record.members.iter().map(|member| member.id).collect();
            Some(Origin { name: listed.name.to_string(), id, members })
        };
        let snapshots =
            self.snapshots.list().map_err(refusal_for)?.into_iter().filter_map(origin).collect();
        Ok(Origins { snapshots }.into())
    }

    fn list(&self) -> Result<NodeSnapshots, Failure> {
        // Copy this before reading the folder. Otherwise a snapshot that is finished in between would be in neither.
        let last = self.last().clone();
        let listed = self.snapshots.list().map_err(refusal_for)?;
        let mut snapshots: Vec<_> =
            listed.into_iter().map(|listed| info(listed, last.as_ref())).collect();
        if let Some(Attempt { name, outcome }) = last {
            let name = name.to_string();
            let is_there = snapshots.iter().any(|info| info.name == name);
            let state = match outcome {
                AttemptOutcome::Running => Some(SnapshotState::Making),
                AttemptOutcome::Failed(reason) => Some(SnapshotState::Failed(reason)),
                AttemptOutcome::Done { .. } => None,
            };
            if let Some(state) = state.filter(|_| !is_there) {
                snapshots.push(SnapshotInfo { state, ..nothing(name) });
            }
        }
        Ok(NodeSnapshots {
            node: self.node,
            directory: self.snapshots.root().display().to_string(),
            free_bytes: self.snapshots.free_bytes(),
            snapshots,
        })
    }
}

fn parsed(name: &str) -> Result<SnapshotName, Failure> {
    name.parse::<SnapshotName>().map_err(|error| refusal(FailureCode::Invalid, error.to_string()))
}

fn refusal_for(error: SnapshotError) -> Failure {
    let code = match error {
        SnapshotError::Exists(_) | SnapshotError::Unknown(_) | SnapshotError::TooMany => {
            FailureCode::Invalid
        }
        SnapshotError::NoSpace { .. } | SnapshotError::Io { .. } => FailureCode::NotServing,
    };
    refusal(code, quoit_ring::with_sources(&error))
}

fn refusal(code: FailureCode, message: impl Into<String>) -> Failure {
    Failure { retry_after_ms: 0, ..not_done(code, message) }
}
