//! The part of a schedule that uses volumes. It has a random stream of its own, so the rest of a schedule is the same without it.

use quoit_core::random::Random;

use super::{Delays, Schedule, narrow, stream};

/// A table of volumes, and what servers and operators do with it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Volumes {
    /// N, and the number of replicas in each datacenter unless all have N.
    pub replicas: (u8, Vec<u8>),
    /// When a snapshot of the cluster is made, in milliseconds after the start of the load.
    pub backup_ms: u64,
    /// The operations, ascending by time.
    pub operations: Vec<VolumeOperation>,
}

/// A process that uses the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VolumeOperation {
    /// Milliseconds after the start of the load.
    pub at_ms: u64,
    /// Number of the operation. It determines the client, the names of new images, and the requests of a server.
    pub id: u32,
    /// Chooses among the images that exist then; 0 is the first volume.
    pub choice: usize,
    /// What is done.
    pub action: VolumeAction,
    /// How the process is delayed.
    pub delays: Delays,
}

/// What a process does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeAction {
    /// Takes a volume over and makes this number of requests. With `true`, it then stops in order; otherwise it crashes.
    Serve(u32, bool),
    /// Makes a snapshot of a volume, and reads it.
    Snapshot,
    /// Reads a snapshot.
    Read,
    /// Makes a volume from a snapshot.
    Clone,
    /// Deletes any image but the first volume.
    Delete,
    /// Deletes the dead pieces.
    Collect,
}

impl Volumes {
    /// Draws one operation in about `every_ms`.
    pub(super) fn draw(
        schedule: &Schedule,
        replicas: (u8, Vec<u8>),
        (length_ms, every_ms): (u64, u64),
    ) -> Self {
        let mut random = stream(schedule.seed, "volumes", 0);
        let (mut operations, mut at_ms) = (Vec::new(), 0);
        while at_ms < length_ms {
            let action = match if operations.is_empty() { 0 } else { random.below(16) } {
                0..=4 => VolumeAction::Serve(narrow(3 + random.below(60)), random.below(4) == 0),
                5..=7 => VolumeAction::Snapshot,
                8 | 9 => VolumeAction::Read,
                10 => VolumeAction::Clone,
                11 | 12 => VolumeAction::Delete,
                _ => VolumeAction::Collect,
            };
            let (id, choice) = (
                narrow(1 + operations.len() as u64),
                (random.below(2) * random.below(100)) as usize,
            );
            operations.push(VolumeOperation {
                at_ms,
                id,
                choice,
                action,
                delays: draw_delays(&mut random),
            });
            at_ms += random.below(2 * every_ms);
        }
        Self { replicas, backup_ms: random.below(length_ms), operations }
    }
}

fn draw_delays(random: &mut Random) -> Delays {
    match random.below(8) {
        0 => Delays { dies_after: Some(random.below(60)), ..Delays::default() },
        // The third request writes the catalog of a snapshot, or seals a cut.
        1 | 2 => {
            Delays { stalls_at: Some(2), most_ms: 200 + random.below(1_500), ..Delays::default() }
        }
        3..=5 => Delays {
            one_in: 4 << random.below(3),
            most_ms: 30 << random.below(7),
            ..Delays::default()
        },
        _ => Delays::default(),
    }
}
