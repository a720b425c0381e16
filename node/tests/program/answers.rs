//! What each front end answers to each failure. `answers.txt` has the list; programs rely on every line of it.

use std::process::ExitCode;

use quoit_cli::CommandError;
use quoit_client::feed::WatchError;
use quoit_client::index::IndexError;
use quoit_client::objects::{BucketError, ObjectError};
use quoit_client::tracking::Phase;
use quoit_client::transaction::{TransactionError, UnfitTransaction};
use quoit_client::{
    ConditionError, ConflictPolicy, DatacenterError, EditError, Exceeded, FailureCode, Level,
    OperationError, ReadError, SchemaError, TableChangeError, TableError, TableId, TableOptions,
    Trail, WriteError,
};
use quoit_dynamodb::answer_to as dynamodb;
use quoit_http::answer_to as http;
use quoit_s3::answer_to as s3;
use quoit_volumes::Error as VolumeError;

/// All ways in which a request can fail, with their names.
fn failures() -> Vec<(String, OperationError)> {
    use FailureCode::*;
    let trail = || Trail { attempts: 1, ..Trail::default() };
    let refused = |failure| OperationError::Refused { failure, trail: trail() };
    let of_client = [
        ("Overloaded", OperationError::Overloaded { in_flight_max: 1 }),
        ("TooLarge", OperationError::TooLarge { what: "the key", bytes: 2, bytes_max: 1 }),
        ("Level", OperationError::Level(Level::Exactly(9).required(1).expect_err("too many"))),
        ("UnknownTable", OperationError::UnknownTable(TableId(1))),
        ("Timeout", OperationError::Timeout { trail: trail() }),
        ("Unreachable", OperationError::Unreachable { trail: trail() }),
        ("Unknown", OperationError::Unknown { acknowledged: 1, required: 2, trail: trail() }),
        ("Damaged", OperationError::Damaged { trail: trail() }),
        ("NoDatacenter", OperationError::Datacenter(DatacenterError::Unknown { name: "d".into() })),
        (
            "DatacenterAway",
            OperationError::Datacenter(DatacenterError::Unreachable { name: "d".into() }),
        ),
    ];
    let mut all = Vec::from(of_client.map(|(name, error)| (name.to_owned(), error)));
    for code in [
        WrongConfiguration,
        Overloaded,
        UnknownTable,
        Invalid,
        NotServing,
        Unavailable,
        TooManySiblings,
        Protocol,
        Conflict,
        TimeAhead,
        Forbidden,
    ] {
        all.push((
            format!("Refused:{code:?}"),
            refused(quoit_session::own_refusal(code, String::new())),
        ));
    }
    let table = quoit_ring::Table::new(TableId(1), "t", TableOptions::default());
    for limit in [Exceeded::Rate, Exceeded::Bytes] {
        all.push((
            format!("Quota:{limit:?}"),
            refused(quoit_session::own_refusal(Overloaded, limit.message(&table))),
        ));
    }
    all
}

fn exit(error: impl Into<CommandError>) -> String {
    let code = error.into().exit_code();
    (0..6).find(|it| ExitCode::from(*it) == code).expect("a known code").to_string()
}

fn line(call: &str, failure: &str, [exit, http, dynamodb, s3, nbd]: [&str; 5]) -> String {
    format!("{call:7}{failure:27}{exit:5}{http:20}{dynamodb:32}{s3:20}{nbd}\n")
}

fn of_read(name: &str, it: &ReadError) -> String {
    line("read", name, [&exit(it.clone()), &http(it.clone()), &dynamodb(it.clone()), "-", "-"])
}

fn of_write(name: &str, it: &WriteError) -> String {
    let dynamodb = dynamodb(EditError::Write(it.clone()));
    line("write", name, [&exit(it.clone()), &http(it.clone()), &dynamodb, "-", "-"])
}

fn of_table(name: &str, it: &TableChangeError) -> String {
    line(
        "table",
        name,
        [&exit(it.clone()), &http(it.clone()), &dynamodb(it.clone()), &s3(it.clone()), "-"],
    )
}

fn of_object(name: &str, it: &ObjectError) -> String {
    let nbd = quoit_nbd::errno_of(&it.clone().into()).to_string();
    line("object", name, [&exit(it.clone()), &http(it.clone()), "-", &s3(it.clone()), &nbd])
}

fn of_watch(name: &str, it: &WatchError) -> String {
    line("watch", name, [&exit(it.clone()), &http(it.clone()), &dynamodb(it.clone()), "-", "-"])
}

fn of_condition(name: &str, it: &ConditionError) -> String {
    line("if", name, [&exit(it.clone()), &http(it.clone()), "-", "-", "-"])
}

fn of_edit(name: &str, it: &EditError) -> String {
    line("edit", name, [&exit(it.clone()), &http(it.clone()), &dynamodb(it.clone()), "-", "-"])
}

fn of_transaction(name: &str, it: &TransactionError) -> String {
    line("steps", name, [&exit(it.clone()), &http(it.clone()), &dynamodb(it.clone()), "-", "-"])
}

/// The answers of DynamoDB depend on the index, so the tests of its queries have them.
fn of_index(name: &str, it: &IndexError) -> String {
    line("index", name, [&exit(it.clone()), &http(it.clone()), "-", "-", "-"])
}

fn of_bucket(name: &str, it: &BucketError) -> String {
    line("bucket", name, [&exit(it.clone()), "-", "-", &s3(it.clone()), "-"])
}

fn of_volume(name: &str, it: &VolumeError) -> String {
    let nbd = quoit_nbd::errno_of(it).to_string();
    line("volume", name, [&exit(quoit_nbd::failure(it.clone())), "-", "-", "-", &nbd])
}

/// The lines of some variants of an error.
macro_rules! lines {
    ($line:ident, $error:ident: $($variant:ident $(($field:expr))? $({$($fields:tt)*})?),*) => {
        &[$($line(stringify!($variant), &$error::$variant $(($field))? $({$($fields)*})?)),*].concat()
    };
}

#[test]
fn each_failure_has_its_answer_in_each_front_end() {
    let mut text = line("call", "failure", ["exit", "HTTP", "DynamoDB", "S3", "NBD"]);
    for (name, error) in failures() {
        text += &of_read(&name, &ReadError::from_session(error.clone(), "t"));
        text += &of_write(&name, &WriteError::from_session(error.clone(), "t"));
        text += &of_table(&name, &TableChangeError::from_session(error.clone(), "t"));
        text += &of_object(&name, &ObjectError::of_last_step(error.into()));
    }
    let name = || "a".to_owned();
    text += lines!(of_read, ReadError: Closed);
    text += lines!(of_write, WriteError: Closed, Context { table: name(), policy: ConflictPolicy::Latest });
    text += lines!(of_table, TableChangeError: Closed, Exists, SchemaChanged, Full, Schema(SchemaError::DefaultTtl));
    text += lines!(of_object, ObjectError: Invalid(name()), NoObject, ConditionFalse, NoUpload, NoPart(1), PartOrder);
    text += lines!(of_object, ObjectError: PartTooSmall(1), NotEmpty, Contended, Missing("a"), Unreadable("a"));
    text +=
        lines!(of_watch, WatchError: CursorExpired, FeedEnded, OtherTable, OtherScope, BeyondEnd);
    text += lines!(of_volume, VolumeError: Invalid(name()), NotFound(name()), Exists(name()), InUse(name()), Closed);
    text += lines!(of_volume, VolumeError: ReadOnly, BeyondEnd, Fenced, Full, Stalled, Missing);
    let phase = Phase::Filling;
    text += lines!(of_watch, WatchError: NoFeed { table: name() }, NotActive { phase });
    text += lines!(of_index, IndexError: Unknown { table: name(), name: name(), known: vec![] });
    text += lines!(of_index, IndexError: NotActive { name: name(), phase });
    let unknown = TableError::Unknown { name: name(), known: vec![] };
    text += lines!(of_bucket, BucketError: Table(unknown), NoBucket { name: name() }, Read(ReadError::Closed));
    let id = "1".repeat(48).parse().expect("an id");
    let closed = || WriteError::Closed;
    text += lines!(of_condition, ConditionError: NotPromised { table: name(), why: name() });
    text += lines!(of_condition, ConditionError: Unknown { id, error: closed() });
    text += lines!(of_edit, EditError: ConditionFalse { item: None }, Invalid { reason: name() });
    text +=
        lines!(of_edit, EditError: ItemsLost { is_done: false }, Unknown { id, error: closed() });
    let id = "1".repeat(56).parse().expect("an id");
    text += lines!(of_transaction, TransactionError: Refused(vec![]), Mismatch, Overtaken { rounds: 9 });
    text += lines!(of_transaction, TransactionError: Unfit(UnfitTransaction::TooLarge(9)), Invalid { reason: name() });
    text += lines!(of_transaction, TransactionError: NotRegister { table: name(), policy: ConflictPolicy::Latest });
    text += lines!(of_transaction, TransactionError: Unknown { id, error: closed() }, Write(closed()), Read(ReadError::Closed));
    assert!(text == include_str!("answers.txt"), "the answers are now:\n{text}");
}
