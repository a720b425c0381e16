//! Scans of partitions during writes, in both directions. Every item of a page is judged like a read of its key.

use bytes::Bytes;
use quoit_core::random::Random;
use quoit_protocol::{Head, Scan, ScanDescending};
use quoit_ring::TableId;
use quoit_session::Request;

use super::Action;
use crate::plan::Operation;

/// Draws the next operation.
pub fn action(random: &mut Random) -> Action {
    match random.below(10) {
        0..=3 => Action::Scan,
        4 => Action::Get,
        5..=7 => Action::Replace,
        8 => Action::Put,
        _ => Action::Delete,
    }
}

/// Whether a scan is descending. Like the limit, this follows from the operation's number, so it needs no place in a plan.
pub(crate) fn is_descending(operation: &Operation) -> bool {
    operation.id % 2 == 1
}

/// The request of a scan. One in four asks for fewer items than a partition may have, so that pages end early.
pub(crate) fn request(operation: &Operation, table: TableId) -> Request {
    let scan = Scan {
        head: Head::of(table),
        partition: super::key(operation.key).partition,
        from: Bytes::new(),
        to: None,
        limit: if operation.id % 8 < 2 { 2 } else { 100 },
    };
    if is_descending(operation) { Request::new(ScanDescending(scan)) } else { Request::new(scan) }
}
