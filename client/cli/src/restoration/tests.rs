use std::sync::Mutex;

use quoit_client::{FailureCode, HybridTime, Trail};
use quoit_ring::WallTime;

use super::*;

/// A time that these tests do not live to see, in milliseconds since 1970.
const FAR_MS: u64 = 1 << 47;

/// A key of a table in memory. Its contexts are the number of writes that they cover.
#[derive(Default)]
struct Memory {
    held: Mutex<Vec<Value>>,
    /// The expiry of each write that was done.
    stated: Mutex<Vec<Expiry>>,
    keeps_latest: bool,
    /// Whether the first write is done twice.
    repeats_first: bool,
    /// The number of siblings from which writes are refused that add one.
    siblings_max: Option<usize>,
    /// Whether the table is overloaded, for each of the next writes, from the last one to the first.
    overloads: Mutex<Vec<bool>>,
}

impl Target for Memory {
    fn keeps_siblings(&self) -> bool {
        !self.keeps_latest
    }

    async fn get(&self, _key: &Key) -> Result<(Vec<Value>, Context), WriteError> {
        let writes = u8::try_from(self.stated.lock().unwrap().len()).expect("tests are short");
        Ok((self.held.lock().unwrap().clone(), Context::from_bytes(vec![writes])))
    }

    async fn put(
        &self,
        _key: &Key,
        value: StoredValue,
        context: &Context,
    ) -> Result<bool, WriteError> {
        if self.overloads.lock().unwrap().pop() == Some(true) {
            let (code, message) = (FailureCode::Overloaded, "try again later".to_owned());
            return Err(WriteError::Refused { code, message, trail: Trail::default() });
        }
        let mut stated = self.stated.lock().unwrap();
        let covered = context.as_bytes().first().copied().unwrap_or_default();
        let mut held = self.held.lock().unwrap();
        let replaces = held.iter().any(|value| value.written.0 <= u64::from(covered));
        if !replaces && self.siblings_max.is_some_and(|most| held.len() >= most) {
            return Err(WriteError::TooManySiblings { message: "too many".to_owned() });
        }
        held.retain(|value| !self.keeps_latest && value.written.0 > u64::from(covered));
        stated.push(value.expiry);
        let at = |ms| Some(HybridTime::at(WallTime(ms)));
        let expires = match value.expiry {
            Expiry::Never => None,
            Expiry::AtMs(at_ms) => at(at_ms),
            Expiry::AfterMs(ttl_ms) => at(now_ms() + ttl_ms),
            Expiry::TableDefault => None,
        };
        let value = Value { bytes: value.bytes, expires, written: HybridTime(stated.len() as u64) };
        let is_repeated = self.repeats_first && stated.len() == 1;
        if is_repeated {
            held.push(value.clone());
        }
        held.push(value);
        Ok(is_repeated)
    }
}

fn value(bytes: &'static str, expiry: Expiry) -> StoredValue {
    StoredValue { bytes: bytes.into(), expiry }
}

/// Restores the values once. Returns whether anything was written.
fn replace(nodes: &KnownNodes, memory: &Memory, values: &[StoredValue]) -> bool {
    let key = Key { partition: "k".into(), sort: Bytes::new() };
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let replaced = runtime.block_on(nodes.replace(memory, &key, values, !memory.keeps_latest));
    replaced.expect("memory takes all")
}

/// The values that the key holds, with their times of expiry.
fn held(memory: &Memory) -> Vec<(Bytes, Option<u64>)> {
    let held = memory.held.lock().unwrap();
    held.iter().map(|it| (it.bytes.clone(), it.expires.map(|time| time.wall().0))).collect()
}

fn found(bytes: &'static str, expires_ms: Option<u64>) -> (Bytes, Option<u64>) {
    (bytes.into(), expires_ms)
}

#[test]
fn siblings_come_back_each_with_its_own_expiry_and_a_second_time_nothing_is_written() {
    let (nodes, memory) = (KnownNodes::default(), Memory::default());
    replace(&nodes, &memory, &[value("older", Expiry::Never)]);
    let values = [
        value("a", Expiry::Never),
        value("a", Expiry::AtMs(FAR_MS)),
        value("b", Expiry::AtMs(FAR_MS + 1)),
    ];
    assert!(replace(&nodes, &memory, &values));
    let expected = [found("a", None), found("a", Some(FAR_MS)), found("b", Some(FAR_MS + 1))];
    assert_eq!(held(&memory), expected);
    assert!(!replace(&nodes, &memory, &values));
    let later = [value("a", Expiry::Never), value("a", Expiry::AtMs(FAR_MS + 1))];
    assert!(replace(&nodes, &memory, &later), "one sibling less, and another expiry");
    assert_eq!(held(&memory), [found("a", None), found("a", Some(FAR_MS + 1))]);
}

#[test]
fn a_sibling_that_was_sent_twice_does_not_stay_twice() {
    let memory = Memory { repeats_first: true, ..Memory::default() };
    let values = [value("a", Expiry::Never), value("b", Expiry::Never)];
    assert!(replace(&KnownNodes::default(), &memory, &values));
    assert_eq!(held(&memory), [found("a", None), found("b", None)]);
}

#[test]
fn a_key_keeps_its_values_if_the_nodes_refuse_the_number_or_the_size_of_its_siblings() {
    let values = ["a", "b", "c", "d"].map(|bytes| value(bytes, Expiry::Never));
    for limits in [
        Limits { siblings_max: 3, ..Limits::default() },
        Limits { set_bytes_max: 3, ..Limits::default() },
    ] {
        let nodes = KnownNodes { limits, ..KnownNodes::default() };
        let memory = Memory { siblings_max: Some(3), ..Memory::default() };
        replace(&nodes, &memory, &[value("present", Expiry::Never)]);
        let key = Key { partition: "k".into(), sort: Bytes::new() };
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        assert!(runtime.block_on(nodes.replace(&memory, &key, &values, true)).is_err());
        assert!(held(&memory).contains(&found("present", None)), "{limits:?}");
    }
}

#[test]
fn expired_values_are_left_out() {
    let memory = Memory::default();
    let values = [value("a", Expiry::AtMs(1)), value("b", Expiry::AtMs(FAR_MS))];
    assert!(replace(&KnownNodes::default(), &memory, &values));
    assert_eq!(held(&memory), [found("b", Some(FAR_MS))]);
    assert!(!replace(&KnownNodes::default(), &memory, &values[..1]));
    assert_eq!(held(&memory).len(), 1, "what the key holds stays");
}

#[test]
fn a_clock_that_is_ahead_of_the_nodes_shortens_no_life() {
    let nodes = KnownNodes { lead_ms: 7_200_000, ..KnownNodes::default() };
    let memory = Memory::default();
    assert!(replace(&nodes, &memory, &[value("a", Expiry::AtMs(now_ms() - 3_600_000))]));
    assert_eq!(held(&memory).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_overloaded_table_is_waited_for_and_gets_each_sibling_once() {
    let (key, values) = (Key { partition: "k".into(), sort: Bytes::new() }, ["a", "b"]);
    let values = values.map(|bytes| value(bytes, Expiry::Never));
    for (count, is_done) in [(50, true), (1_000, false)] {
        let overloads = [vec![true; count], vec![false]].concat().into();
        let memory = Memory { overloads, ..Memory::default() };
        let replaced = KnownNodes::default().replace_patiently(&memory, &key, &values, false).await;
        assert_eq!(replaced.is_ok(), is_done);
        assert_eq!(held(&memory) == [found("a", None), found("b", None)], is_done);
    }
}
