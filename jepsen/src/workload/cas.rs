//! Registers in a `register` table: reads, plain writes, and compare-and-sets of the value that any process
//! has met last. So most conditions are true, and processes compete for the others.
//!
//! Each value is written once, and nothing is deleted. So no state of a key comes back, and a
//! compare-and-set that is sent again cannot be done twice, however late a node receives it.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use fastrand::Rng;

use super::allocation::Allocation;
use super::change;
use super::request::{Completion, Request};
use crate::history::Value;

/// Percentages of reads and plain writes. The rest are compare-and-sets.
const READS_PERCENT: u8 = 35;
const WRITES_PERCENT: u8 = 15;

/// The value of each key that any process has met last. All processes share it.
#[derive(Debug, Default)]
pub(super) struct LastValues(Mutex<BTreeMap<i64, i64>>);

impl LastValues {
    pub(super) fn get(&self, key: i64) -> Option<i64> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&key).copied()
    }

    /// Remembers what the key held after a request, if the completion tells it.
    pub(super) fn note(&self, request: &Request, completion: &Completion) {
        if let Some(held) = change::held(request, completion).and_then(Value::as_int) {
            self.set(request.key, held);
        }
    }

    fn set(&self, key: i64, value: i64) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(key, value);
    }
}

pub(super) fn next(allocation: &Allocation, last: &LastValues, random: &mut Rng) -> Request {
    let key = allocation.key(random);
    match random.u8(..100) {
        draw if draw < READS_PERCENT => Request::read(key),
        draw if draw < READS_PERCENT + WRITES_PERCENT => {
            Request { f: "write", key, value: Value::Int(allocation.unique()) }
        }
        _ => change::compare_and_set(key, last.get(key), Some(allocation.unique())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compare_and_sets_expect_the_value_that_was_met_last() {
        let (allocation, last) = (Allocation::new(1, i64::MAX, 0, 1), LastValues::default());
        let mut random = Rng::with_seed(1);
        let mut expected = || {
            let drawn = (0..100).map(|_| next(&allocation, &last, &mut random));
            let compared = drawn.filter(|request| request.f == "cas");
            let mut expected: Vec<Value> =
                compared.filter_map(|request| Some(request.value.as_list()?[0].clone())).collect();
            expected.dedup();
            expected
        };
        assert_eq!(expected(), [Value::Nil]);
        last.set(0, 7);
        assert_eq!(expected(), [Value::Int(7)]);
    }
}
