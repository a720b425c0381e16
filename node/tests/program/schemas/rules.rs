//! The passes that apply rules: what fails costs only itself, and a rule that has ended deletes nothing.

use quoit_client::objects::{Attributes, BucketOptions, Multipart, Put};
use quoit_client::rules::ExpiryPass;
use quoit_client::{ClientBuilder, KeyAction, KeyCondition, NodeId, WallTime, blocking};
use quoit_s3::lifecycle::{SETTING, enabled_rules};
use quoit_workers::LifecyclePass as Pass;

use super::*;

/// The nodes' own workers find nothing that is a day old. The passes of the test run at a later time.
const RULES: &str = "<LifecycleConfiguration><Rule><Filter><Prefix></Prefix></Filter><Status>Enabled</Status>\
    <Expiration><Days>1</Days></Expiration><AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation>\
    </AbortIncompleteMultipartUpload></Rule></LifecycleConfiguration>";

pub(super) fn check_lifecycle(up: &Up) {
    let blocking = up.client();
    let client = blocking.inner();
    blocking.wait(async {
        let bucket =
            client.create_bucket("logs", BucketOptions::default()).await.expect("all are up");
        let set_rules = async |text: Option<&str>| {
            bucket.configure(SETTING, text.map(str::to_owned)).await.expect("all are up");
            Pass::of(
                &client.table("logs").await.expect("it exists"),
                enabled_rules(text.unwrap_or_default()),
            )
        };
        let left_after = async |mut pass: Pass| {
            pass.advance(WallTime(LATE * 1_000), &|| ()).await.expect_err("work is left");
            let uploads = bucket.list_uploads(&Default::default(), None).await.expect("all are up");
            (bucket.head("b").await.expect("all are up").is_some(), uploads.uploads.len())
        };
        let outdated = set_rules(Some(RULES)).await;
        set_rules(None).await;
        bucket.put("b", &b"line"[..], Put::default()).await.expect("all are up");
        let multipart = Multipart::new(client.time_of_record().wall(), Attributes::default());
        bucket.begin_multipart("c", multipart).await.expect("all are up");
        assert_eq!(left_after(outdated).await, (true, 1));

        let no_manifest = KeyAction::put("unreadable");
        bucket
            .directory()
            .change(quoit_client::IntoKey::into_key("a"), KeyCondition::Any, no_manifest, None)
            .await
            .expect("all are up");
        assert_eq!(left_after(set_rules(Some(RULES)).await).await, (false, 0));
    });
}

pub(super) fn check_passes_beside_a_paused_node(up: &Up) {
    const ITEMS: u64 = 12;
    run(up, "tables create single --key id:S --n 1 --ttl-attribute ends");
    for id in 0..ITEMS {
        run(up, &format!(r#"put single {id} {{"ends":{{"N":"{LATE}"}}}}"#));
    }
    let blocking = impatient_client(up);
    let client = blocking.inner();
    blocking.wait(async {
        let table = client.table("single").await.expect("it exists");
        let mut schema = table.schema().expect("it has one").clone();
        schema.expiry_attribute = None;
        let record = client.set_schema(table.definition().id, schema).await.expect("all are up");
        let mut pass = ExpiryPass::of(&client.table("single").await.expect("it exists"))
            .expect("it is needed");

        up.signal("n3", Signal::STOP);
        let outcome = pass.advance(&mut |_| ()).await;
        up.signal("n3", Signal::CONT);
        assert!(outcome.is_err());
        for item in table.export().collect().await.expect("all are up") {
            let was_away = record.is_primary(NodeId(3), table.vnode_of(&item.key.partition), 1);
            assert!(was_away || item.siblings[0].expires.is_none(), "{item:?}");
        }
    });
    run(up, "tables alter single --no-ttl-attribute");
}

/// Only the nodes make these passes. That of `stuck` cannot end without the paused node.
pub(super) fn check_that_a_stuck_pass_delays_no_other(up: &Up) {
    run(up, "tables create triple --key id:S");
    run(up, "tables create stuck --key id:S --n 1");
    let blocking = impatient_client(up);
    let client = blocking.inner();
    blocking.wait(async {
        for name in ["stuck", "triple"] {
            let table = client.table(name).await.expect("it exists");
            let mut schema = table.schema().expect("it has one").clone();
            schema.expiry_attribute = Some("ends".to_owned());
            client.set_schema(table.definition().id, schema).await.expect("all are up");
        }
        let is_pending = || {
            let record = client.record();
            record
                .table("triple")
                .and_then(|it| it.schema.as_ref())
                .is_some_and(|it| it.is_expiry_pending)
        };
        up.signal("n3", Signal::STOP);
        until_async("the pass ends with a majority of the replicas", async || {
            client.refresh_record().await.is_ok() && !is_pending()
        })
        .await;
        up.signal("n3", Signal::CONT);
    });
}

/// A client with the default timeout, which soon gives up on a paused node.
fn impatient_client(up: &Up) -> blocking::Client {
    let builder = ClientBuilder::from_directory(up.client_directory()).expect("its directory");
    blocking::connect(builder).expect("the cluster is up")
}
