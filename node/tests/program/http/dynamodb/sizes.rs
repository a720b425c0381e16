//! The size of a table, in DescribeTable, `/v1` and `/metrics`.

use super::*;

pub(super) async fn are_the_same_in_all_apis(sdk: &Sdk<'_>) {
    let created = sdk.done("CreateTable", definition("counted", false)).await;
    assert_eq!(created["TableDescription"]["ItemCount"], 0);
    for id in ["a", "b", "c", "a"] {
        sdk.put("counted", with(key(id), json!({ "text": { "S": "x".repeat(1_000) } }))).await;
    }
    sdk.done("DeleteItem", json!({ "TableName": "counted", "Key": key("b") })).await;
    let get = async |path: &str| sdk.nodes.ask("GET", path, &[], b"").await;
    // The last replica of each write, the node's recent sizes and its metrics all follow within moments.
    until_async("all sizes agree", async || {
        let described = sdk.done("DescribeTable", json!({ "TableName": "counted" })).await;
        let (items, bytes) =
            (&described["Table"]["ItemCount"], &described["Table"]["TableSizeBytes"]);
        let shown = get("/v1/tables/counted?size=true").await.json();
        let metrics = String::from_utf8_lossy(&get("/metrics").await.body).into_owned();
        assert!(!metrics.contains("counted"), "everybody may read the metrics");
        let series = format!("quoit_table_live_keys{{table_id=\"{}\"}} 2\n", shown["id"]);
        let agree = *items == 2
            && bytes.as_u64().is_some_and(|bytes| (2_000..2_200).contains(&bytes))
            && (&shown["live_keys_estimate"], &shown["bytes_estimate"]) == (items, bytes)
            && metrics.contains(&series);
        wanted((&described, &shown, metrics), |_| agree).map(drop)
    })
    .await;
    assert_eq!(get("/v1/tables/counted?size=false").await.json().get("bytes_estimate"), None);
    assert_eq!(get("/v1/tables?size=yes").await.problem(), (400, "invalid".into()));
    let change = sdk.nodes.ask("PUT", "/v1/tables/counted?size=true", &[], b"").await;
    assert_eq!(change.problem(), (400, "invalid".into()));
}
