use super::*;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use quoit_client::Expiry;

use crate::clock::now_ms;
use crate::restoration::StoredValue;

/// A table in memory that takes its time and refuses some keys.
#[derive(Clone, Default)]
struct Memory {
    stored: Arc<Mutex<BTreeMap<Bytes, Bytes>>>,
    in_flight: Arc<Mutex<(usize, usize)>>,
}

impl Destination for Memory {
    fn keeps_siblings(&self) -> bool {
        false
    }

    fn write(
        &self,
        key: Key,
        mut values: Vec<StoredValue>,
    ) -> impl Future<Output = Result<(), WriteError>> + Send + 'static {
        let memory = self.clone();
        let value = values.remove(0).bytes;
        async move {
            {
                let mut in_flight = memory.in_flight.lock().unwrap();
                in_flight.0 += 1;
                in_flight.1 = in_flight.1.max(in_flight.0);
            }
            // Later rows overtake earlier ones.
            for _ in 0..(value.len() % 7) {
                tokio::task::yield_now().await;
            }
            memory.in_flight.lock().unwrap().0 -= 1;
            match &key.partition[..] {
                b"refused" => Err(WriteError::Refused {
                    code: FailureCode::Invalid,
                    message: "no".into(),
                    trail: Default::default(),
                }),
                b"refused too" => Err(WriteError::Read(ReadError::TooLarge {
                    what: "the key",
                    bytes: 2,
                    bytes_max: 1,
                })),
                b"outdated" => Err(WriteError::Refused {
                    code: FailureCode::Protocol,
                    message: "old".into(),
                    trail: Default::default(),
                }),
                b"lost" => Err(WriteError::Unknown {
                    acknowledged: 1,
                    required: 2,
                    trail: Default::default(),
                }),
                _ => {
                    memory.stored.lock().unwrap().insert(key.partition, value);
                    Ok(())
                }
            }
        }
    }
}

fn good(line: u64, key: &str, value: &str) -> Row {
    let key = Key { partition: Bytes::from(key.to_owned()), sort: Bytes::new() };
    let value = StoredValue { bytes: Bytes::from(value.to_owned()), expiry: Expiry::TableDefault };
    Row { line, file_bytes: 10, item: Ok((key, vec![value])) }
}

fn bad(line: u64) -> Row {
    Row { line, file_bytes: 10, item: Err(Malformed::EmptyKey) }
}

fn import(rows: Vec<Row>, on_error: OnError) -> (Result<FileEnd, CommandError>, Tally, Memory) {
    import_with_lead(rows, on_error, 0)
}

fn import_with_lead(
    rows: Vec<Row>,
    on_error: OnError,
    lead_ms: u64,
) -> (Result<FileEnd, CommandError>, Tally, Memory) {
    import_with(rows, on_error, |writer| writer.lead_ms = lead_ms)
}

fn import_with(
    rows: Vec<Row>,
    on_error: OnError,
    adjust: impl Fn(&mut Writer<Memory>),
) -> (Result<FileEnd, CommandError>, Tally, Memory) {
    let memory = Memory::default();
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let end = FileEnd::default();
    let mut writer = Writer::new(memory.clone(), 4, on_error);
    adjust(&mut writer);
    let result = runtime.block_on(async {
        let (sender, receiver) = mpsc::channel(2);
        sender.send(FromReader::Rows(rows)).await.expect("there is room");
        sender.send(FromReader::End(end)).await.expect("there is room");
        writer.run(receiver, &mut Progress::new("test", None)).await
    });
    (result.and_then(|end| writer.conclude(end)), writer.tally, memory)
}

#[test]
fn rows_that_replace_each_other_are_malformed_however_many_keys_a_file_has() {
    let rows = || vec![good(1, "a", "1"), good(2, "b", "2"), good(3, "b", "3"), good(4, "c", "4")];
    let (result, _, memory) = import(rows(), OnError::Stop);
    let error = result.expect_err("line 3 repeats a key").to_string();
    assert!(error.starts_with("line 3: it has the key of an earlier line (b)"), "{error}");
    assert_eq!(memory.stored.lock().unwrap()[&b"b"[..]], "2");
    let (result, ..) = import_with(rows(), OnError::Stop, |it| it.repeats = Repeats::new(1));
    let error = result.expect_err("the end shows it").to_string();
    assert!(
        error.starts_with("line 3 has replaced") && error.contains("--allow repeated-keys"),
        "{error}"
    );
}

#[test]
fn the_last_row_of_a_key_stays_and_the_limit_in_flight_is_kept() {
    let rows = (1..=200)
        .map(|line| good(line, &(line % 5).to_string(), &"x".repeat(300 - line as usize)))
        .collect();
    let (result, tally, memory) =
        import_with(rows, OnError::Stop, |it| it.allowed = vec![Doubt::RepeatedKeys]);
    assert_eq!(result.expect("it is allowed").warnings.json()[0]["count"], 195);
    assert_eq!((tally.lines, tally.written, tally.bytes), (200, 200, 2_000));
    let stored = memory.stored.lock().unwrap();
    let lengths: Vec<_> = stored.values().map(Bytes::len).collect();
    assert_eq!(lengths, [100, 104, 103, 102, 101]);
    let (left, most) = *memory.in_flight.lock().unwrap();
    assert_eq!(left, 0);
    assert!((2..=4).contains(&most), "{most}");
}

#[test]
fn an_import_stops_at_a_malformed_line_after_storing_the_lines_before_it() {
    let rows = vec![good(1, "a", "123456"), good(2, "b", "12345"), bad(3), good(4, "c", "1")];
    let (result, tally, memory) = import(rows, OnError::Stop);
    let error = result.expect_err("line 3 is malformed");
    assert!(error.to_string().starts_with("line 3: its key is empty; the import stopped"));
    assert!(matches!(error, CommandError::BadInput(_)));
    assert_eq!((tally.lines, tally.written, tally.malformed), (3, 2, 1));
    assert_eq!(memory.stored.lock().unwrap().len(), 2);
}

#[test]
fn an_import_stops_at_the_first_of_several_malformed_lines() {
    let rows = vec![good(1, "a", "1"), good(2, "refused", "123456"), bad(3), bad(4)];
    let (result, tally, memory) = import(rows, OnError::Stop);
    let error = result.expect_err("line 2 is refused").to_string();
    assert!(error.starts_with("line 2: the cluster refuses it"), "{error}");
    let lines: Vec<_> = tally.examples.iter().map(|(line, _)| *line).collect();
    assert_eq!((lines, tally.malformed, tally.stopped_at), (vec![2, 3], 2, Some(2)));
    assert_eq!(memory.stored.lock().unwrap().len(), 1);
}

#[test]
fn malformed_and_refused_lines_can_be_skipped_and_counted() {
    let mut rows = vec![good(1, "a", "1"), good(2, "refused", "1"), good(3, "refused too", "1")];
    rows.extend((4..=40).map(bad));
    let (result, tally, _) = import(rows, OnError::Count);
    assert!(result.is_ok());
    assert_eq!((tally.lines, tally.written, tally.malformed), (40, 1, 39));
    assert_eq!(tally.examples.len(), EXAMPLES_MAX);
    assert_eq!(tally.bytes, 400);
}

#[test]
fn an_unknown_outcome_always_stops_the_import() {
    let rows = vec![good(1, "a", "1"), good(2, "lost", "1"), good(3, "b", "1")];
    let (result, tally, _) = import(rows, OnError::Count);
    let error = result.expect_err("the outcome of line 2 is unknown");
    assert!(matches!(error, CommandError::Unknown(_)));
    assert!(error.to_string().starts_with("line 2: "), "{error}");
    assert_eq!((tally.written, tally.malformed), (2, 0));
}

#[test]
fn a_refusal_that_is_not_about_the_row_always_stops_the_import() {
    let rows = vec![good(1, "a", "1"), good(2, "outdated", "1"), good(3, "b", "1")];
    let (result, tally, _) = import(rows, OnError::Count);
    let error = result.expect_err("all rows would be refused").to_string();
    assert!(error.starts_with("line 2: "), "{error}");
    assert_eq!(tally.malformed, 0);
}

#[test]
fn rows_are_written_while_the_reader_waits_for_input() {
    let memory = Memory::default();
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let mut writer = Writer::new(memory.clone(), 4, OnError::Stop);
    let mut progress = Progress::new("test", None);
    let (result, ()) = runtime.block_on(async {
        let (sender, receiver) = mpsc::channel(2);
        let read = async move {
            let rows = FromReader::Rows(vec![good(1, "a", "123")]);
            sender.send(rows).await.expect("there is room");
            for _ in 0..100 {
                tokio::task::yield_now().await;
            }
            assert_eq!(memory.stored.lock().unwrap().len(), 1, "the row waits for others");
            sender.send(FromReader::End(FileEnd::default())).await.expect("there is room");
        };
        futures_util::future::join(writer.run(receiver, &mut progress), read).await
    });
    assert!(result.is_ok());
}

#[test]
fn siblings_need_a_siblings_table_and_expired_items_are_skipped() {
    let (mut siblings, mut expired) = (good(1, "a", "1"), good(2, "b", "1"));
    siblings
        .item
        .as_mut()
        .expect("a good row")
        .1
        .push(StoredValue { bytes: Bytes::new(), expiry: Expiry::Never });
    expired.item.as_mut().expect("a good row").1[0].expiry = Expiry::AtMs(1);
    let (result, tally, memory) = import(vec![siblings, expired], OnError::Count);
    assert!(result.is_ok());
    assert_eq!((tally.written, tally.malformed, tally.expired), (0, 1, 1));
    assert!(tally.examples[0].1.contains("2 siblings"), "{:?}", tally.examples);
    assert!(memory.stored.lock().unwrap().is_empty());
}

#[test]
fn rows_expire_by_the_clock_of_the_cluster() {
    const HOUR_MS: u64 = 3_600_000;
    let rows = [("live", 1), ("expired", 3)].map(|(key, hours_ago)| {
        let mut row = good(1, key, "v");
        row.item.as_mut().expect("a good row").1[0].expiry =
            Expiry::AtMs(now_ms() - hours_ago * HOUR_MS);
        row
    });
    let (_, tally, memory) = import_with_lead(rows.into(), OnError::Stop, 2 * HOUR_MS);
    assert_eq!((tally.written, tally.expired), (1, 1));
    assert!(memory.stored.lock().unwrap().contains_key(&b"live"[..]));
}
