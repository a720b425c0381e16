//! Conditions and additions in `register` tables. `refusals` has the other tables.

mod refusals;

use super::*;

const JSON: (&str, &str) = ("content-type", "application/json");

#[tokio::test]
async fn one_of_several_writers_with_the_same_condition_succeeds() {
    const KEY: &str = "/v1/tables/rivals/keys/door";
    let nodes = shared_cluster();
    nodes.table("rivals", r#"{"policy": "register"}"#).await;

    let all_at_once = async |condition: (&str, &str)| {
        let conditions = [condition];
        let put = |node| nodes.ask_node(node, "PUT", KEY, &conditions, b"mine");
        let (one, two, three) = tokio::join!(put(0), put(1), put(2));
        let mut statuses = [one.status, two.status, three.status];
        statuses.sort_unstable();
        statuses
    };
    assert_eq!(all_at_once(("if-none-match", "*")).await, [201, 412, 412]);
    let tag = nodes.ask("GET", KEY, &[], b"").await.header("etag").to_owned();
    assert_eq!(all_at_once(("if-match", &tag)).await, [204, 412, 412]);

    let late = nodes.ask("PUT", KEY, &[("if-match", &tag)], b"late").await;
    assert_eq!(late.problem(), (412, "precondition-failed".into()));
    assert_eq!(late.json()["outcome"], "not_done");
    // The answer has the present tag, with which the next attempt succeeds. Foreign tags do no harm.
    let tags = format!("{tag}, \"foreign\", {}", late.header("etag"));
    assert_eq!(nodes.ask_node(1, "PUT", KEY, &[("if-match", &tags)], b"next").await.status, 204);
    let unwanted = [("if-none-match", tag.as_str())];
    assert_eq!(nodes.ask("PUT", KEY, &unwanted, b"again").await.status, 204);

    assert_eq!(nodes.ask("DELETE", KEY, &[("if-match", &tag)], b"").await.status, 412);
    assert_eq!(nodes.ask("DELETE", KEY, &[("if-match", "*")], b"").await.status, 204);
    let absent = nodes.ask("PUT", KEY, &[("if-match", "*")], b"x").await;
    assert_eq!((absent.status, absent.headers.get("etag")), (412, None));
}

#[tokio::test]
async fn other_writers_do_not_make_a_true_condition_false() {
    const KEY: &str = "/v1/tables/sums/keys/door";
    let nodes = shared_cluster();
    nodes.table("sums", r#"{"policy": "register"}"#).await;
    let add = format!("{KEY}/add");
    let old = nodes.ask("POST", &add, &[JSON], b"1").await.header("etag").to_owned();
    assert_eq!(nodes.ask("POST", &add, &[JSON], b"1").await.body, "2");
    let headers = [JSON, ("if-match", "*"), ("if-none-match", &old)];
    let add_ten = async |node| {
        for _ in 0..10 {
            let added = nodes.ask_node(node, "POST", &add, &headers, b"1").await;
            assert_eq!(added.status, 200, "{added:?}");
        }
    };
    tokio::join!(add_ten(0), add_ten(1), add_ten(2));
    assert_eq!(nodes.ask("GET", KEY, &[], b"").await.body, "32");
}

#[tokio::test]
async fn an_addition_returns_the_sum_and_counts_once_when_it_is_repeated() {
    const KEY: &str = "/v1/tables/additions/keys/door";
    let nodes = shared_cluster();
    nodes.table("additions", r#"{"policy": "register"}"#).await;
    nodes.table("no-additions", "").await;
    let add = format!("{KEY}/add");
    let padded = format!("{:>1000}", -2);
    for (body, sum) in [("", "1"), ("41", "42"), (&padded, "40")] {
        let added = nodes.ask("POST", &add, &[JSON], body.as_bytes()).await;
        assert_eq!((added.status, &added.body[..]), (200, sum.as_bytes()), "{added:?}");
        let got = nodes.ask_node(1, "GET", KEY, &[], b"").await;
        assert_eq!((&got.body[..], got.header("etag")), (sum.as_bytes(), added.header("etag")));
    }
    let began = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let began_ms = u64::try_from(began.expect("the clock is right").as_millis());
    let began = quoit_ring::HybridTime::at(quoit_ring::WallTime(began_ms.expect("it is a time")));
    let repeats = format!("{:032x}{:016x}", 1, began.0);
    let repeated = [JSON, ("quoit-repeats", repeats.as_str())];
    // If a replica is behind, the repetition writes the state again. Then it is done too, but may not know its sum.
    let mut key_count = 0;
    quoit_sandbox::until_async("a repetition returns the sum", async || {
        key_count += 1;
        let key = format!("/v1/tables/additions/keys/seats{key_count}");
        let path = format!("{key}/add");
        let mut has_sums = true;
        for _ in 0..2 {
            let added = nodes.ask("POST", &path, &repeated, b"5").await;
            assert!(
                matches!((added.status, &added.body[..]), (200, b"5") | (204, b"")),
                "{added:?}"
            );
            has_sums &= added.status == 200;
        }
        assert_eq!(nodes.ask("GET", &key, &[], b"").await.body, "5");
        has_sums
    })
    .await;

    assert_eq!(nodes.ask("PUT", KEY, &[], b"forty").await.status, 204);
    let tag = nodes.ask("GET", KEY, &[], b"").await.header("etag").to_owned();
    let elsewhere = "/v1/tables/no-additions/keys/door/add";
    let list = format!("{:?}", [1; 1_000]);
    for (path, headers, body, status, kind) in [
        (&*add, &[JSON][..], "1", 422, "cannot-be-had"),
        (&*add, &[JSON], "1.5", 400, "invalid"),
        (&*add, &[JSON], &list, 400, "invalid"),
        (&*add, &[], "1", 415, "unsupported-media-type"),
        (&*add, &[JSON, ("if-none-match", "*")], "1", 412, "precondition-failed"),
        (&*add, &[JSON, ("quoit-repeats", "7")], "1", 400, "invalid"),
        (elsewhere, &[JSON], "1", 422, "cannot-be-had"),
    ] {
        let refused = nodes.ask("POST", path, headers, body.as_bytes()).await;
        assert_eq!(refused.problem(), (status, kind.to_owned()), "{path} {body}");
    }
    let several = [("quoit-repeats", repeats.as_str()), ("if-none-match", tag.as_str())];
    assert_eq!(nodes.ask("PUT", KEY, &several, b"x").await.status, 422);
    let sloppy = br#"{"policy":"register","sloppy":true}"#;
    let refused = nodes.ask("PUT", "/v1/tables/other", &[JSON], sloppy).await;
    assert_eq!(refused.problem(), (422, "cannot-be-had".into()));
    let refused = nodes.ask("PATCH", "/v1/tables/additions", &[JSON], br#"{"r":"one"}"#).await;
    assert_eq!(refused.problem(), (422, "cannot-be-had".into()));
}

#[tokio::test]
async fn a_line_of_a_batch_whose_condition_is_false_shows_what_the_key_holds() {
    let nodes = shared_cluster();
    nodes.table("batch-locks", r#"{"policy": "register"}"#).await;
    let path = "/v1/tables/batch-locks/batch";
    let ask = async |line: &str| {
        let answer = nodes.ask("POST", path, &LINES, line.as_bytes()).await;
        answer.lines().remove(0)
    };
    let put = ask(r#"{"op":"put","key":"k","value":"ann","if_absent":true}"#).await;
    assert_eq!(put["status"], 204, "{put}");
    let taken = ask(r#"{"op":"put","key":"k","value":"ben","if_value":"cat"}"#).await;
    assert_eq!((&taken["status"], &taken["siblings"][0]["value"]), (&412.into(), &"ann".into()));
    assert_eq!(taken["problem"]["outcome"], "not_done");
    let context = taken["context"].as_str().expect("text");
    let line = format!(r#"{{"op":"delete","key":"k","if_context":"{context}"}}"#);
    assert_eq!(ask(&line).await["status"], 204);
    let sum = ask(r#"{"op":"add","key":"visits","amount":7}"#).await;
    assert_eq!((&sum["status"], &sum["value"]), (&200.into(), &"7".into()));
}

#[tokio::test]
async fn a_repetition_that_fails_is_unknown_unless_a_node_has_searched_the_key() {
    const KEY: &str = "/v1/tables/repetitions/keys/door";
    // The tables of other tests would restart a round. That round then finds its own refusal, and reports an unknown outcome.
    let nodes = cluster().start();
    nodes.table("repetitions", r#"{"policy": "register"}"#).await;
    let written = nodes.ask("PUT", KEY, &[("if-none-match", "*")], b"text").await;
    assert_eq!(written.status, 201);
    let since_1970 = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let began_ms = u64::try_from(since_1970.expect("the clock is right").as_millis());
    let began = quoit_ring::HybridTime::at(quoit_ring::WallTime(began_ms.expect("it is a time")));
    let id = format!("{:032x}{:016x}", 1, began.0);
    let (add, repeats) = (format!("{KEY}/add"), ("quoit-repeats", id.as_str()));
    let missing = "/v1/tables/missing/keys/door";
    for (method, path, headers, status) in [
        ("POST", &*format!("{missing}/add"), &[JSON, repeats][..], 404),
        ("POST", &add, &[repeats], 415),
        ("PUT", missing, &[repeats], 404),
        ("DELETE", &format!("{KEY}?timeout=never"), &[repeats], 400),
    ] {
        let refused = nodes.ask(method, path, headers, b"").await;
        assert_eq!((refused.status, &refused.json()["outcome"]), (status, &"unknown".into()));
        assert_eq!(refused.header("quoit-change-id"), id);
    }
    for (headers, status) in
        [(&[JSON, repeats][..], 422), (&[JSON, repeats, ("if-none-match", "*")], 412)]
    {
        let searched = nodes.ask("POST", &add, headers, b"1").await;
        assert_eq!((searched.status, &searched.json()["outcome"]), (status, &"not_done".into()));
    }

    // The key lists the first change as refused, so the batch repeats another one.
    let id = format!("{:032x}{:016x}", 2, began.0);
    let line = |more: &str| format!(r#"{{"op":"add","key":"door","repeats":"{id}"{more}}}"#);
    let lines = [line(r#","ttl":0"#), line(""), r#"{"op":"add","key":"door","ttl":0}"#.to_owned()];
    let answer = nodes
        .ask("POST", "/v1/tables/repetitions/batch", &LINES, lines.join("\n").as_bytes())
        .await;
    let problems: Vec<_> = answer.lines().into_iter().map(|line| line["problem"].clone()).collect();
    let outcomes: Vec<_> = problems.iter().map(|problem| &problem["outcome"]).collect();
    assert_eq!(outcomes, ["unknown", "not_done", "not_done"]);
    assert_eq!(problems[0]["change_id"], id);
    for (body, is_unknown) in [(lines.join("\n"), true), (lines[2].clone(), false)] {
        let refused = nodes.ask("POST", "/v1/tables/missing/batch", &LINES, body.as_bytes()).await;
        assert_eq!((refused.status, refused.json()["outcome"] == "unknown"), (404, is_unknown));
    }
}

#[tokio::test]
async fn an_addition_gives_its_time_to_live_only_to_a_new_sum() {
    let nodes = shared_cluster();
    nodes.table("hits", r#"{"policy": "register"}"#).await;
    let (key, json) = ("/v1/tables/hits/keys/ann", [("content-type", "application/json")]);
    let line = br#"{"op":"add","key":"ben","ttl":3600}"#;
    assert_eq!(nodes.ask("POST", "/v1/tables/hits/batch", &LINES, line).await.status, 200);
    let of_batch = nodes.ask("GET", "/v1/tables/hits/keys/ben", &[], b"").await;
    assert!(of_batch.headers.contains_key("quoit-expires-ms"), "{of_batch:?}");
    let mut expiries = Vec::new();
    for (node, (ttl, sum)) in [(3_600, "1"), (7_200, "2"), (1, "3")].into_iter().enumerate() {
        let added =
            nodes.ask_node(node, "POST", &format!("{key}/add?ttl={ttl}"), &json, b"1").await;
        assert_eq!((added.status, &added.body[..]), (200, sum.as_bytes()));
        let got = nodes.ask("GET", key, &[], b"").await;
        expiries.push(got.headers["quoit-expires-ms"].clone());
    }
    assert!(expiries.iter().all(|expiry| *expiry == expiries[0]), "{expiries:?}");
}
