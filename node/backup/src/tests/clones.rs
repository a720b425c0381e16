//! A cluster and its clones, which back up to the same destination.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quoit_ring::backup::{BackupChange, BackupTime, LineageChange};
use quoit_ring::{ClusterRecord, NodeId, WallTime};

use super::N1;
use super::world::{KEEP_SECONDS, World};
use crate::claims::{Claimant, Cluster, announce};
use crate::{BackupError, Heir, Series, Wanted, find};

const LATEST: Wanted = Wanted { time: None, allows_missing: false };

/// Voters that decide each change at once.
struct Voters {
    record: RefCell<ClusterRecord>,
    are_away: bool,
    /// Runs after the next change, before the node goes on.
    meanwhile: RefCell<Option<Box<dyn FnOnce()>>>,
}

impl Voters {
    fn of(record: &ClusterRecord) -> Self {
        Self { record: record.clone().into(), are_away: false, meanwhile: RefCell::default() }
    }

    fn decide(&self, change: &BackupChange) {
        let next = self.record.borrow().with_backups(change, WallTime(0)).expect("it is possible");
        self.record.replace(next);
    }
}

impl Cluster for Voters {
    fn record_when(&self, _: &dyn Fn(&ClusterRecord) -> bool, _: Duration) -> Arc<ClusterRecord> {
        Arc::new(self.record.borrow().clone())
    }

    fn change(&self, change: LineageChange) -> Result<(), String> {
        if self.are_away {
            return Err("no majority".to_owned());
        }
        self.decide(&BackupChange::Lineage(change));
        self.meanwhile.take().into_iter().for_each(|work| work());
        Ok(())
    }
}

/// One history of the cluster.
struct Twin {
    world: World,
    voters: Voters,
    sites: BTreeMap<NodeId, u64>,
    /// By node and branch.
    claimants: BTreeMap<(NodeId, u64), RefCell<Claimant>>,
}

impl Twin {
    /// A cluster with one backup of an earlier release, and one with a claim.
    fn original() -> Self {
        let world = super::backed_up();
        let sites = world.ids().into_iter().map(|id| (id, 1)).collect();
        let mut twin =
            Self { voters: Voters::of(&world.record), world, sites, claimants: [].into() };
        twin.back_up();
        twin
    }

    /// A clone whose nodes have this site.
    fn copied(&self, site: u64) -> Self {
        let mut world = World::new(1, false);
        (world.bucket, world.now) = (self.world.bucket.clone(), self.world.now);
        let sites = world.ids().into_iter().map(|id| (id, site)).collect();
        Self { world, voters: Voters::of(&self.voters.record()), sites, claimants: [].into() }
    }

    /// Writes, and makes the next backup.
    fn back_up(&mut self) -> BackupTime {
        self.world.follow(self.voters.record.borrow().clone());
        (0..5).for_each(|_| self.world.write());
        let time = self.world.make_parts();
        for id in self.world.ids().repeat(4) {
            let (site, voters) = (self.sites[&id], &self.voters);
            let _ = announce(voters, id, site);
            self.world.follow(voters.record.borrow().clone());
            let (series, branch) = (self.world.series(), self.branch());
            let claimant = self.claimants.entry((id, branch));
            let claimant =
                claimant.or_insert_with(|| Claimant::new(id, site, branch, branch).into());
            let claim = || claimant.borrow_mut().claim(&series, voters, Some(time));
            self.world.work_under(id, &series, &claim);
        }
        time
    }

    fn branch(&self) -> u64 {
        self.voters.record.borrow().backup_lineage().branch
    }

    /// The series and the backup that a restore into this cluster takes.
    fn restored(&self, wanted: Wanted) -> Result<(String, BackupTime), BackupError> {
        let (record, now) = (self.voters.record(), BackupTime(u64::MAX / 2));
        let heir = Heir { ring_key: record.ring_key, lineage: record.backup_lineage().clone() };
        let all = Series::find_in(&self.world.bucket.shared(), &self.world.protection, None)?;
        let [series] = &heir.choose(all, wanted, now)?.series[..] else { panic!("no choice") };
        Ok((series.name().to_owned(), find(series, wanted, now)?.0.time))
    }

    fn assert_restores(&self, time: BackupTime) {
        let own = self.world.series().name().to_owned();
        assert_eq!(self.restored(LATEST).expect("it has a backup"), (own, time));
    }
}

#[test]
fn a_copy_of_the_directories_changes_nothing_in_the_series_of_its_original() {
    let mut original = Twin::original();
    let (series, shared) = (original.world.series().name().to_owned(), original.world.now);
    let bucket = original.world.bucket.clone();
    let before = (bucket.paths(&series), bucket.uploads(&series));
    let mut clone = original.copied(2);
    clone.world.now.0 += 10 * KEEP_SECONDS;
    let of_clone = clone.back_up();
    assert_eq!((bucket.paths(&series), bucket.uploads(&series)), before);
    clone.assert_restores(of_clone);
    original.assert_restores(shared);
    let of_original = original.back_up();
    assert_eq!(original.branch(), 0);
    original.assert_restores(of_original);
    original.world.restore(of_original);
    let earlier = clone.restored(Wanted { time: Some(shared), ..LATEST });
    assert_eq!(earlier.expect("it is from before the copy"), (series, shared));
    assert!(clone.restored(Wanted { time: Some(of_original), ..LATEST }).is_err());
}

#[test]
fn an_exact_image_leaves_the_series_once_the_original_has_made_a_backup() {
    let mut original = Twin::original();
    let mut clone = original.copied(1);
    let time = original.back_up();
    assert_eq!(clone.back_up(), time);
    assert!(original.branch() == 0 && clone.branch() != 0);
    [&original, &clone].iter().for_each(|twin| twin.assert_restores(time));
    original.world.restore(time);
}

#[test]
fn an_original_restores_nothing_of_an_exact_image_that_has_gone_on_in_its_place() {
    let mut original = Twin::original();
    let shared = original.world.now;
    let mut clone = original.copied(1);
    let time = clone.back_up();
    original.assert_restores(shared);
    assert_eq!(original.back_up(), time);
    assert_ne!(original.branch(), clone.branch());
    [&original, &clone].iter().for_each(|twin| twin.assert_restores(time));
    original.world.restore(time);
}

#[test]
fn a_cluster_restores_no_series_that_has_only_backups_of_its_clone() {
    let original = Twin::original();
    let mut clone = original.copied(1);
    clone.world.now.0 += 10 * KEEP_SECONDS;
    clone.back_up();
    let refusal = original.restored(LATEST).expect_err("the shared backups have expired");
    assert!(refusal.to_string().contains("--series"), "{refusal}");
}

#[test]
fn of_two_images_that_claim_at_the_same_moment_at_most_one_goes_on() {
    let original = Twin::original();
    let (first, second) = (original.copied(1), original.copied(1));
    let claim =
        |twin: &Twin| Claimant::new(N1, 1, 0, 0).claim(&twin.world.series(), &twin.voters, None);
    let rival = move || assert!(claim(&second).is_ok());
    first.voters.meanwhile.replace(Some(Box::new(rival)));
    assert!(matches!(claim(&first), Err(BackupError::Abandoned)));
    assert_ne!(first.branch(), 0);
}

#[test]
fn restarts_new_disks_and_a_stopped_schedule_keep_the_series() {
    let mut twin = Twin::original();
    let policy = twin.world.record.backup_schedule().expect("scheduled").policy.clone();
    for (id, site) in twin.world.ids().repeat(3).into_iter().zip(2..) {
        twin.sites.insert(id, site);
        twin.claimants.clear();
        twin.voters.decide(&BackupChange::Stop);
        assert_eq!(twin.voters.record().backup_schedule(), None);
        twin.voters.decide(&BackupChange::Schedule(policy.clone()));
        let time = twin.back_up();
        assert_eq!(twin.branch(), 0);
        twin.assert_restores(time);
    }
    assert_eq!(twin.world.bucket.paths("/claims/").len(), 1);
    assert!(twin.voters.record().backup_lineage().claims().len() <= 14);
}

#[test]
fn without_the_voters_only_a_process_that_has_had_a_claim_writes() {
    let mut original = Twin::original();
    let mut clone = original.copied(1);
    (original.voters.are_away, clone.voters.are_away) = (true, true);
    let before = original.world.bucket.paths("/");
    clone.back_up();
    assert_eq!(original.world.bucket.paths("/"), before);
    let time = original.back_up();
    original.assert_restores(time);
}

#[test]
fn backups_go_on_while_the_record_cannot_have_claims() {
    let world = super::backed_up();
    let voters = Voters { are_away: true, ..Voters::of(&world.record) };
    assert!(!voters.record().is_upgraded());
    let claimed = Claimant::new(N1, 1, 0, 0).claim(&world.series(), &voters, None);
    assert!(matches!(claimed, Ok(None)));
}
