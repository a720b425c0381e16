//! A bucket in memory, whose requests fail, take effect late, or take effect twice.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use super::world::Random;
use crate::bucket::{Bucket, Entries, Source};
use crate::error::BackupError;
use crate::sealing::Sink;

/// What can happen to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// It fails, and has no effect.
    Lost,
    /// It takes effect, but seems to fail.
    Unanswered,
    /// It fails, and takes effect later.
    Late,
    /// It succeeds, and takes effect again later.
    Repeated,
    /// The server refuses it.
    Denied,
    /// All of the object but its last byte arrives.
    Cut,
}

/// A path with its new content; `None` for a deletion.
type Change = (String, Option<Vec<u8>>);

/// Clones share the objects.
#[derive(Clone, Default)]
pub(super) struct MemoryBucket(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    objects: BTreeMap<String, Vec<u8>>,
    uploads: Vec<String>,
    reads: usize,
    delayed: Vec<Change>,
    /// The faults of the requests with a method and a text in their paths.
    script: Vec<(&'static str, &'static str, Fault)>,
    /// Draws faults, and the number of requests after which the node crashes.
    chaos: Option<(Random, u64)>,
}

impl MemoryBucket {
    pub(super) fn shared(&self) -> Arc<dyn Bucket> {
        Arc::new(self.clone())
    }

    pub(super) fn script<const N: usize>(&self, script: [(&'static str, &'static str, Fault); N]) {
        self.lock().script = script.into();
    }

    /// Lets some requests fail at random, and all after the first `requests`. `None` ends this.
    pub(super) fn set_chaos(&self, chaos: Option<(Random, u64)>) {
        self.lock().chaos = chaos;
    }

    /// The paths that contain a text.
    pub(super) fn paths(&self, text: &str) -> Vec<String> {
        self.lock().objects.keys().filter(|path| path.contains(text)).cloned().collect()
    }

    pub(super) fn uploads(&self, text: &str) -> usize {
        self.lock().uploads.iter().filter(|path| path.contains(text)).count()
    }

    pub(super) fn reads(&self) -> usize {
        self.lock().reads
    }

    /// Flips a bit.
    pub(super) fn damage(&self, path: &str) {
        let mut inner = self.lock();
        let object = inner.objects.get_mut(path).expect("the object exists");
        let at = object.len() / 2;
        object[at] = object[at].wrapping_add(1);
    }

    pub(super) fn remove(&self, path: &str) {
        self.lock().apply((path.to_owned(), None));
    }

    pub(super) fn deliver_one(&self, random: &mut Random) {
        let mut inner = self.lock();
        if !inner.delayed.is_empty() {
            let at = random.below(inner.delayed.len());
            let change = inner.delayed.remove(at);
            inner.apply(change);
        }
    }

    pub(super) fn deliver_all(&self) {
        let mut inner = self.lock();
        std::mem::take(&mut inner.delayed).into_iter().for_each(|change| inner.apply(change));
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().expect("no test has failed with the lock")
    }

    fn change(&self, method: &str, change: Change) -> Result<(), BackupError> {
        let mut inner = self.lock();
        let fault = inner.fault(method, &change.0);
        if matches!(fault, Some(Fault::Late | Fault::Repeated)) {
            inner.delayed.push(change.clone());
        }
        if matches!(fault, None | Some(Fault::Unanswered | Fault::Repeated)) {
            inner.apply(change);
        }
        outcome(fault)
    }
}

impl Inner {
    fn apply(&mut self, (path, content): Change) {
        self.uploads.extend(content.is_some().then(|| path.clone()));
        match content {
            Some(content) => self.objects.insert(path, content),
            None => self.objects.remove(&path),
        };
    }

    fn fault(&mut self, method: &str, path: &str) -> Option<Fault> {
        let Some((random, requests)) = &mut self.chaos else {
            return self
                .script
                .iter()
                .find(|it| it.0 == method && path.contains(it.1))
                .map(|it| it.2);
        };
        if *requests == 0 {
            return Some(Fault::Lost);
        }
        *requests -= 1;
        // Most requests only read. If they failed as often, no node would get as far as a deletion.
        let odds = if matches!(method, "PUT" | "DELETE") { 24 } else { 400 };
        let faults = [Fault::Lost, Fault::Unanswered, Fault::Late, Fault::Repeated];
        faults.get(random.below(odds)).copied()
    }
}

fn outcome(fault: Option<Fault>) -> Result<(), BackupError> {
    match fault {
        None | Some(Fault::Repeated) => Ok(()),
        Some(Fault::Denied) => {
            Err(BackupError::Denied { place: "memory".to_owned(), answer: "403".to_owned() })
        }
        Some(fault) => Err(BackupError::Unavailable {
            place: "memory".to_owned(),
            reason: format!("{fault:?}"),
        }),
    }
}

impl Bucket for MemoryBucket {
    fn list(&self, folder: &str) -> Result<Entries, BackupError> {
        let mut inner = self.lock();
        outcome(inner.fault("LIST", folder))?;
        let start = if folder.is_empty() { String::new() } else { format!("{folder}/") };
        let (mut objects, mut folders) = (BTreeMap::new(), BTreeSet::new());
        for (path, object) in inner.objects.range(start.clone()..) {
            let Some(rest) = path.strip_prefix(&start) else { break };
            match rest.split_once('/') {
                Some((folder, _)) => drop(folders.insert(folder.to_owned())),
                None => drop(objects.insert(rest.to_owned(), object.len() as u64)),
            }
        }
        Ok(Entries { objects, folders: folders.into_iter().collect() })
    }

    fn get(&self, path: &str, sink: Sink<'_>) -> Result<(), BackupError> {
        self.lock().reads += 1;
        let fault = self.lock().fault("GET", path);
        let is_cut = fault == Some(Fault::Cut);
        outcome(fault.filter(|_| !is_cut))?;
        let object = self.lock().objects.get(path).cloned();
        let object = object.ok_or_else(|| BackupError::Missing(path.to_owned()))?;
        object[..object.len() - usize::from(is_cut)].chunks(37).try_for_each(sink)?;
        outcome(fault)
    }

    fn put(&self, path: &str, source: Source<'_>) -> Result<(), BackupError> {
        let mut object = Vec::new();
        while let Some(mut piece) = source()? {
            object.append(&mut piece);
        }
        self.change("PUT", (path.to_owned(), Some(object)))
    }

    fn delete(&self, path: &str) -> Result<(), BackupError> {
        self.change("DELETE", (path.to_owned(), None))
    }
}
