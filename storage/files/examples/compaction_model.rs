//! Replays flushes and compactions on file lists without files, and measures the choice of a job:
//! `cargo run --release -p quoit-storage-files --example compaction_model -- GIB...`.
//!
//! For each size of the data, random overwrites of three times this size are flushed in memtables of 128 MiB. The jobs that are
//! due run after every eight flushes. The time grows with the square of the size: 400 GiB take some seconds.

use std::time::{Duration, Instant};

use quoit_storage::compaction::model::Model;

const FLUSH_BYTES: u64 = 128 << 20;
const FLUSHES_PER_ROUND: u64 = 8;

fn main() {
    for argument in std::env::args().skip(1) {
        let gib: u64 = argument.parse().expect("each argument is a size in GiB");
        let (data_bytes, flushes) = (gib << 30, 3 * (gib << 30) / FLUSH_BYTES);
        let mut model = Model::new(data_bytes, FLUSH_BYTES);
        let (mut choices, mut file_bytes_max) = (Vec::<Duration>::new(), 0);
        for round in 0..flushes / FLUSHES_PER_ROUND {
            (0..FLUSHES_PER_ROUND).for_each(|_| model.flush());
            if round % 8 == 0 {
                file_bytes_max = file_bytes_max.max(model.file_bytes());
            }
            loop {
                let began = Instant::now();
                let job = model.next_job();
                choices.push(began.elapsed());
                let Some(job) = job else { break };
                model.merge(&job);
            }
        }
        choices.sort_unstable();
        println!(
            "{gib} GiB: each byte written {:.1} times, up to {} runs, files up to {:.2} times the data, {} files at the end; \
             a choice takes {:.1?} (median), {:.1?} (p99)",
            model.written_bytes as f64 / (flushes * FLUSH_BYTES) as f64,
            model.runs_max,
            file_bytes_max as f64 / data_bytes as f64,
            model.family.files().len(),
            choices[choices.len() / 2],
            choices[choices.len() * 99 / 100],
        );
    }
}
