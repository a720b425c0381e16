//! Point-in-time recovery.

use super::*;

const TABLE: &str = "ledger";

pub(super) async fn brings_back_the_items_of_a_point_in_time(sdk: &Sdk<'_>) {
    let name = json!({ "TableName": TABLE });
    sdk.done("CreateTable", dev::with_index(TABLE)).await;
    let restoration = |more: Value| {
        with(json!({ "SourceTableName": TABLE, "TargetTableName": "ledger-before" }), more)
    };
    let refused = async |more: Value, beginning: &str| {
        assert_begins(
            &sdk.refused("RestoreTableToPointInTime", restoration(more)).await,
            beginning,
        );
    };
    let latest = json!({ "UseLatestRestorableTime": true });
    refused(latest.clone(), "PointInTimeRecoveryUnavailableException").await;

    let recovery =
        |setting: Value| with(name.clone(), json!({ "PointInTimeRecoverySpecification": setting }));
    sdk.done("UpdateContinuousBackups", recovery(json!({ "PointInTimeRecoveryEnabled": true })))
        .await;
    let of = |output: &Value| {
        output["ContinuousBackupsDescription"]["PointInTimeRecoveryDescription"].clone()
    };
    let is_on = |output: &Value| of(output)["PointInTimeRecoveryStatus"] == "ENABLED";
    let first = of(&sdk.until_all("DescribeContinuousBackups", name.clone(), is_on).await);
    assert_eq!(first["RecoveryPeriodInDays"], 35);

    let item = |user: &str| with(key("a"), json!({ "user": { "S": user } }));
    sdk.put(TABLE, item("ann")).await;
    let written_ms = sdk.nodes.json(&["get", TABLE, "a"])["siblings"][0]["written_ms"].as_f64();
    let written_s = written_ms.expect("a time") / 1_000.0;
    let is_past = |it: &Value| of(it)["LatestRestorableDateTime"].as_f64() > Some(written_s);
    sdk.until_all("DescribeContinuousBackups", name.clone(), is_past).await;
    let stream =
        json!({ "StreamSpecification": { "StreamEnabled": true, "StreamViewType": "KEYS_ONLY" } });
    sdk.done("UpdateTable", with(name.clone(), stream)).await;
    sdk.put(TABLE, item("nobody")).await;
    let window = of(&sdk.done("DescribeContinuousBackups", name.clone()).await);
    assert_eq!(window["EarliestRestorableDateTime"], first["EarliestRestorableDateTime"]);

    refused(json!({}), "ValidationException").await;
    refused(json!({ "RestoreDateTime": "noon" }), "SerializationException").await;
    refused(
        json!({ "RestoreDateTime": 1e9 }),
        "InvalidRestoreTimeException: the table ledger can be restored to the times from",
    )
    .await;
    refused(
        with(latest.clone(), json!({ "TargetTableName": TABLE })),
        "TableAlreadyExistsException",
    )
    .await;
    refused(with(latest.clone(), json!({ "SourceTableName": "absent" })), "TableNotFoundException")
        .await;
    refused(with(latest, json!({ "BillingModeOverride": "PROVISIONED" })), "ValidationException")
        .await;

    let begun = sdk
        .done("RestoreTableToPointInTime", restoration(json!({ "RestoreDateTime": written_s })))
        .await;
    assert_eq!(begun["TableDescription"]["RestoreSummary"]["RestoreDateTime"], written_s);
    let restored = json!({ "TableName": "ledger-before" });
    let table = sdk
        .until("DescribeTable", restored.clone(), |it| it["Table"]["TableStatus"] == "ACTIVE")
        .await;
    assert_eq!(table["Table"]["StreamSpecification"], Value::Null);
    assert_eq!(sdk.get("ledger-before", "a").await, item("ann"));
    sdk.until("Scan", with(restored, json!({ "IndexName": "by-user" })), |it| {
        it["Items"] == json!([item("ann")])
    })
    .await;

    // The command keeps what only the API shows.
    sdk.nodes.run(&["restore", "--table", TABLE, "--at", "now", "--into", "ledger-now"]);
    let source = sdk.done("DescribeTable", name.clone()).await;
    let copy = sdk.done("DescribeTable", json!({ "TableName": "ledger-now" })).await;
    for member in ["CreationDateTime", "BillingModeSummary"] {
        assert_eq!(copy["Table"][member], source["Table"][member]);
    }

    let off = sdk
        .done("UpdateContinuousBackups", recovery(json!({ "PointInTimeRecoveryEnabled": false })))
        .await;
    assert_eq!(of(&off), json!({ "PointInTimeRecoveryStatus": "DISABLED" }));
    for table in [TABLE, "ledger-before", "ledger-now"] {
        sdk.done("DeleteTable", json!({ "TableName": table })).await;
    }
}
