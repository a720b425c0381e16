//! Runs the steps of a mirror in their order, and meanwhile stores and reports the progress.

use std::cell::{Cell, RefCell};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::{TryStreamExt, stream};
use quoit_admin::count_of;
use quoit_cli::CommandError;
use quoit_items::Item;
use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::claims::Claims;
use crate::definition::Definition;
use crate::error::MirrorError;
use crate::lag::Lag;
use crate::rate::RateLimit;
use crate::service::{Service, Side};
use crate::state::{State, StateFile};
use crate::table::{BATCH_KEYS_MAX, Cursor, Table, Write};
use crate::verify::Tally;
use crate::{MirrorArguments, Observer, Phase, Progress, Transport};
use crate::{changes, copy, follow, preparation, proof, verify};

/// How often the progress is stored and reported. The work of this time is repeated after a kill.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of reads of the source that one refresh has in flight.
const READS_IN_FLIGHT_MAX: usize = 4;
/// How often a step looks whether another one has come far enough.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What all steps of a mirror and of a comparison use.
pub(crate) struct Context<'a> {
    pub(crate) arguments: &'a MirrorArguments,
    pub(crate) source: Table<'a>,
    pub(crate) target: Table<'a>,
    pub(crate) observer: &'a dyn Observer,
    pub(crate) rate: RateLimit,
    pub(crate) tally: Tally,
}

/// A mirror that is prepared. No borrow of its cells is held across an `await`.
pub(crate) struct Mirror<'a> {
    pub(crate) context: &'a Context<'a>,
    /// The definition of the source. The target has the same key.
    pub(crate) definition: Definition,
    pub(crate) state: RefCell<State>,
    pub(crate) lag: RefCell<Lag>,
    pub(crate) claims: Claims,
    /// Held during a check of the source's definition.
    pub(crate) checking: Mutex<()>,
    /// Whether readers leave out their pauses, because records are known to lie behind empty pages.
    pub(crate) is_hurried: Cell<bool>,
    file: RefCell<StateFile>,
    phase: Cell<Phase>,
    /// See [`Progress::consumers_begin_s`].
    consumers_begin_s: Cell<Option<u64>>,
}

/// Does what the arguments say, between two sides. The future may be dropped at any time; a later call continues the work.
///
/// # Errors
/// | error | cause |
/// |---|---|
/// | `ConditionFalse` | a comparison has found differences |
/// | `BadInput` | the tables or the state file allow no mirror, or the stream has a gap |
/// | `NotDone` | an endpoint or the disk has failed, or another mirror has the state file |
/// | `Forbidden` | an endpoint has refused the credentials |
pub async fn mirror(
    arguments: &MirrorArguments,
    source: &dyn Transport,
    target: &dyn Transport,
    observer: &dyn Observer,
) -> Result<(), CommandError> {
    let context = Context {
        arguments,
        source: Table { service: Service::new(Side::Source, source), name: &arguments.table },
        target: Table {
            service: Service::new(Side::Target, target),
            name: arguments.target_table(),
        },
        observer,
        rate: RateLimit::new(arguments.rate),
        tally: Tally::default(),
    };
    if arguments.verify {
        return match verify::verify(&context).await? {
            0 => Ok(()),
            count => Err(CommandError::ConditionFalse(format!(
                "the tables differ in {}",
                count_of(count, "key")
            ))),
        };
    }
    match keep_copy(&context).await {
        Err(MirrorError::Gap(cause)) => Err(MirrorError::Gap(format!(
            "{cause}, so the target may lack changes; to copy the table again, remove {} and add --overwrite --enable-stream",
            arguments.state_path().display()
        ))
        .into()),
        result => Ok(result?),
    }
}

async fn keep_copy(context: &Context<'_>) -> Result<(), MirrorError> {
    let (file, stored) = StateFile::open(&context.arguments.state_path())?;
    let report = || {
        context.report(Progress::default());
        Ok(())
    };
    let (definition, state) =
        with_checkpoints(preparation::prepare(context, stored), report).await?;
    let mirror = Mirror {
        context,
        definition,
        state: RefCell::new(state),
        lag: RefCell::default(),
        claims: Claims::default(),
        checking: Mutex::default(),
        is_hurried: Cell::new(false),
        file: RefCell::new(file),
        phase: Cell::new(Phase::Preparing),
        consumers_begin_s: Cell::new(None),
    };
    let worked = with_checkpoints(mirror.work(), || mirror.checkpoint()).await;
    let saved = mirror.checkpoint();
    worked.and(saved)
}

impl Mirror<'_> {
    async fn work(&self) -> Result<(), MirrorError> {
        // Without a state file, a later run would take the first copied items for other data.
        self.enter(Phase::Preparing)?;
        changes::check(self).await?;
        tokio::select! {
            biased;
            Err(error) = follow::follow(self) => return Err(error),
            Err(error) = changes::watch(self) => return Err(error),
            ended = self.catch_up() => ended?,
        }
        self.consumers_begin_s.set(proof::start_of_consumers(self).await?);
        self.enter(Phase::CaughtUp)
    }

    /// The steps beside which the stream is followed. Returns only with `--until-caught-up`, or with an error.
    async fn catch_up(&self) -> Result<(), MirrorError> {
        let must_copy_again = || self.state.borrow().must_copy_again;
        loop {
            if must_copy_again() {
                self.context
                    .observer
                    .note("copying again, for the items that the target has let expire");
                let mut state = self.state.borrow_mut();
                state.copy.fill(Cursor::Start);
                (state.must_copy_again, state.overwrites, state.counts.scanned) = (false, true, 0);
            }
            self.enter(Phase::Copying)?;
            copy::copy(self).await?;
            self.enter(Phase::Sweeping)?;
            copy::sweep(self).await?;
            self.enter(Phase::Following)?;
            if !self.context.arguments.until_caught_up {
                until(must_copy_again).await;
            } else {
                proof::prove(self).await?;
                changes::check(self).await?;
                // A write that is abandoned could arrive after the cut-over.
                self.claims.idle().await;
                if !must_copy_again() {
                    return Ok(());
                }
            }
        }
    }

    /// Gives the target the source's present items for these keys, which are distinct.
    pub(crate) async fn refresh(&self, keys: Vec<Item>) -> Result<(), MirrorError> {
        let Context { source, target, .. } = self.context;
        let refresh = async |keys: &[Item]| {
            let _claim = self.claims.for_refresh(keys.to_vec()).await;
            let items = source.counterparts(&self.definition, keys).await?;
            let writes = keys.iter().zip(items).map(|(key, item)| match item {
                Some(item) => Write::Put { item },
                None => Write::Delete { key: key.clone() },
            });
            target.write(&self.definition, writes.collect()).await
        };
        let chunks = stream::iter(keys.chunks(BATCH_KEYS_MAX).map(Ok::<_, MirrorError>));
        chunks.try_for_each_concurrent(READS_IN_FLIGHT_MAX, refresh).await
    }

    pub(crate) fn enter(&self, phase: Phase) -> Result<(), MirrorError> {
        self.file.borrow_mut().save(&self.state.borrow())?;
        self.phase.set(phase);
        Ok(())
    }

    fn checkpoint(&self) -> Result<(), MirrorError> {
        let state = self.state.borrow();
        self.file.borrow_mut().save(&state)?;
        let (phase, tally) = (self.phase.get(), &self.context.tally);
        self.context.report(Progress {
            phase,
            scanned: if phase == Phase::Verifying {
                tally.scanned.get()
            } else {
                state.counts.scanned
            },
            differences: tally.differences.get(),
            consumers_begin_s: self.consumers_begin_s.get(),
            items_estimate: self.definition.item_count,
            removed: state.counts.removed,
            changes: state.counts.changes,
            lag_s: self.lag.borrow().seconds(&state.shards),
            ..Progress::default()
        });
        Ok(())
    }
}

impl Context<'_> {
    /// Reports the progress, together with the trouble that a side has.
    pub(crate) fn report(&self, progress: Progress) {
        let waiting_for = self.target.service.trouble().or_else(|| self.source.service.trouble());
        self.observer.progress(&Progress { waiting_for, ..progress });
    }
}

/// Runs `work`, and calls `checkpoint` at regular times until either of them fails or the work ends.
pub(crate) async fn with_checkpoints<T>(
    work: impl Future<Output = Result<T, MirrorError>>,
    checkpoint: impl Fn() -> Result<(), MirrorError>,
) -> Result<T, MirrorError> {
    let mut work = Box::pin(work);
    loop {
        tokio::select! {
            biased;
            () = sleep(CHECKPOINT_INTERVAL) => checkpoint()?,
            result = &mut work => return result,
        }
    }
}

/// Waits until a condition holds.
pub(crate) async fn until(is_true: impl Fn() -> bool) {
    while !is_true() {
        sleep(POLL_INTERVAL).await;
    }
}

/// The time since 1970.
pub(crate) fn wall_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
