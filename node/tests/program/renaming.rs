//! Renamed, truncated and replaced tables, and the clients that use them meanwhile.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::{join, join_all, join5};
use quoit_client::feed::{Scope, Start};
use quoit_client::index::SortRange;
use quoit_client::objects::Put;
use quoit_client::transaction::{Transaction, TransactionError};
use quoit_client::{
    ChangeId, ConditionError, Context, Profile, ScanRange, Session, Table, WallTime,
};
use quoit_sandbox::{Signal, Up, fails, succeeds, until, until_async};
use serde_json::json;
use tokio::time::timeout;

use crate::cluster;
use crate::point_in_time::now;

fn run(up: &Up, line: &str) -> String {
    up.run(&Vec::from_iter(line.split(' ')))
}

/// Makes a request of each kind that the table has.
async fn use_once(client: &quoit_client::Client, table: &Table, key: String) {
    let name = table.name();
    table.replace(key.clone(), r#"{"user":"ann"}"#).await.expect(name);
    let reading = table.get(key.clone()).await.expect(name);
    table.scan(key.clone(), ScanRange::default()).collect().await.expect(name);
    if name == "ordered" {
        table.range(ScanRange::default()).collect().await.expect(name);
    }
    if matches!(name, "register" | "kept") {
        table.add("sum", 1).await.expect(name);
        client
            .transaction()
            .add(table, format!("{key}/a"), 1)
            .add(table, format!("{key}/b"), -1)
            .run()
            .await
            .expect(name);
    }
    if name == "siblings" {
        table.delete(key, &reading.context).await.expect(name);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn running_clients_follow_truncations_without_an_error() {
    let up = cluster().vnodes(16).start();
    let names = ["latest", "siblings", "register", "kept", "ordered"];
    for options in ["", " --policy siblings", " --policy register", " --recovery 1h", " --ordered"]
        .iter()
        .zip(names)
    {
        run(&up, &format!("tables create {}{}", options.1, options.0));
    }
    let (client, operator) = (up.client_async().await, up.client_async().await);
    let (is_done, rounds) = (&AtomicBool::new(false), &names.map(|_| AtomicU64::new(0)));
    let work = async |(name, rounds): (&str, &AtomicU64)| {
        let table = client
            .table(name)
            .await
            .expect("it was created")
            .with_profile(&Profile::new().session(Session::new()));
        while !is_done.load(Ordering::Relaxed) {
            use_once(&client, &table, format!("key {}", rounds.load(Ordering::Relaxed) % 4)).await;
            rounds.fetch_add(1, Ordering::Relaxed);
        }
    };
    let truncate = async {
        for (name, rounds) in names.iter().zip(rounds).cycle().take(3 * names.len()) {
            let table = operator.table(name).await.expect("it was created");
            table.replace("before", "x").await.expect(name);
            operator.truncate_table(name).await.expect(name);
            assert!(table.get("before").await.expect(name).is_absent());
            let seen = rounds.load(Ordering::Relaxed);
            until_async("the client goes on", async || rounds.load(Ordering::Relaxed) > seen).await;
        }
        is_done.store(true, Ordering::Relaxed);
    };
    join(join_all(names.into_iter().zip(rounds).map(work)), truncate).await;
    up.stop();
}

#[test]
fn an_unanswered_change_follows_its_table_only_if_nothing_of_it_can_be_left() {
    let up = cluster().nodes(1).vnodes(16).start();
    for name in ["emptied", "replaced", "staying", "copy"] {
        run(&up, &format!("tables create {name} --policy register"));
    }
    for name in ["ordered-emptied", "ordered-replaced", "ordered-copy"] {
        run(&up, &format!("tables create {name} --ordered"));
    }
    // The client stands still between the calls of `block_on`.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("ours");
    let client = runtime.block_on(up.client_async());
    let [emptied, replaced, staying] = ["emptied", "replaced", "staying"]
        .map(|name| runtime.block_on(client.table(name)).expect("it was created"));
    let ordered = ["ordered-emptied", "ordered-replaced"]
        .map(|name| runtime.block_on(client.table(name)).expect("it was created"));
    let adding = |table, key| client.transaction().add(table, key, 1);
    let first = adding(&emptied, "first").add(&replaced, "first", 1).add(&staying, "first", 1);
    runtime.block_on(first.run()).expect("the node runs");
    let transactions = [
        adding(&emptied, "alone"),
        adding(&emptied, "reads").get(&staying, "reads"),
        adding(&emptied, "writes").add(&staying, "writes", 1),
        adding(&emptied, "named").idempotency_id("order 7"),
        adding(&replaced, "alone"),
    ];
    let mut outcomes = pin!(join5(
        join_all(transactions.iter().map(Transaction::run)),
        emptied.add("single", 1),
        replaced.add("single", 1),
        replaced.replace("plain", "x"),
        join_all(ordered.iter().map(|it| it.add("single", 1))),
    ));

    up.signal("n1", Signal::STOP);
    let sending = async { timeout(Duration::from_secs(1), &mut outcomes).await };
    runtime.block_on(sending).expect_err("the node stands still");
    up.kill("n1");
    let node = up.serve("n1");
    up.wait_for_states(&["serving"]);
    run(&up, "tables truncate emptied --yes");
    run(&up, "tables truncate copy --yes");
    run(&up, "tables rename copy replaced --replace --yes");
    run(&up, "tables truncate ordered-emptied --yes");
    run(&up, "tables rename ordered-copy ordered-replaced --replace --yes");

    let (transactions, in_emptied, in_replaced, plain, in_ordered) = runtime.block_on(outcomes);
    assert!(matches!(&in_ordered[..], [Ok(1), Err(it)] if it.is_unknown()), "{in_ordered:?}");
    assert!(in_emptied.is_ok() && plain.is_ok(), "{in_emptied:?}, {plain:?}");
    assert!(in_replaced.as_ref().is_err_and(|it| it.class().is_unknown), "{in_replaced:?}");
    let is_unknown = |it| matches!(it, &Err(TransactionError::Unknown { .. }));
    assert!(transactions[..2].iter().all(Result::is_ok), "{transactions:?}");
    assert!(transactions[2..].iter().all(is_unknown), "{transactions:?}");
    assert_eq!(run(&up, "get emptied alone").trim(), "1");
    node.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_its_caller_repeats_is_not_made_again_in_a_copy_of_its_table() {
    let up = cluster().nodes(1).vnodes(16).start();
    let tables = [
        ("restored", "--recovery 1h"),
        ("ordered", "--ordered"),
        ("its-copy", "--ordered"),
        ("emptied", "--policy register"),
        ("renamed", "--policy register"),
    ];
    for (name, options) in tables {
        run(&up, &format!("tables create {name} {options}"));
    }
    let client = up.client_async().await;
    let mut unknown = Vec::new();
    for name in ["restored", "ordered", "emptied", "renamed"] {
        let table = client.table(name).await.expect(name);
        let id = add_without_answer(&up, &table).await;
        table.clone().repeating(id).add("sum", 1).await.expect(name);
        assert_eq!(sum_in(&table).await, 2);
        unknown.push((table, id));
    }
    let [restored, ordered, emptied, renamed] = &unknown[..] else { unreachable!() };

    // A write can count as a quarter of a second later than its dot.
    let last = restored.0.replace("last", "x").await.expect("the node runs");
    let at = WallTime(last.dot.time.wall().0 + 250);
    until("the time has passed", || now() > at);
    up.run(&["restore", "--table", "restored", "--at", &at.utc_text(), "--replace", "--yes"]);
    run(&up, "add its-copy sum 2");
    run(&up, "tables rename its-copy ordered --replace --yes");
    run(&up, "tables truncate emptied --yes");
    run(&up, "add emptied sum 2");
    for (table, id) in [restored, ordered, emptied] {
        let fresh = up.client_async().await.table(table.name()).await.expect("it has the name");
        for table in [table, &fresh] {
            let outcome = table.clone().repeating(*id).add("sum", 1).await;
            let stays_unknown =
                matches!(&outcome, Err(it @ ConditionError::Write(_)) if it.is_unknown());
            assert!(stays_unknown, "{}: {outcome:?}", table.name());
        }
        up.fails(&["add", table.name(), "sum", "1", "--repeats", &id.to_string()], 4, "replaced");
        assert_eq!(sum_in(table).await, 2);
    }

    run(&up, "tables rename renamed other");
    renamed.0.clone().repeating(renamed.1).add("sum", 1).await.expect("the table is the same");
    assert_eq!(sum_in(&renamed.0).await, 2);
    up.stop();
}

/// Adds 1 to the key `sum`, and then 1 more while the only node stands still. Returns the id of the second addition.
async fn add_without_answer(up: &Up, table: &Table) -> ChangeId {
    table.add("sum", 1).await.expect("the node runs");
    up.signal("n1", Signal::STOP);
    let impatient = table.clone().with_timeout(Duration::from_millis(500));
    let outcome = impatient.add("sum", 1).await;
    let Err(ConditionError::Unknown { id, .. }) = outcome else { panic!("{outcome:?}") };
    // In an ordered table, the repetition fails before it sends the change.
    let again = impatient.repeating(id).add("sum", 1).await;
    up.signal("n1", Signal::CONT);
    assert!(matches!(again, Err(ConditionError::Unknown { id: it, .. }) if it == id), "{again:?}");
    id
}

async fn sum_in(table: &Table) -> i64 {
    let reading = table.get("sum").await.expect("the node runs");
    let text = reading.siblings.first().map(|it| String::from_utf8_lossy(&it.bytes).into_owned());
    text.map_or(0, |it| it.parse().expect("it is a sum"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_truncated_table_keeps_its_definition_and_nothing_of_its_data() {
    let up = cluster().nodes(1).vnodes(16).start();
    run(&up, "tables create orders --policy register --feed on --ttl 1h --max-bytes 1G");
    run(&up, "index create orders by-user --partition /user");
    run(&up, "tables create carts --policy siblings");
    let client = up.client_async().await;
    let (orders, carts) = (
        client.table("orders").await.expect("created"),
        client.table("carts").await.expect("created"),
    );
    let photos = client.create_bucket("photos", Default::default()).await.expect("created");
    photos.put("cat", &b"purr"[..], Put::default()).await.expect("written");
    let index = orders.index("by-user").await.expect("it is active");
    let mut watch = orders.watch(Scope::Table, Start::Now).await.expect("the feed is on");
    let order = orders.replace("1", r#"{"user":"ann"}"#).await.expect("written");
    watch.next().await.expect("the write has an event");
    let cart = carts.put("ann", "apples", &Context::none()).await.expect("written");

    up.fails(&["tables", "truncate", "orders"], 2, "its feed will end");
    let before = up.json(&["tables"])["tables"][0].take();
    for table in ["orders", "carts", "photos"] {
        run(&up, &format!("tables truncate {table} --yes"));
    }
    let after = up.json(&["tables"])["tables"][0].take();
    for field in ["table", "n", "policy", "ttl_ms"] {
        assert_eq!(after[field], before[field]);
    }
    assert_eq!(after["quota"]["max_bytes"], before["quota"]["max_bytes"]);
    assert!(watch.next().await.is_err(), "a reader must not miss that all keys are gone");
    assert_eq!(index.query("ann", SortRange::All).collect().await.expect("it follows").len(), 0);
    assert!(photos.head("cat").await.expect("the handle follows").is_none());
    photos.put("dog", &b"woof"[..], Put::default()).await.expect("written");

    // What was read before fits nothing that is there now, and replaces nothing.
    let mut watch = orders.watch(Scope::Table, Start::Now).await.expect("the new table has a feed");
    orders.replace("1", r#"{"user":"ben"}"#).await.expect("written");
    watch.next().await.expect("the write has an event");
    let outdated = orders.put_if_context("1", "{}", &order.context).await;
    assert!(matches!(outdated, Err(ConditionError::NotMet(_))), "{outdated:?}");
    carts.put("ann", "pears", &Context::none()).await.expect("written");
    carts.put("ann", "figs", &cart.context).await.expect("the context is no error");
    assert_eq!(carts.get("ann").await.expect("read").siblings.len(), 2);
    up.stop();
}

#[test]
fn roles_quotas_and_running_clients_stay_with_a_name() {
    let up = cluster().vnodes(16).start();
    run(&up, "tables create live --max-bytes 1G");
    run(&up, "tables create next");
    run(&up, "put live colour blue");
    run(&up, "put next colour green");
    let reader = up.issue_client("reader", &["--role", "admin", "--table", "live"]);
    let as_reader = |line: &str| {
        let mut command = up.quoit();
        command.arg("--client").arg(&reader).args(line.split(' '));
        command
    };
    fails(&mut as_reader("tables rename live mine"), 5, "may not");
    up.fails(&["tables", "rename", "live", "next"], 2, "--replace");
    up.fails(&["tables", "rename", "live", "no/name"], 2, "1 to 64 letters");
    let client = up.client();
    let live = client.table("live").expect("it was created");
    let colour = || live.get("colour").expect("the handle follows").siblings[0].bytes.clone();

    run(&up, "tables rename live old");
    assert_eq!(colour(), "blue");
    run(&up, "tables rename next live");
    quoit_sandbox::until("the client has heard of it", || colour() == "green");
    assert_eq!(succeeds(&mut as_reader("get live colour")), "green");
    assert!(!as_reader("get old colour").status().expect("it runs").success());
    assert!(up.json(&["tables"])["tables"][1]["quota"].is_object());

    up.fails(&["tables", "rename", "old", "live", "--replace"], 2, "add --yes");
    run(&up, "tables rename old live --replace --yes");
    assert_eq!(colour(), "blue");
    assert_eq!(up.json(&["tables"])["tables"].as_array().map(Vec::len), Some(1));
    up.stop();
}

#[test]
fn a_protected_table_keeps_its_data_and_takes_its_protection_to_a_new_name() {
    let up = cluster().nodes(1).vnodes(16).start();
    run(&up, "tables create users --key id:S");
    run(&up, "tables create others --key id:S");
    run(&up, "tables alter users --deletion-protection on");
    let long = "u".repeat(100);
    run(&up, &format!("tables rename users {long}"));
    let client = up.client();
    let (stored, library) = (quoit_client::TableSchema::table_name(&long), client.inner());
    let [users, others] = [&*stored, "others"].map(|name| client.table(name).expect("it is there"));
    assert_eq!(users.inner().definition().full_name(), long);
    let replacing = quoit_client::Renaming::new(others.inner().definition(), &long)
        .replacing(users.inner().definition());
    for refused in [
        client.wait(library.truncate_table(&stored)),
        client.wait(library.purge_table(&stored)),
        client.wait(library.rename_tables([replacing])),
    ] {
        assert!(refused.expect_err("it is protected").to_string().contains("deletion protection"));
    }
    assert_eq!(up.json(&["tables"])["tables"][0]["deletion_protection"], json!(true));
    up.stop();
}

#[tokio::test]
async fn a_large_value_is_not_split_between_replaced_tables() {
    use quoit_client::large::{LargeValues, PART_BYTES};
    use tokio::io::AsyncWriteExt;

    let up = cluster().nodes(1).vnodes(16).start();
    run(&up, "tables create films");
    run(&up, "tables create parts");
    let client = up.client_async().await;
    let table = async |name| client.table(name).await.expect("it was created");
    let films = LargeValues::new(table("films").await, table("parts").await).expect("they fit");
    let (mut writer, reader) = tokio::io::duplex(PART_BYTES);
    let upload = async {
        writer.write_all(&vec![1; 8 * PART_BYTES]).await.expect("the upload reads");
        for name in ["films", "parts"] {
            client.truncate_table(name).await.expect("the node is up");
        }
        drop(writer);
    };
    let (put, ()) = join(films.put("film", reader, None), upload).await;
    put.expect_err("its first parts are gone");
    assert!(films.get("film").await.expect("the handles follow").siblings.is_empty());
    films.put("film", &vec![1; 2 * PART_BYTES][..], None).await.expect("the handles follow");
}
