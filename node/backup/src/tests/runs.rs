//! Seeded runs: writes, backups, faults of the bucket, crashes, wiped disks, and changes of members and tables, in any order.
//!
//! `QUOIT_BACKUP_SEEDS=1000 cargo test -p quoit-backup runs` plays more seeds. `QUOIT_BACKUP_FROM` is the first one.

use std::collections::BTreeSet;

use quoit_ring::backup::{BackupChange, BackupTime};
use quoit_ring::layout::{Change, Staged, apply, plan};
use quoit_ring::{Level, NodeId};

use super::world::{KEEP_SECONDS, Random, World, member};
use crate::series::Folder;
use crate::verify;

const SEEDS: u64 = 8;
const STEPS: usize = 400;

/// A run, and the backups that it has seen complete since the last damage.
struct Run {
    world: World,
    promised: BTreeSet<BackupTime>,
    last_id: u64,
}

#[test]
fn complete_backups_can_be_restored_and_stay_until_they_expire() {
    let number = |name, default| std::env::var(name).map_or(default, |it| it.parse().expect(name));
    let seeds = number("QUOIT_BACKUP_SEEDS", SEEDS);
    let first = number("QUOIT_BACKUP_FROM", 0);
    let (mut completed, mut departed) = (0, 0);
    for seed in first..first + seeds {
        eprintln!("seed {seed}");
        let mut run =
            Run { world: World::new(seed, seed % 4 == 3), promised: BTreeSet::new(), last_id: 6 };
        for _ in 0..STEPS {
            completed += run.step();
        }
        run.finish();
        departed += run.world.record.layout.map_or(0, |layout| layout.former.len());
    }
    assert!(completed as u64 > 3 * seeds && departed > 0, "{completed} backups, {departed} leaves");
}

impl Run {
    /// Returns the number of backups that have become complete.
    fn step(&mut self) -> usize {
        let world = &mut self.world;
        let id = world.random.pick(&world.ids()).expect("a member");
        match world.random.below(100) {
            0..20 => (0..3).for_each(|_| world.write()),
            20..35 => world.now.0 += 2,
            35..40 => world.ids().into_iter().for_each(|id| world.tick(id)),
            40..55 => world.tick(id),
            55..75 => {
                let crashes = world.random.below(8) == 0;
                let requests = if crashes { world.random.below(40) as u64 } else { u64::MAX };
                world.bucket.set_chaos(Some((Random(world.random.0), requests)));
                world.work(id);
                world.bucket.set_chaos(None);
                if crashes {
                    let now = world.now;
                    world.node(id).restart(now);
                }
                return self.check();
            }
            75..78 => {
                world.bucket.deliver_one(&mut world.random);
                return self.check();
            }
            78..81 => world.compact(id),
            81..91 => self.change_members(id),
            91..94 => self.recover(),
            94 => self.change_tables(),
            95 => world.follow(
                world.record.with_backups(&BackupChange::Request, world.now.wall()).expect("valid"),
            ),
            96 => self.damage(),
            fault if world.nodes.values().all(|node| node.counts()) => match fault {
                97 => world.wipe(id),
                98 => world.node(id).is_cut_off = true,
                _ => world.node(id).is_stopped = true,
            },
            _ => {}
        }
        0
    }

    /// Restores the backups that have become complete, and requires that no other has gone too early.
    fn check(&mut self) -> usize {
        let complete = BTreeSet::from_iter(self.world.complete());
        for time in self.promised.difference(&complete) {
            let is_expired =
                self.world.now.since(*time) > KEEP_SECONDS && Some(time) < complete.last();
            assert!(is_expired, "{time:?} is no longer complete at {:?}", self.world.now);
        }
        let new =
            complete.difference(&self.promised).inspect(|it| self.world.restore(**it)).count();
        self.promised = complete;
        new
    }

    /// Damages or removes an object, which a verification then finds.
    fn damage(&mut self) {
        let world = &mut self.world;
        // An old deletion of a mark could remove the new one. The damage is then unknown again, until the next verification.
        world.bucket.deliver_all();
        // A verification reads only the files that a manifest names. Others may belong to a part that is being uploaded.
        let (series, mut paths) = (world.series(), world.bucket.paths("/manifests/"));
        for node in series.nodes().expect("no faults") {
            let times = series.times(node).expect("no faults").into_iter();
            for part in times.filter_map(|time| series.get_part(node, time).ok()) {
                paths.extend(part.objects().map(|(it, _)| series.path(node, Folder::Files, &it)));
            }
        }
        let present = world.bucket.paths("/");
        paths.retain(|path| present.contains(path));
        let Some(path) = world.random.pick(&paths) else { return };
        if world.random.below(2) == 0 {
            world.bucket.damage(&path)
        } else {
            world.bucket.remove(&path)
        }
        verify(&series, None, &mut |_| Ok(())).expect("no faults");
        self.promised = world.check().into_iter().collect();
    }

    /// Ends the fault of a node. A wiped one gets the writes of the other replicas.
    fn recover(&mut self) {
        let world = &mut self.world;
        for id in world.ids() {
            if world.node(id).is_refilling {
                let all = world.nodes.values().flat_map(|node| node.data.iter().copied());
                let own =
                    all.filter(|at| world.record.has_seat(id, world.writes[*at].vnode)).collect();
                world.node(id).data = own;
            }
            let (now, node) = (world.now, world.node(id));
            if node.is_stopped {
                node.restart(now);
            }
            (node.is_refilling, node.is_cut_off, node.is_stopped) = (false, false, false);
        }
        world.follow(world.record.clone());
    }

    fn change_tables(&mut self) {
        let world = &mut self.world;
        let mut record = world.record.clone();
        if record.tables.len() > 1 && world.random.below(2) == 0 {
            record.tables.remove(world.random.below(record.tables.len()));
            record.epoch.0 += 1;
            return world.follow(record);
        }
        let kinds = [(2, Level::All), (3, Level::All), (3, Level::LocalQuorum)];
        let (replication, level) = world.random.pick(&kinds).expect("some");
        world.create_table(replication, level);
    }

    /// Takes the next step of a join or a leave, or begins one.
    fn change_members(&mut self, id: NodeId) {
        let (record, world) = (self.world.record.clone(), &mut self.world);
        let after = |record, change| apply(&record, &change);
        let moves = record.running_moves().filter(|it| record.is_next(it.vnode, it.seat));
        let is_leaving = |id: &NodeId| record.layout.as_ref().is_some_and(|it| it.is_leaving(*id));
        if let Some(it) = world.random.pick(&Vec::from_iter(moves)) {
            let source = it.source.expect("no datacenter is added");
            if !world.node(source).counts() || !world.node(it.learner).counts() {
                return;
            }
            let enter = Change::Enter(vec![(it.planned(), it.configuration)]);
            let Ok(joint) = after(record.clone(), enter) else { return };
            let finish = Change::Finish(vec![(it.vnode, joint.configuration(it.vnode))]);
            world.follow(after(joint, finish).expect("the move has been entered"));
            let data = std::mem::take(&mut world.node(source).data).into_iter();
            let (moved, kept): (BTreeSet<_>, _) =
                data.partition(|at| world.writes[*at].vnode == it.vnode);
            world.node(it.learner).data.extend(moved);
            world.node(source).data = kept;
            world.compact(source);
        } else if let Some(leaver) = world.ids().into_iter().find(is_leaving) {
            let change = match record.voters.contains(&leaver) {
                true => Change::Voters(voters_without(&world.ids(), leaver)),
                false => Change::Depart(leaver),
            };
            if world.nodes.values().all(|node| node.counts()) {
                world.follow(after(record.clone(), change).expect("the node owns nothing"));
            }
        } else {
            let datacenter = record.datacenter(id).expect("a member");
            let near = record.members.iter().filter(|it| it.zone.datacenter == datacenter).count();
            self.last_id += 1;
            let staged = [match near > 3 && (near > 4 || world.random.below(2) == 0) {
                true => Staged::Leave(id),
                false => Staged::Join(member(self.last_id, datacenter)),
            }];
            let record = after(record.clone(), Change::Stage(staged.to_vec())).expect("possible");
            let plan = plan(&record, &staged).expect("possible");
            world.follow(after(record, Change::Apply(plan)).expect("a valid plan"));
        }
    }

    /// Without faults, the next backup is complete, and in the end the bucket holds nothing else.
    fn finish(&mut self) {
        self.recover();
        self.world.bucket.deliver_all();
        self.check();
        let world = &mut self.world;
        world.ids().into_iter().for_each(|id| world.compact(id));
        let time = world.back_up();
        world.now.0 += 3_600;
        world.work_until_idle();
        assert_eq!(world.check(), [time]);
        let listed = crate::inventory(&world.series()).expect("no faults").backups;
        let [last] = &listed[..] else { panic!("{listed:?}") };
        assert_eq!(last.nodes, world.ids());
        assert_eq!(world.bucket.paths("/").len(), last.files as usize + last.nodes.len());
    }
}

/// An odd number of members.
fn voters_without(members: &[NodeId], leaver: NodeId) -> Vec<NodeId> {
    let others = members.iter().copied().filter(|id| *id != leaver);
    others.take(quoit_ring::voter_count(members.len() - 1)).collect()
}
