//! `quoit up --datacenters` with `--distance`: what consistency levels cost.

use std::time::{Duration, Instant};

use quoit_client::{Context, Level, Profile};
use quoit_sandbox::Up;

use crate::cluster;

/// Far above the time that a write takes on a busy host.
const DISTANCE: Duration = Duration::from_millis(500);
/// Number of keys that are written.
const KEYS: usize = 12;

/// How long a write to each key takes for a client in the first datacenter, in ascending order.
fn write_times(up: &Up, level: Level) -> Vec<Duration> {
    let client = up.client();
    let table = client.table("t").expect("it was made");
    let table = table.with_profile(&Profile::new().write_level(level));
    let write = |key: usize| {
        let began = Instant::now();
        table.put(format!("key {key}"), "value", &Context::none()).expect("all are up");
        began.elapsed()
    };
    let mut times: Vec<_> = (0..KEYS).map(write).collect();
    times.sort();
    client.close();
    times
}

#[test]
fn no_write_to_both_datacenters_is_faster_than_their_distance() {
    let distance = DISTANCE / 5;
    let up = cluster().nodes(2).datacenters(2).distance(distance).start();
    up.run(&["tables", "create", "t"]);
    assert!(write_times(&up, Level::All)[0] >= distance);
    up.stop();
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn only_writes_that_wait_for_another_datacenter_take_the_distance() {
    let up = cluster().nodes(6).datacenters(2).distance(DISTANCE).start();
    up.run(&["tables", "create", "t"]);
    let nodes = up.nodes_of(&["status"]);
    let places: Vec<_> = nodes.iter().map(|node| node["datacenter"].as_str()).collect();
    assert_eq!(places, ["dc1", "dc1", "dc1", "dc2", "dc2", "dc2"].map(Some));

    for level in [Level::One, Level::LocalQuorum] {
        let near = write_times(&up, level);
        assert!(near[KEYS / 2] < DISTANCE, "{level}: {near:?}");
    }
    // Each key has three replicas in each datacenter, so more than half of all are never in one.
    std::thread::scope(|scope| {
        for level in [Level::Quorum, Level::EachQuorum, Level::All] {
            let up = &up;
            scope.spawn(move || {
                let far = write_times(up, level);
                assert!(far[0] >= DISTANCE, "{level}: {far:?}");
            });
        }
    });
    up.stop();
}
