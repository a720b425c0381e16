//! The pass that fills a new table with the values that its source had at a point in time (`internals/history.md`).
//!
//! It reads the keys of the source first, and its history afterwards: a value that is replaced meanwhile moves in this direction.
//! Each value says itself whether it is the one of that time. So the pass never writes a value that it has to take back, and any
//! number of nodes may make the pass at once.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use quoit_protocol::feed::lane_partition;
use quoit_protocol::past::{PastPage, PastPart, PastValue, RESTORING_CONTEXT, ReadPast};
use quoit_protocol::{ClientResponse, Expiry};
use quoit_ring::tracking::{History, Lane, Restore, TrackingChange};
use quoit_ring::{VnodeIndex, WallTime};
use quoit_session::{Answer, Request};

use crate::runtime::Backoff;
use crate::{
    Cause, Client, ConditionError, Key, KeyAction, KeyCondition, Profile, ReadError, Table,
    TableChangeError, Throttling, with_sources,
};

/// Number of virtual nodes, or of lanes, that are copied at the same time.
const PARTS_IN_FLIGHT: usize = 8;
/// Number of reads or writes that each of them has in flight. It is small, so that the pass leaves room for other requests.
const REQUESTS_IN_FLIGHT: usize = 16;
/// How often a write is repeated before its page fails. The pauses take about 6 s.
const RETRIES_MAX: usize = 7;

/// Why a pass has left work undone.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
pub enum RestorePassError {
    /// The source could not be read. Try again.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// A value could not be written. Try again.
    #[error(transparent)]
    Write(#[from] ConditionError),
    /// The end could not be noted in the cluster record. Try again.
    #[error(transparent)]
    End(#[from] TableChangeError),
    /// The restore can never be completed, for this reason.
    #[error("{0}")]
    Impossible(String),
}

quoit_ring::debug_as_sentence!(RestorePassError);

/// A pass for one restore, which knows the parts that are left.
#[derive(Debug)]
pub struct RestorePass {
    copier: Copier,
    /// The virtual nodes that are left, each with the last key that was copied.
    vnodes: BTreeMap<u32, Option<Key>>,
    /// The lanes that are left, each with the number of the next batch. They are read backwards, from the latest batch on.
    lanes: Option<BTreeMap<Lane, Option<u64>>>,
    /// The virtual nodes that are still to be searched for the batches from before a loss, each with the last key that was found: before
    /// the keys are read, and afterwards.
    searches: [BTreeMap<u32, Option<Key>>; 2],
}

#[derive(Debug)]
struct Copier {
    restore: Restore,
    /// Its quota holds, so that no tenant gets room by a restore.
    target: Table,
    copied: AtomicU64,
}

impl RestorePass {
    /// The pass that a table needs, if any.
    pub fn of(target: &Table) -> Option<Self> {
        let restore = target.definition.running_restore()?.clone();
        let vnodes = BTreeMap::from_iter(
            (0..target.driver.record().vnodes.get()).map(|vnode| (vnode, None)),
        );
        let target = target.with_profile(&Profile::new().throttling(Throttling::Pace));
        Some(Self {
            copier: Copier { restore, target, copied: AtomicU64::new(0) },
            searches: [vnodes.clone(), vnodes.clone()],
            vnodes,
            lanes: None,
        })
    }

    /// Tries each part that is left, and notes the end of the restore in the cluster record, also if it has failed for good.
    ///
    /// # Errors
    /// The first reason for which work is left. The next call does only that work.
    pub async fn advance(
        &mut self,
        on_progress: &(impl Fn(String) + Sync),
    ) -> Result<(), RestorePassError> {
        let client = Client::of_table(&self.copier.target);
        let failure = match self.copy(&client, on_progress).await {
            Ok(()) => None,
            Err(RestorePassError::Impossible(reason)) => Some(reason),
            Err(error) => return Err(error),
        };
        let target = &self.copier.target.definition;
        client
            .change_tracking(
                &target.name,
                [TrackingChange::EndRestore { table: target.id, failure }],
            )
            .await?;
        Ok(())
    }

    async fn copy(
        &mut self,
        client: &Client,
        on_progress: &(impl Fn(String) + Sync),
    ) -> Result<(), RestorePassError> {
        let (record, copier) = (client.record(), &self.copier);
        let dropped = match record.table_by_id(copier.restore.source) {
            Some(_) => Vec::new(),
            None => client.dropped_tables().await?,
        };
        let definition = copier.restore.source_in(&record.tables);
        let definition =
            definition.or_else(|reason| copier.restore.source_in(&dropped).or(Err(reason)));
        let definition = definition.map_err(RestorePassError::Impossible)?;
        let source = &client
            .table_of(definition)
            .with_profile(&Profile::new().throttling(Throttling::Exempt));
        let tell = |part: String| {
            on_progress(format!("{} values; {part}", copier.copied.load(Ordering::Relaxed)))
        };

        let (history, at) = (definition.history().expect("the source has it"), copier.restore.at);
        let (base, is_broken) = (history.breaks.base(), history.breaks.concern(at));
        let search = |vnode, after| copier.copy_found_batches(source, (vnode, after), base);
        let tell_search = |vnode: u32| tell(format!("history in vnode {vnode}"));
        if is_broken {
            // A key that has gone back claims all the time since its older value was written. These batches know better, and the first
            // write of a key wins.
            copy_parts(&mut self.searches[0], search, tell_search).await?;
        }

        let tell_vnode = |vnode: u32| tell(format!("vnode {vnode} of {}", record.vnodes.get()));
        let copy_vnode = |vnode, after| copier.copy_keys(source, vnode, after);
        copy_parts(&mut self.vnodes, copy_vnode, tell_vnode).await?;

        let lanes = definition.tracking.iter().flat_map(|tracking| tracking.lanes.all());
        let lanes = self.lanes.get_or_insert_with(|| lanes.map(|lane| (lane, None)).collect());
        let copy_lane = |lane, next| copier.copy_batches(source, lane, next, base);
        copy_parts(lanes, copy_lane, |Lane(lane)| tell(format!("history of lane {lane}"))).await?;
        if !is_broken {
            return Ok(());
        }
        // A lane may have stored its last batch from before the loss meanwhile.
        copy_parts(&mut self.searches[1], search, tell_search).await?;
        // No number shows that one of these batches is missing.
        let kept_at = WallTime(source.driver.runtime.wall().0.saturating_sub(History::SPARE_MS));
        match history.window(kept_at).is_some_and(|window| window.earliest <= at) {
            true => Ok(()),
            false => Err(expired()),
        }
    }
}

/// Takes each part from its position to its end, and removes it. `step` returns the next position, unless the part has ended. Goes
/// on with the other parts after an error.
async fn copy_parts<Part: Ord + Copy, Position: Clone, Step>(
    parts: &mut BTreeMap<Part, Option<Position>>,
    step: impl Fn(Part, Option<Position>) -> Step,
    on_step: impl Fn(Part),
) -> Result<(), RestorePassError>
where
    Step: Future<Output = Result<Option<Position>, RestorePassError>>,
{
    let mut waiting = Vec::from_iter(parts.keys().rev().copied());
    let mut running = stream::FuturesUnordered::new();
    let mut outcome = Ok(());
    loop {
        while running.len() < PARTS_IN_FLIGHT
            && let Some(part) = waiting.pop()
        {
            let step = step(part, parts[&part].clone());
            running.push(async move { (part, step.await) });
        }
        let Some((part, next)) = running.next().await else { return outcome };
        match next {
            Ok(None) => _ = parts.remove(&part),
            Ok(position) => {
                parts.insert(part, position);
                waiting.push(part);
            }
            Err(error @ RestorePassError::Impossible(_)) => return Err(error),
            Err(error) => outcome = outcome.and(Err(error)),
        }
        on_step(part);
    }
}

impl Copier {
    /// Copies a page of a virtual node's keys. Returns its last key, unless it is the last page.
    async fn copy_keys(
        &self,
        source: &Table,
        vnode: u32,
        after: Option<Key>,
    ) -> Result<Option<Key>, RestorePassError> {
        let mut request = ReadPast::new(&self.restore, PastPart::Keys(after));
        request.head.vnode = VnodeIndex(vnode);
        let PastPage { values, open, after, .. } = read(source, request).await?;
        self.write_all(values).await?;
        let singles = stream::iter(open).map(|key| self.copy_part(source, PastPart::Key(key)));
        singles.buffer_unordered(REQUESTS_IN_FLIGHT).try_collect::<()>().await?;
        Ok(after)
    }

    async fn copy_part(&self, source: &Table, part: PastPart) -> Result<(), RestorePassError> {
        let page = read(source, ReadPast::new(&self.restore, part)).await?;
        self.write_all(page.values).await
    }

    /// Copies the values of some batches, from the number `next` backwards. Returns the number at which to go on, if any. Those
    /// up to `base` are from before a loss.
    async fn copy_batches(
        &self,
        source: &Table,
        lane: Lane,
        next: Option<u64>,
        base: u64,
    ) -> Result<Option<u64>, RestorePassError> {
        let numbers: Vec<Option<u64>> = match next {
            Some(next) => (1..=next).rev().take(REQUESTS_IN_FLIGHT).map(Some).collect(),
            None => vec![None],
        };
        let partition = lane_partition(self.restore.source, lane);
        let request = |number| {
            ReadPast::new(&self.restore, PastPart::Batch { partition: partition.clone(), number })
        };
        let reads = numbers.into_iter().map(|number| read(source, request(number)));
        let (mut pages, mut values, mut earlier) =
            (stream::FuturesOrdered::from_iter(reads), Vec::new(), None);
        while let Some(page) = pages.try_next().await? {
            if page.is_expired {
                return Err(expired());
            }
            values.extend(page.values);
            earlier = page.earlier.filter(|number| *number > base);
            if earlier.is_none() {
                break;
            }
        }
        drop(pages);
        self.write_all(values).await?;
        Ok(earlier)
    }

    /// Copies the values of the batches up to the number `base` that a page of a virtual node has. Returns its last key, unless it is the
    /// last page.
    async fn copy_found_batches(
        &self,
        source: &Table,
        (vnode, after): (u32, Option<Key>),
        base: u64,
    ) -> Result<Option<Key>, RestorePassError> {
        let mut request = ReadPast::new(&self.restore, PastPart::Batches(after));
        request.head.vnode = VnodeIndex(vnode);
        let PastPage { open, after, .. } = read(source, request).await?;
        let batches = open.iter().filter_map(|key| PastPart::of_batch(key, base));
        stream::iter(Vec::from_iter(batches))
            .map(|part| self.copy_part(source, part))
            .buffer_unordered(REQUESTS_IN_FLIGHT)
            .try_collect::<()>()
            .await?;
        Ok(after)
    }

    async fn write_all(&self, values: Vec<PastValue>) -> Result<(), RestorePassError> {
        let writes = stream::iter(values).map(|value| self.write(value));
        writes.buffer_unordered(REQUESTS_IN_FLIGHT).try_collect().await
    }

    async fn write(
        &self,
        PastValue { key, bytes, checksum, expires }: PastValue,
    ) -> Result<(), RestorePassError> {
        let impossible = |why: &str| {
            let start = String::from_utf8_lossy(&key.partition[..key.partition.len().min(80)]);
            RestorePassError::Impossible(format!("the value of the key {start:?} {why}"))
        };
        let value =
            bytes.ok_or_else(|| impossible("was too large for the history: use a backup"))?;
        let expiry = match self.target.schema() {
            // An item expires by its attribute in the new table.
            Some(_) => Expiry::Never,
            None => Expiry::from(expires),
        };
        let action = KeyAction::PutExpiring { value, checksum, expiry };
        let condition = KeyCondition::Context(Bytes::from_static(RESTORING_CONTEXT));
        let mut pauses = Backoff::new(50, 3_000).take(RETRIES_MAX);
        loop {
            let error = match self.target.change(&key, condition.clone(), action.clone()).await {
                // An earlier attempt, or another node, has written the value.
                Ok(_) | Err(ConditionError::NotMet(_)) => break,
                Err(error) => error,
            };
            if error.class() == Cause::Invalid.not_done() {
                return Err(impossible(&format!("is refused: {}", with_sources(&error))));
            }
            let pause: Duration = pauses.next().ok_or(error)?;
            self.target.driver.runtime.sleep(pause).await;
        }
        self.copied.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }
}

fn expired() -> RestorePassError {
    let reason =
        "a part of the history has expired before the restore could read it: choose a later time";
    RestorePassError::Impossible(reason.to_owned())
}

async fn read(source: &Table, request: Box<ReadPast>) -> Result<PastPage, ReadError> {
    match source.read(Request::new(request))?.wait(source.name()).await?.answer {
        Answer::Other(ClientResponse::PastPage(page)) => Ok(*page),
        other => unreachable!("the session answers with a page of the past, not {other:?}"),
    }
}
