//! A process that serves, copies or deletes a volume, and records what it is told.

use std::cell::{RefCell, RefMut};
use std::ops::Range;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use futures_util::future::{Either, join, select};
use quoit_objects::Cluster;
use quoit_volumes::{Device, Error, REGION_BYTES, SECTOR_BYTES, Tuning, Volumes};

use super::TABLE;
use crate::invariants::volumes::{Contents, Copy, History, SECTORS, Service};
use crate::plan::{VolumeAction, VolumeOperation};
use crate::world::tasks::Link;

/// The offset of the first sector that is used. Half of them are in the first region, and half in the second one.
const FIRST_BYTES: u64 = REGION_BYTES - SECTORS as u64 / 2 * SECTOR_BYTES;
/// Maximum number of attempts without faults.
const ATTEMPTS_MAX: u32 = 30;

pub(super) struct User {
    pub(super) link: Arc<Link>,
    pub(super) volumes: Volumes,
    pub(super) history: Rc<RefCell<History>>,
    pub(super) names: Rc<RefCell<Vec<String>>>,
}

impl User {
    pub(super) async fn carry_out(
        &self,
        VolumeOperation { id, choice, action, .. }: VolumeOperation,
    ) {
        let choose = |is_fit: fn(&String) -> bool| {
            let fit = Vec::from_iter(
                [TABLE.to_owned()].into_iter().chain(self.names.borrow().clone()).filter(is_fit),
            );
            fit.get(choice % fit.len().max(1)).cloned().unwrap_or_default()
        };
        let (volume, snapshot) = (choose(|it| !it.contains('@')), choose(|it| it.contains('@')));
        let outcome = match action {
            VolumeAction::Serve(requests, closes) => {
                self.serve(&volume, 1_000 * id..1_000 * id + requests, closes).await.map(drop)
            }
            VolumeAction::Snapshot => self.snapshot(volume.clone(), &id.to_string()).await,
            VolumeAction::Read => self.read_snapshot(&snapshot).await.map(drop),
            VolumeAction::Clone => {
                let name = format!("clone{id}");
                self.history().origins.insert(name.clone(), snapshot.clone());
                self.volumes
                    .clone_image(&snapshot, &name)
                    .await
                    .map(|_| self.names.borrow_mut().push(name))
            }
            VolumeAction::Delete => {
                let name = choose(|it| it != TABLE);
                self.volumes
                    .delete(&name, true)
                    .await
                    .map(|_| self.names.borrow_mut().retain(|it| *it != name))
            }
            VolumeAction::Collect => self.volumes.collect().await.map(drop),
        };
        self.link.log(format!("VOLUMES {id} ({volume}, {snapshot}) ends: {outcome:?}"));
        self.history()
            .checks
            .prefixes
            .expect(outcome != Err(Error::Missing), || format!("operation {id} misses a piece"));
    }

    pub(super) async fn create(&self, name: &str) -> Result<(), Error> {
        self.volumes.create(name, 2 * REGION_BYTES).await.map(drop)
    }

    /// Takes a volume over, and makes a request for each stamp. Returns the contents that it has found.
    pub(super) async fn serve(
        &self,
        name: &str,
        stamps: Range<u32>,
        closes: bool,
    ) -> Result<Contents, Error> {
        let began_us = self.link.now_us();
        self.with_device(name, async |device| {
            let (key, opening) =
                ((name.to_owned(), device.image().generation), began_us..self.link.now_us());
            let found = contents(device).await?;
            self.history().services.insert(
                key.clone(),
                Service { states: vec![(0, found)], flushes: Vec::new(), opening },
            );
            for stamp in stamps {
                self.link.sleep(self.below(2) * self.below(100)).await;
                self.request(device, &key, stamp).await?;
            }
            if closes {
                device.close().await?;
                self.note_flush(&key);
            }
            Ok(found)
        })
        .await
    }

    async fn request(&self, device: &Device, key: &(String, u32), stamp: u32) -> Result<(), Error> {
        let (_, before) = *self.service(key).states.last().expect("a server has found a state");
        let (found, after) = match self.below(10) {
            0 => return device.flush().await.map(|()| self.note_flush(key)),
            1 => (contents(device).await, before),
            2 => {
                let (found, after) =
                    join(contents(device), self.write(device, key, before, stamp)).await;
                (found, after?)
            }
            kind => {
                return self
                    .write(device, key, before, if kind == 3 { 0 } else { stamp })
                    .await
                    .map(drop);
            }
        };
        let found = found?;
        let is_right = (0..SECTORS).all(|at| [before[at], after[at]].contains(&found[at]));
        self.history()
            .checks
            .prefixes
            .expect(is_right, || format!("{key:?} reads {found:?}, and has written {before:?}"));
        Ok(())
    }

    /// Gives some sectors a stamp, and returns the contents afterwards.
    async fn write(
        &self,
        device: &Device,
        key: &(String, u32),
        mut contents: Contents,
        stamp: u32,
    ) -> Result<Contents, Error> {
        let (start, count) = (self.below(SECTORS as u64), 1 + self.below(2) * self.below(10));
        let sectors = start as usize..SECTORS.min((start + count) as usize);
        contents[sectors.clone()].fill(stamp);
        // Zeros in place of zeros change nothing, so even a fenced server may acknowledge them.
        let unchanged = self.service(key).states.last().copied().filter(|it| it.1 == contents);
        self.service(key).states.push(unchanged.unwrap_or((self.link.now_us(), contents)));
        let (offset, is_durable) = (FIRST_BYTES + start * SECTOR_BYTES, self.below(6) == 0);
        let data = Vec::from_iter(sectors.map(|at| sector(at, stamp))).concat();
        match stamp == 0 && self.below(4) > 0 {
            true => device.write_zeros(offset, data.len() as u64, is_durable).await?,
            false => device.write(offset, &data, is_durable).await?,
        }
        if is_durable {
            self.note_flush(key);
        }
        Ok(contents)
    }

    fn note_flush(&self, key: &(String, u32)) {
        let service = &mut *self.service(key);
        service.flushes.push((self.link.now_us(), service.states.len() - 1));
    }

    async fn snapshot(&self, volume: String, name: &str) -> Result<(), Error> {
        let full_name = format!("{volume}@{name}");
        let copy = Copy {
            volume: volume.clone(),
            generation: None,
            making: self.link.now_us()..u64::MAX,
            readings: Vec::new(),
        };
        self.history().snapshots.insert(full_name.clone(), copy);
        let generation = Some(self.volumes.snapshot(&volume, name).await?.generation);
        self.history()
            .snapshots
            .entry(full_name.clone())
            .and_modify(|it| (it.generation, it.making.end) = (generation, self.link.now_us()));
        self.names.borrow_mut().push(full_name.clone());
        self.read_snapshot(&full_name).await.map(drop)
    }

    pub(super) async fn read_snapshot(&self, name: &str) -> Result<Contents, Error> {
        let (generation, found) = self.read(name).await?;
        self.history().snapshots.entry(name.to_owned()).and_modify(|copy| {
            copy.generation.get_or_insert(generation);
            copy.readings.push(found);
        });
        Ok(found)
    }

    /// Opens an image, and returns its generation and its contents.
    pub(super) async fn read(&self, name: &str) -> Result<(u32, Contents), Error> {
        self.with_device(name, async |device| {
            Ok((device.image().generation, contents(device).await?))
        })
        .await
    }

    /// Opens an image for a function. The server crashes when that returns.
    pub(super) async fn with_device<T>(
        &self,
        name: &str,
        work: impl AsyncFnOnce(&Device) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let cached_keys_max = [0, 50, 1_000][self.below(3) as usize];
        let tuning = Tuning {
            block_sectors: 4,
            rewrite_pieces: 4,
            cached_keys_max,
            collect_s: self.below(3),
            patience_s: 8,
            salvages: false,
        };
        let device = self.volumes.open(name, true, tuning).await?;
        let (running, working) = (pin!(device.run()), pin!(work(&device)));
        let Either::Right((outcome, _)) = select(running, working).await;
        outcome
    }

    /// Repeats something that must succeed, because there are no faults.
    pub(super) async fn insist<T>(&self, attempt: impl AsyncFn() -> Result<T, Error>) -> Option<T> {
        let mut outcome = attempt().await;
        for _ in 1..ATTEMPTS_MAX {
            if outcome.as_ref().is_err_and(Error::is_transient) {
                self.link.sleep(2_000).await;
                outcome = attempt().await;
            }
        }
        self.history()
            .checks
            .prefixes
            .expect(outcome.is_ok(), || format!("without any fault: {:?}", outcome.as_ref().err()));
        outcome.ok()
    }

    pub(super) fn history(&self) -> RefMut<'_, History> {
        self.history.borrow_mut()
    }

    fn service(&self, key: &(String, u32)) -> RefMut<'_, Service> {
        RefMut::map(self.history(), |it| {
            it.services.get_mut(key).expect("a server is listed before its first request")
        })
    }

    fn below(&self, end: u64) -> u64 {
        self.link.random() as u64 % end
    }
}

/// Reads all sectors. One with wrong bytes gets a stamp that no write has.
async fn contents(device: &Device) -> Result<Contents, Error> {
    let bytes = device.read(FIRST_BYTES, SECTORS as u64 * SECTOR_BYTES).await?.concat();
    Ok(std::array::from_fn(|at| {
        let found = &bytes[at * SECTOR_BYTES as usize..][..SECTOR_BYTES as usize];
        let stamp = u32::from_be_bytes(*found.first_chunk().expect("a sector is longer"));
        if found == sector(at, stamp) { stamp } else { u32::MAX }
    }))
}

/// The bytes of the sector with an index and a stamp.
pub(super) fn sector(at: usize, stamp: u32) -> Vec<u8> {
    [stamp, stamp.min(at as u32)].map(u32::to_be_bytes).concat().repeat(SECTOR_BYTES as usize / 8)
}
