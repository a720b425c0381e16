//! A call may be made again if a node has counted it as in doubt, and has named it in its log. For each such line, the history gets a
//! further operation of unknown outcome. So the checkers stay exact for all other calls.

use std::cell::Cell;
use std::collections::BTreeMap;

use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::history::{Operation, Process};

/// The first number of the processes with these operations.
const PROCESS_FROM: i64 = 1 << 40;

tokio::task_local! {
    static REPEATED: Cell<Option<u64>>;
}

/// Runs an operation. Also returns the name of its call, if it has repeated one.
pub(crate) async fn with_name<T>(operation: impl Future<Output = T>) -> (T, Option<u64>) {
    REPEATED.scope(Cell::new(None), async { (operation.await, REPEATED.with(Cell::get)) }).await
}

/// Notes that the running operation repeats a call. Its name is derived as the nodes derive it.
pub(super) fn note_repeated(invocation: &str, client: &str, operation: &str, body: &str) {
    let body = xxh3_128(body.as_bytes()).to_le_bytes();
    let parts = [invocation.as_bytes(), client.as_bytes(), operation.as_bytes(), &body];
    let id = xxh3_128(&parts.join(&b'\n')) | 1;
    let _ = REPEATED.try_with(|name| name.set(Some(xxh3_64(&id.rotate_left(64).to_le_bytes()))));
}

/// The calls that a node's log names.
pub(crate) fn logged(log: &str) -> impl Iterator<Item = u64> {
    log.lines().filter_map(|line| {
        u64::from_str_radix(line.split_once(" is in doubt")?.0.rsplit(' ').next()?, 16).ok()
    })
}

/// Adds the operations for these doubts. `invocations` has the index of each repeated call.
pub(crate) fn allow(
    history: &mut Vec<Operation>,
    invocations: &BTreeMap<u64, usize>,
    doubts: &[u64],
) {
    for (process, name) in (PROCESS_FROM..).zip(doubts) {
        let invocation = invocations.get(name).map(|index| history[*index].clone());
        history.extend(invocation.map(|it| Operation { process: Process::Client(process), ..it }));
    }
    history.sort_by_key(|line| line.index);
    history.iter_mut().enumerate().for_each(|(index, line)| line.index = index);
}
