//! What a mirror refuses, and that it has changed nothing then.

use std::fs;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_target_with_other_data_keys_or_expiry_is_refused_before_any_change() {
    let pair = Pair::new(0);
    pair.source.world().create(definition(None));
    pair.target.world().create(definition(None));
    pair.target.world().put(item("other", 1));
    // An empty page does not show that the table is empty.
    let empty_page = json!({ "Items": [], "LastEvaluatedKey": { "id": { "S": "a" } } });
    pair.target.before("Scan", 1, move |_| Some(Fault::Answer(200, empty_page.clone())));
    pair.is_refused("--enable-stream", "the target's table orders has items").await;
    pair.target.world().expiry_attribute = Some("until".to_owned());
    pair.is_refused("--enable-stream --overwrite", "expire by the attribute until").await;
    pair.target.world().definition["AttributeDefinitions"][0]["AttributeType"] = "N".into();
    pair.is_refused("--enable-stream --overwrite", "the key id:S, but the target has id:N").await;
    for server in [&pair.source, &pair.target] {
        let only_reads = |name: &str| name.starts_with("Describe") || name == "Scan";
        assert!(server.world().calls.iter().all(|(name, _)| only_reads(name)));
    }
    assert_eq!(fs::read_dir(pair.folder.path()).unwrap().count(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_item_that_the_target_refuses_is_named_in_the_copy_and_in_the_stream() {
    let pair = Pair::new(30);
    for id in ["old", "new"] {
        pair.source.world().put(item(id, 1));
        pair.target.world().unfit = Some(item(id, 1));
        pair.is_refused("", &format!(r#"the item has the key {{"id":{{"S":"{id}"}}}}"#)).await;
        pair.target.world().unfit = None;
        pair.converges("").await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_mirror_that_continues_says_that_it_does_not_copy_again() {
    let pair = Pair::new(3);
    pair.converges("").await;
    pair.source.before("GetRecords", 1, |_| Some(Fault::Kill));
    assert_eq!(pair.run("--overwrite").await, None);
    assert!(pair.has_noted("begins no new copy"));
}

#[tokio::test(start_paused = true)]
async fn an_empty_target_is_used_and_its_missing_indexes_are_named() {
    let pair = Pair::new(3);
    pair.target.world().create(definition(None));
    pair.source.world().definition["GlobalSecondaryIndexes"] =
        json!([{ "IndexName": "by-day", "KeySchema": [], "Projection": {} }]);
    pair.converges("").await;
    assert!(pair.reports.notes.borrow()[0].contains("lacks the index by-day"));
}

#[tokio::test(start_paused = true)]
async fn one_table_under_two_urls_and_a_missing_table_are_refused() {
    let pair = Pair::new(3);
    pair.is_refused("--verify", "the target has no table orders").await;
    pair.target.world().create(definition(None));
    let id = pair.source.world().table_id.clone();
    pair.target.world().table_id = id;
    for options in ["--overwrite", "--verify"] {
        pair.is_refused(options, "lead to the same table").await;
    }
    pair.source.world().definition = Value::Null;
    pair.is_refused("", "the source has no table orders").await;
}

#[tokio::test(start_paused = true)]
async fn a_state_file_is_bound_to_both_tables() {
    for is_source_new in [true, false] {
        let pair = Pair::new(3);
        pair.converges("").await;
        let server = if is_source_new { &pair.source } else { &pair.target };
        server.world().create(definition(Some("NEW_IMAGE")));
        pair.is_refused("--overwrite", "belongs to a mirror from orders at from to orders at to")
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_state_file_with_any_changed_or_missing_byte_is_refused_and_kept() {
    let pair = Pair::new(3);
    pair.converges("--segments 1").await;
    let whole = fs::read(pair.state_path()).unwrap();
    for at in 0..whole.len() {
        let mut changed = whole.clone();
        changed[at] ^= 1;
        for bytes in [&changed[..], &whole[..at]] {
            fs::write(pair.state_path(), bytes).unwrap();
            pair.is_refused("--overwrite", "(--state)").await;
            assert_eq!(fs::read(pair.state_path()).unwrap(), bytes);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_second_mirror_with_the_same_state_file_is_refused() {
    let pair = Pair::new(3);
    let ((), second) = tokio::join!(pair.converges(""), pair.run(""));
    assert!(
        matches!(&second, Some(Err(CommandError::NotDone(text))) if text.contains("another mirror")),
        "{second:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_state_file_that_cannot_be_written_stops_the_mirror_before_its_first_item() {
    let pair = Pair::new(3);
    fs::create_dir(pair.state_path().with_extension("new")).unwrap();
    assert!(matches!(pair.run("").await, Some(Err(CommandError::NotDone(_)))));
    assert!(pair.target.world().items.is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_answer_without_contents_does_not_pass_for_an_empty_table() {
    for operation in ["Scan", "BatchGetItem", "GetRecords"] {
        let pair = Pair::new(3);
        pair.target.world().create(definition(None));
        pair.target.world().put(item("k0", 0));
        pair.source.before(operation, 1, |_| Some(Fault::Answer(200, json!({}))));
        let ended = pair.run("--overwrite --until-caught-up").await;
        assert!(matches!(ended, Some(Err(CommandError::NotDone(_)))), "{operation}: {ended:?}");
        assert!(pair.target.world().items.contains_key("k0"));
    }
}

#[tokio::test(start_paused = true)]
async fn an_endpoint_that_has_never_answered_is_given_up_soon() {
    let pair = Pair::new(3);
    pair.target.script(|_, _| Some(Fault::Unreachable));
    let text = "the target does not answer DescribeTable: no route".to_owned();
    assert_eq!(pair.run("").await, Some(Err(CommandError::NotDone(text))));
}

#[tokio::test(start_paused = true)]
async fn refused_credentials_name_their_side_and_the_text_of_the_server_stays_text() {
    let pair = Pair::new(3);
    let refusal = json!({ "__type": "x#ExpiredTokenException", "Message": "\u{1b}[2Jold\u{202e}" });
    pair.target.script(move |_, _| Some(Fault::Answer(400, refusal.clone())));
    let Some(Err(CommandError::Forbidden(text))) = pair.run("").await else {
        panic!("not forbidden")
    };
    assert!(text.contains("TO_AWS_ACCESS_KEY_ID") && text.contains(r"[2Jold\u202e"), "{text}");
    assert!(!text.contains('\u{1b}'));
}

#[tokio::test(start_paused = true)]
async fn a_state_file_of_version_1_is_understood() {
    let pair = Pair::new(0);
    fs::write(
        pair.state_path(),
        include_bytes!("../../../../node/fuzz/corpus/mirror_states/version-1"),
    )
    .unwrap();
    pair.is_refused("", "belongs to a mirror from t at a to t at b").await;
}
