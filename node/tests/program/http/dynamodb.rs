//! The DynamoDB endpoint: all its operations, on one cluster. Requests go to the three nodes in turn, so each of them must
//! see what the others have done.

mod bad_input;
mod calls;
mod composite_indexes;
mod dev;
mod expiry;
mod indexes;
mod items;
mod native;
mod pages;
mod quotas;
mod recovery;
mod rights;
mod sizes;
mod statements;
mod streams;
mod tables;
mod tenants;
mod tools;
mod transactions;

use std::cell::Cell;
use std::time::{SystemTime, UNIX_EPOCH};

use quoit_signature::{Credentials, Signer, Timestamp};
use serde_json::{Value, json};

use super::*;

/// A client of the endpoint, which signs like an SDK.
#[derive(Clone)]
struct Sdk<'a> {
    nodes: &'a Up,
    name: &'a str,
    secret: &'a str,
    /// How long its requests are on their way, in seconds.
    delay_s: u64,
    request_count: Cell<usize>,
}

#[tokio::test]
async fn programs_use_tables_and_items_through_any_node() {
    let nodes = cluster().start();
    let sdk = Sdk::of(&nodes);
    tables::are_created_changed_and_deleted(&sdk).await;
    tables::keep_the_definitions_of_indexes(&sdk).await;
    tables::have_long_names_and_tags(&sdk).await;
    items::are_written_under_conditions(&sdk).await;
    items::are_read_and_written_in_batches(&sdk).await;
    pages::of_a_query_go_in_both_directions(&sdk).await;
    pages::of_all_segments_have_each_item_once(&sdk).await;
    calls::that_write_items_are_made_once(&sdk).await;
    calls::whose_first_attempt_is_late_replace_no_later_write(&sdk).await;
    calls::that_change_tables_succeed_once(&sdk).await;
    expiry::follows_the_setting_also_for_existing_items(&sdk).await;
    native::tables_are_served_too(&sdk).await;
    sizes::are_the_same_in_all_apis(&sdk).await;
    indexes::are_read_like_tables(&sdk).await;
    indexes::are_added_to_tables_with_items_by_any_client(&sdk).await;
    composite_indexes::are_read_from_the_left(&sdk).await;
    streams::have_each_change_once(&sdk).await;
    streams::show_the_images_of_their_views_in_all_shards(&sdk).await;
    transactions::take_effect_wholly_or_not_at_all(&sdk).await;
    transactions::are_made_once(&sdk).await;
    transactions::that_break_a_rule_write_nothing(&sdk).await;
    statements::write_single_items(&sdk).await;
    statements::select_in_pages(&sdk).await;
    statements::of_a_batch_end_each_in_its_own_way(&sdk).await;
    statements::form_transactions(&sdk).await;
    recovery::brings_back_the_items_of_a_point_in_time(&sdk).await;
    tools::learn_that_features_are_off(&sdk).await;
    tools::compress_their_bodies(&sdk).await;
    tools::cannot_continue_a_query_of_one_item(&sdk).await;
    tools::read_a_shard_from_its_starting_number(&sdk).await;
    bad_input::is_refused_and_changes_nothing(&sdk).await;
    bad_input::cannot_keep_a_node_busy(&sdk).await;
    quotas::refuse_in_the_form_of_each_api(&sdk).await;
    // From the first token on, requests need one.
    rights::are_those_of_the_token(&sdk).await;
    rights::cover_indexes_streams_transactions_and_statements(&sdk).await;
    nodes.stop();
}

#[tokio::test]
#[ignore = "slow: .ci/deep stories"]
async fn pages_and_batches_end_at_their_sizes() {
    let nodes = cluster().start();
    let sdk = Sdk::of(&nodes);
    sdk.done("CreateTable", definition("diary", true)).await;
    pages::and_batches_end_at_their_sizes(&sdk).await;
}

impl<'a> Sdk<'a> {
    /// A client without a token.
    fn of(nodes: &'a Up) -> Self {
        Self { nodes, name: "any", secret: "any", delay_s: 0, request_count: Cell::new(0) }
    }

    /// The output of an operation that must succeed.
    async fn done(&self, operation: &str, input: Value) -> Value {
        let answer = self.send(self.next_node(), operation, input.to_string(), &[]).await;
        assert_eq!(answer.status, 200, "{operation}: {answer:?}");
        if answer.body.is_empty() { Value::Null } else { answer.json() }
    }

    /// Repeats an operation until its output is as wanted, and returns that output.
    async fn until(
        &self,
        operation: &str,
        input: Value,
        is_wanted: impl Fn(&Value) -> bool,
    ) -> Value {
        until_async(&format!("{operation} has the wanted output"), async || {
            wanted(self.done(operation, input.clone()).await, &is_wanted)
        })
        .await
    }

    /// Like [`Sdk::until`], until each of the nodes has given a wanted output.
    async fn until_all(
        &self,
        operation: &str,
        input: Value,
        is_wanted: impl Fn(&Value) -> bool,
    ) -> Value {
        let in_a_row = Cell::new(0);
        let are_all_wanted = |output: &Value| {
            in_a_row.set(if is_wanted(output) { in_a_row.get() + 1 } else { 0 });
            in_a_row.get() == 3
        };
        self.until(operation, input, are_all_wanted).await
    }

    /// The error of an operation that must be refused.
    async fn refused(&self, operation: &str, input: Value) -> String {
        let answer = self.send(self.next_node(), operation, input.to_string(), &[]).await;
        assert_eq!(answer.status, 400, "{operation}: {answer:?}");
        error_of(&answer)
    }

    async fn send(
        &self,
        node: usize,
        operation: &str,
        body: impl Into<Vec<u8>>,
        headers: &[(&str, &str)],
    ) -> Answer {
        let body = body.into();
        let address = self.nodes.http_address(node);
        let api = match operation {
            "ListStreams" | "DescribeStream" | "GetShardIterator" | "GetRecords" => {
                "DynamoDBStreams"
            }
            _ => "DynamoDB",
        };
        let request = client::request("POST", "/")
            .header("host", address.to_string())
            .header("content-type", "application/x-amz-json-1.0")
            .header("x-amz-target", format!("{api}_20120810.{operation}"));
        let request =
            headers.iter().fold(request, |request, (name, text)| request.header(*name, *text));
        let (mut head, ()) = request.body(()).expect("a request").into_parts();
        let (id, secret) = (self.name.to_owned(), self.secret.to_owned());
        let signer =
            Signer::new(Credentials { id, secret, session_token: None }, "eu-west-1", "dynamodb");
        signer.expect("plain text").sign(
            &mut head,
            &body,
            Timestamp::of_unix_ms((now_s() - self.delay_s) * 1000),
        );
        let mut request = client::request("POST", "/");
        *request.headers_mut().expect("it is valid") = head.headers;
        let answer = ask(address, request, body).await;
        assert_eq!(answer.header("x-amz-crc32"), crc32fast::hash(&answer.body).to_string());
        assert_eq!(answer.header("x-amzn-requestid").len(), 52);
        answer
    }

    fn next_node(&self) -> usize {
        self.request_count.replace(self.request_count.get() + 1) % 3
    }

    async fn put(&self, table: &str, item: Value) {
        assert_eq!(
            self.done("PutItem", json!({ "TableName": table, "Item": item })).await,
            json!({})
        );
    }

    /// The item with the key `id`; null if there is none.
    async fn get(&self, table: &str, id: &str) -> Value {
        self.done("GetItem", json!({ "TableName": table, "Key": key(id) })).await["Item"].take()
    }
}

/// The input of CreateTable for the partition key `id`, and the numeric sort key `day` if the table has one.
fn definition(name: &str, has_sort_key: bool) -> Value {
    let keys = [("id", "S", "HASH"), ("day", "N", "RANGE")];
    let keys = keys.iter().take(1 + usize::from(has_sort_key));
    let attributes =
        keys.clone().map(|key| json!({ "AttributeName": key.0, "AttributeType": key.1 }));
    let roles = keys.map(|key| json!({ "AttributeName": key.0, "KeyType": key.2 }));
    json!({
        "TableName": name,
        "BillingMode": "PAY_PER_REQUEST",
        "AttributeDefinitions": attributes.collect::<Value>(),
        "KeySchema": roles.collect::<Value>(),
    })
}

fn key(id: &str) -> Value {
    json!({ "id": { "S": id } })
}

/// An object with the members of both.
fn with(mut object: Value, more: Value) -> Value {
    let Value::Object(more) = more else { panic!("{more} is no object") };
    object.as_object_mut().expect("an object").extend(more);
    object
}

/// The type of an error without its namespace, and its message.
fn error_of(answer: &Answer) -> String {
    let error = answer.json();
    let (_, kind) = error["__type"].as_str().and_then(|it| it.split_once('#')).expect("a type");
    format!(
        "{kind}: {}",
        error["message"].as_str().or(error["Message"].as_str()).expect("a message")
    )
}

#[track_caller]
fn assert_begins(text: &str, beginning: &str) {
    assert!(text.starts_with(beginning), "{text}\ndoes not begin with\n{beginning}");
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_secs()
}
