//! [`Table`]: a handle for a table, with its settings and reads. `write` and `change` have its writes.

pub(crate) mod calls;
pub(crate) mod change;
pub(crate) mod conditional;
pub(crate) mod context;
pub(crate) mod edit;
mod following;
pub(crate) mod key;
mod many;
pub(crate) mod ordered;
pub(crate) mod partition;
pub(crate) mod resolve;
pub(crate) mod session;
pub(crate) mod typed;
pub(crate) mod update;
pub(crate) mod write;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use quoit_protocol::{Expiry, Get, Got, Head, Key, Seen, Sibling};
use quoit_ring::{HybridTime, Level, TableId};
use quoit_session::{Answer, Request};

use crate::client::{DriverHandle, Submission};
use crate::pages::{Pages, ScanRange};
use crate::{ChangeId, Context, IntoKey, KeyPart, Profile, ReadError, Service};

/// A handle for a table, with levels, timeout and other settings of its requests. Cheap to clone.
///
/// A handle means its name: if the table is truncated, restored or replaced, the handle goes on with the new one.
///
/// When you create a table, you choose its [`ConflictPolicy`](crate::ConflictPolicy) for good. It decides what happens
/// when several clients write a key at the same time:
///
/// | policy | concurrent writes | for | written with |
/// |---|---|---|---|
/// | `latest` | The latest one stays, the others are lost. | values that do not depend on earlier ones: measurements, caches, profiles | [`put`](Table::put) |
/// | `siblings` | All stay, until a client that has read them replaces them. | values that can be merged: shopping carts, sets | [`update`](Table::update) |
/// | `register` | They are done one after the other. | values that depend on earlier ones: locks, counters, unique names, seats | [`add`](Table::add), [`put_if_absent`](Table::put_if_absent), [`put_if_value`](Table::put_if_value), [`update`](Table::update) |
///
/// Only a `siblings` table takes the [`Context`] of a read in a plain write, and only a `register` table takes
/// conditions. Other tables could not keep them, and refuse such writes.
///
/// Reads and writes of single keys in a `register` table are linearizable. They always need a majority of the key's
/// replicas. Tables with the other policies also serve requests at lower [`Level`]s.
///
/// ```
/// # quoit_sandbox::with_table(async |carts| {
/// use quoit_client::Level;
///
/// let fast = carts.clone().with_read_level(Level::One);
/// carts.replace("alice", "3 apples").await?;
/// assert_eq!(fast.get("alice").await?.answered, 1);
/// # Ok(()) });
/// ```
#[derive(Debug, Clone)]
pub struct Table {
    pub(crate) driver: Arc<DriverHandle>,
    pub(crate) definition: Arc<quoit_ring::Table>,
    /// Whether the handle means whichever table has its name, and not the table with its id.
    pub(crate) follows_name: bool,
    pub(crate) profile: Profile,
    /// The id that was passed to [`Table::repeating`], until a change takes it. Clones of the handle share it, because
    /// only one change may have this id.
    pub(crate) repeats: Option<Arc<Mutex<Option<ChangeId>>>>,
}

/// A value of a key.
///
/// ```
/// # quoit_sandbox::with_table(async |carts| {
/// carts.replace("alice", "3 apples").await?;
/// let reading = carts.get("alice").await?;
/// let value = &reading.siblings[0];
/// assert_eq!((&value.bytes[..], value.expires), (&b"3 apples"[..], None));
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Value {
    /// The value. Its checksum has been verified.
    pub bytes: Bytes,
    /// When the value expires; `None` if it does not.
    pub expires: Option<HybridTime>,
    /// When the value was written.
    pub written: HybridTime,
}

impl From<Sibling> for Value {
    fn from(sibling: Sibling) -> Self {
        Self { bytes: sibling.value, expires: sibling.expires, written: sibling.written }
    }
}

/// The result of a read.
///
/// ```
/// # quoit_sandbox::with_table(async |carts| {
/// use quoit_client::Context;
///
/// carts.put("alice", "3 apples", &Context::none()).await?;
/// carts.put("alice", "3 pears", &Context::none()).await?;
/// let reading = carts.get("alice").await?;
/// assert_eq!(reading.siblings.len(), 2);
/// // The program decides how to merge the two values.
/// carts.put("alice", "3 apples, 3 pears", &reading.context).await?;
/// assert_eq!(carts.get("alice").await?.siblings.len(), 1);
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reading {
    /// The live values: none if the key is absent, several if concurrent writers did not know of each other (in a
    /// `siblings` table).
    pub siblings: Vec<Value>,
    /// Covers everything that was read. Pass it to the write that replaces it, or, in a `register` table, to
    /// [`Table::put_if_context`].
    pub context: Context,
    /// Number of replicas that answered.
    pub answered: u8,
    /// Whether replicas differed, so that read repair was needed.
    pub repaired: bool,
    /// Coordinator, attempts and time.
    pub service: Service,
}

impl Reading {
    /// Whether the key has no live value.
    pub fn is_absent(&self) -> bool {
        self.siblings.is_empty()
    }

    /// The value, if there is exactly one.
    pub fn single(&self) -> Option<&Value> {
        match self.siblings.as_slice() {
            [value] => Some(value),
            _ => None,
        }
    }
}

impl Reading {
    fn new(got: Got, service: Service) -> Self {
        Self {
            siblings: got.siblings.into_iter().map(Value::from).collect(),
            context: Context::from_bytes(got.context),
            answered: got.answered,
            repaired: got.repaired,
            service,
        }
    }
}

/// Identifies a write; no other write has the same dot (*dotted version vectors*, Preguiça et al. 2012). An
/// idempotent write that was sent again may be stored under a second dot as well.
///
/// ```
/// # quoit_sandbox::with_table(async |carts| {
/// let first = carts.replace("alice", "3 apples").await?;
/// let second = carts.replace("alice", "2 apples").await?;
/// assert_ne!(first.dot, second.dot);
/// // The time of a value shows which write it is from.
/// let reading = carts.get("alice").await?;
/// assert_eq!(reading.single().unwrap().written, second.dot.time);
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Dot {
    /// The actor: a random number under which a node coordinates writes of one part of the ring. It changes at
    /// least whenever the node starts.
    pub actor: u64,
    /// Time of the write, later than everything that its writer and its coordinator had seen.
    pub time: HybridTime,
}

/// The result of a successful write or delete.
///
/// ```
/// # quoit_sandbox::with_table(async |carts| {
/// use quoit_client::Context;
///
/// let written = carts.put("alice", "3 apples", &Context::none()).await?;
/// assert_eq!(written.acknowledged, 1);
/// // The same writer can replace its value without reading it first.
/// carts.put("alice", "2 apples", &written.context).await?;
/// assert_eq!(carts.get("alice").await?.siblings.len(), 1);
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Written {
    /// Covers what this write has replaced. Without other siblings it covers the write itself too, so that the same
    /// writer can replace its value without reading it. If the key has values that the writer has not seen, this is
    /// the context that was passed in: read the key before the next write.
    pub context: Context,
    /// The dot of this write.
    pub dot: Dot,
    /// Number of replicas that acknowledged.
    pub acknowledged: u8,
    /// Coordinator, attempts and time.
    pub service: Service,
}

impl Written {
    pub(crate) fn new(written: quoit_protocol::Written, service: Service) -> Self {
        let (actor, time) = written.dot;
        Self {
            context: Context::from_bytes(written.context),
            dot: Dot { actor, time },
            acknowledged: written.acknowledged,
            service,
        }
    }
}

/// A read in progress. With a session, it includes the key and the versions that the session has seen.
#[derive(Debug)]
pub(crate) struct BegunGet {
    submission: Submission,
    of_session: Option<(TableId, Key, Seen)>,
}

impl Table {
    pub(crate) fn new(
        driver: Arc<DriverHandle>,
        definition: quoit_ring::Table,
        profile: Profile,
    ) -> Self {
        Self {
            driver,
            definition: Arc::new(definition),
            follows_name: false,
            profile,
            repeats: None,
        }
    }

    /// The table's name.
    pub fn name(&self) -> &str {
        &self.definition.name
    }

    /// Id, name and options of the table when this handle was created. [`Table::levels`] returns the current
    /// levels.
    pub fn definition(&self) -> &quoit_ring::Table {
        &self.definition
    }

    /// Returns a handle that uses this profile. Settings that the profile leaves open stay as they are. A handle is
    /// cheap, so one may be created for a single call:
    ///
    /// ```
    /// # quoit_sandbox::with_table(async |carts| {
    /// use quoit_client::{Level, Profile};
    ///
    /// let fast = Profile::new().read_level(Level::One);
    /// let reading = carts.with_profile(&fast).get("alice").await?;
    /// assert_eq!(reading.service.level, Level::One);
    /// # Ok(()) });
    /// ```
    pub fn with_profile(&self, profile: &Profile) -> Self {
        Self { profile: profile.clone().or(&self.profile), ..self.clone() }
    }

    /// Sets the level of reads.
    pub fn with_read_level(mut self, level: Level) -> Self {
        self.profile.read_level = Some(level);
        self
    }

    /// Sets the level of writes.
    pub fn with_write_level(mut self, level: Level) -> Self {
        self.profile.write_level = Some(level);
        self
    }

    /// Sets the timeout: each request completes within this time.
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.profile.timeout = Some(timeout);
        self
    }

    /// Sets the time to live of written values (whole milliseconds, at least 1).
    pub fn with_ttl(mut self, ttl: Duration) -> Self {
        self.profile = self.profile.ttl(ttl);
        self
    }

    /// Sets when written values expire: see [`Profile::expiry`].
    pub fn with_expiry(mut self, expiry: Expiry) -> Self {
        self.profile = self.profile.expiry(expiry);
        self
    }

    /// Whether a write may be done twice: see [`Profile::idempotent`].
    pub fn idempotent(mut self, idempotent: bool) -> Self {
        self.profile.idempotent = Some(idempotent);
        self
    }

    /// The levels of reads and of writes. Levels that this handle does not set are those of the table, as of the
    /// newest record that this client knows.
    pub fn levels(&self) -> (Level, Level) {
        let record = self.driver.record();
        let newest = self.definition_in(&record).unwrap_or(&self.definition);
        let read = self.profile.read_level.unwrap_or(newest.options.read_level);
        (read, self.profile.write_level.unwrap_or(newest.options.write_level))
    }

    /// Reads a key.
    ///
    /// ```
    /// # quoit_sandbox::with_table(async |carts| {
    /// carts.replace("alice", "3 apples").await?;
    /// let reading = carts.get("alice").await?;
    /// assert_eq!(reading.single().unwrap().bytes, "3 apples");
    /// # Ok(()) });
    /// ```
    pub async fn get(&self, key: impl IntoKey) -> Result<Reading, ReadError> {
        self.end_get(self.begin_get(key.into_key())).await
    }

    pub(crate) fn begin_get(&self, key: Key) -> Result<BegunGet, ReadError> {
        let (table, at_least, of_session) = match &self.profile.session {
            Some(session) => {
                let table = self.present_id();
                let seen = session.seen(table, &key);
                (table, seen.clone(), Some((table, key.clone(), seen)))
            }
            None => (self.definition.id, Seen::default(), None),
        };
        let submission = self.read(Request::new(Get { head: Head::of(table), key, at_least }))?;
        Ok(BegunGet { submission, of_session })
    }

    pub(crate) async fn end_get(
        &self,
        begun: Result<BegunGet, ReadError>,
    ) -> Result<Reading, ReadError> {
        let BegunGet { mut submission, of_session } = begun?;
        let done = submission.wait(self.name()).await?;
        let (level, _) = self.levels();
        match done.answer {
            Answer::Got(got) => {
                if let (Some(session), Some((table, key, asked))) =
                    (&self.profile.session, of_session)
                {
                    session.on_read(table, key, &asked, &got.context);
                }
                Ok(Reading::new(got, Service::new(done.service, level, done.took)))
            }
            other => unreachable!("a get is answered with `Got`, not {other:?}"),
        }
    }

    /// Reads the items of a partition key, ascending by sort key, page by page. See also [`Pages::descending`].
    ///
    /// ```
    /// # quoit_sandbox::with_table(async |diary| {
    /// use quoit_client::ScanRange;
    ///
    /// for day in ["1", "2", "3"] {
    ///     diary.replace(("alice", day), "rain").await?;
    /// }
    /// let range = ScanRange { from: "2".into(), to: Some("3".into()), limit: None };
    /// let items = diary.scan("alice", range).collect().await?;
    /// assert_eq!((items.len(), &items[0].key.sort[..]), (1, &b"2"[..]));
    /// # Ok(()) });
    /// ```
    pub fn scan(&self, partition: impl KeyPart, range: ScanRange) -> Pages {
        Pages::scan(self.clone(), partition.into_bytes(), range)
    }

    pub(crate) fn read(&self, request: Request) -> Result<Submission, ReadError> {
        self.driver
            .submit(self.directed(request), self.profile.read_level, &self.profile)
            .map_err(|error| ReadError::from_session(error, self.name()))
    }
}
