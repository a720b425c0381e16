//! What NBD's `proto.md` asks of a server beyond aligned reads and writes.

use std::thread;

use quoit_sandbox::Up;

use super::server::{DISCONNECT, FLUSH, Server, TRIM, WRITE_ZEROES, head};

const NO_HOLE: u8 = 2;
const FAST_ZERO: u8 = 16;
const ENOTSUP: u8 = 95;
const ESHUTDOWN: u8 = 108;

pub(super) fn check(up: &Up) {
    up.run(&["volume", "create", "small", "--size", "1M"]);
    let server = Server::start(up, "small", &["small"]);
    any_bytes_are_read_and_written(&server);
    concurrent_writes_into_one_sector_all_count(&server);
    let server = a_closed_connection_has_been_flushed(up, server);
    a_server_that_stops_says_so(server);
    up.run(&["volume", "delete", "small", "--yes"]);
}

fn any_bytes_are_read_and_written(server: &Server) {
    let mut nbd = server.connect();
    let mut expected = vec![0; 4_096];
    for (offset, length) in [(1, 4_000), (510, 4), (512, 7), (700, 324), (2_000, 1)] {
        let data = Vec::from_iter((0..length).map(|at| (at % 251 + 1) as u8));
        assert_eq!(nbd.write(offset as u64, &data), 0);
        expected[offset..offset + length].copy_from_slice(&data);
    }
    assert_eq!(nbd.ask(TRIM, 1_000, 600), 0);
    expected[1_000..1_600].fill(0);
    for (offset, flags, error) in [(2_500, NO_HOLE, 0), (0, NO_HOLE | FAST_ZERO, ENOTSUP)] {
        let mut request = head(WRITE_ZEROES, offset, 1_000);
        request[5] = flags;
        assert_eq!(nbd.exchange(&request), error);
    }
    expected[2_500..3_500].fill(0);
    for bytes in [0..4_096, 3..5, 511..3_999] {
        assert_eq!(nbd.read(bytes.start as u64, bytes.len()), expected[bytes]);
    }
    assert_eq!(nbd.ask(FLUSH, 0, 0), 0);
}

fn concurrent_writes_into_one_sector_all_count(server: &Server) {
    thread::scope(|scope| {
        for (offset, mut nbd) in (0..).zip([(); 8].map(|()| server.connect())) {
            scope.spawn(move || assert_eq!(nbd.write(offset, &[200]), 0));
        }
    });
    assert_eq!(server.connect().read(0, 8), [200; 8]);
}

/// Kills the server, and returns its successor.
fn a_closed_connection_has_been_flushed(up: &Up, server: Server) -> Server {
    let mut nbd = server.connect();
    assert_eq!(nbd.write(0, &[9; 512]), 0);
    assert!(nbd.is_closed_by(&head(DISCONNECT, 0, 0)));
    drop(server);
    let server = Server::start(up, "small", &["small", "--take-over", "--yes"]);
    assert_eq!(server.connect().read(0, 512), [9; 512]);
    server
}

fn a_server_that_stops_says_so(server: Server) {
    let mut nbd = server.connect();
    let stopping = thread::spawn(move || server.stop());
    let error = std::iter::repeat_with(|| nbd.ask(FLUSH, 0, 0)).find(|error| *error != 0);
    drop(nbd);
    assert_eq!((error, stopping.join().unwrap()), (Some(ESHUTDOWN), Some(0)));
}
