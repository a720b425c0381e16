//! The tables of all interfaces grow with their cluster, unless their N was named.

use std::io::{Read, Write};
use std::net::TcpStream;

use quoit_sandbox::{Up, until, wanted};

use crate::cluster;

fn run(up: &Up, line: &str) -> String {
    up.run(&Vec::from_iter(line.split(' ')))
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn tables_without_a_named_n_get_three_replicas_and_the_status_reports_them_until_then() {
    let launcher = cluster().vnodes(16);
    let up = launcher.nodes(1).start();
    for line in [
        "tables create chosen --n 1",
        "tables create plain",
        "tables create items --key id:S",
        "buckets create bucket",
        "volume create volume --size 1G",
    ] {
        run(&up, line);
    }
    (0..10).for_each(|key| drop(run(&up, &format!("put plain k{key} v"))));
    let (mut stream, mut answer) = (TcpStream::connect(up.http_address(0)).unwrap(), String::new());
    let request = "PUT /v1/tables/by-http HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    stream.write_all(request.as_bytes()).unwrap();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 201"), "{answer}");
    up.stop();

    let up = launcher.nodes(3).start();
    let replicas = || {
        let tables = up.json(&["tables"])["tables"].as_array().expect("a list").clone();
        Vec::from_iter(tables.iter().map(|table| table["n"].as_u64().expect("a number")))
    };
    // A program may create its tables at each start.
    run(&up, "tables create plain");
    for (at, name) in [(1, "plain"), (2, "items"), (3, "bucket"), (4, "volume"), (5, "by-http")] {
        until(name, || {
            let problems = up.json(&["status"])["problems"].to_string();
            let replicas = replicas();
            assert!(replicas[at] == 3 || problems.contains(name), "{replicas:?}: {problems}");
            wanted(replicas, |it| it[at] == 3)
        });
    }
    assert_eq!(replicas(), [1, 3, 3, 3, 3, 3]);
    until("no problem is left", || wanted(run(&up, "status"), |it| it.contains("no problems")));
    up.kill("n3");
    (0..10).for_each(|key| assert_eq!(run(&up, &format!("get plain k{key}")), "v"));
}
