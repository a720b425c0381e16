//! Time to live.

use super::*;

const TABLE: &str = "again";

/// Enables or disables time to live, and waits until the existing items are corrected.
async fn switch(sdk: &Sdk<'_>, is_enabled: bool) {
    let specification = json!({ "Enabled": is_enabled, "AttributeName": "until" });
    let update = json!({ "TableName": TABLE, "TimeToLiveSpecification": specification });
    assert_eq!(
        sdk.done("UpdateTimeToLive", update.clone()).await["TimeToLiveSpecification"],
        specification
    );
    assert!(sdk.refused("UpdateTimeToLive", update).await.contains("TimeToLive is already"));
    let (during, after) =
        if is_enabled { ("ENABLING", "ENABLED") } else { ("DISABLING", "DISABLED") };
    sdk.until("DescribeTimeToLive", json!({ "TableName": TABLE }), |described| {
        let status = &described["TimeToLiveDescription"]["TimeToLiveStatus"];
        assert!(status == during || status == after, "{described}");
        status == after
    })
    .await;
}

/// Whether the stored value of an item has an expiry.
async fn expires(sdk: &Sdk<'_>, id: &str) -> bool {
    let client = sdk.nodes.client_async().await;
    let reading = client.table(TABLE).await.expect("it exists").get(id).await.expect("it is read");
    reading.single().expect("the item exists").expires.is_some()
}

pub(super) async fn follows_the_setting_also_for_existing_items(sdk: &Sdk<'_>) {
    let until = |id, seconds: u64| with(key(id), json!({ "until": { "N": seconds.to_string() } }));
    let (past, future) = (now_s() - 3_600, now_s() + 3_600);
    for item in [until("past", past), until("future", future), until("no time", 7)] {
        sdk.put(TABLE, item).await;
    }
    assert_eq!(sdk.get(TABLE, "past").await, until("past", past));

    switch(sdk, true).await;
    sdk.put(TABLE, until("new", past)).await;
    assert_eq!(
        [sdk.get(TABLE, "past").await, sdk.get(TABLE, "new").await],
        [Value::Null, Value::Null]
    );
    assert_eq!(sdk.done("Scan", json!({ "TableName": TABLE })).await["Count"], 2);
    assert!(expires(sdk, "future").await);

    switch(sdk, false).await;
    assert!(!expires(sdk, "future").await);
    assert_eq!(sdk.get(TABLE, "past").await, Value::Null);
}
