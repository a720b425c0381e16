//! Contexts and conditions in tables whose policy cannot keep them.

use quoit_client::{ConditionError, ConflictPolicy, Context, Format, TypedError, WriteError};

use crate::fake::Reaction;
use crate::{table_of, with_client};

#[tokio::test]
async fn a_condition_is_refused_unless_the_table_is_a_register() {
    for (policy, advice) in [
        (ConflictPolicy::Latest, "create a table with the policy register"),
        (ConflictPolicy::Siblings, "a plain write with its context"),
    ] {
        let (cluster, client) = with_client(3, |_, _| Reaction::Serve).await;
        let table = table_of(&client, policy).await;
        let context = table.get("k").await.unwrap().context;
        for error in [
            table.put_if_absent("k", "v").await.unwrap_err(),
            table.put_if_context("k", "v", &context).await.unwrap_err(),
        ] {
            assert!(matches!(error, ConditionError::NotPromised { .. }), "{error}");
            assert!(error.to_string().contains(advice), "{error}");
        }
        assert_eq!(cluster.items(), 0);
    }
}

#[tokio::test]
async fn a_plain_write_with_a_context_is_refused_unless_the_table_keeps_siblings() {
    for policy in [ConflictPolicy::Latest, ConflictPolicy::Register] {
        let (_cluster, client) = with_client(3, |_, _| Reaction::Serve).await;
        let table = table_of(&client, policy).await;
        let of_absent = table.get("k").await.unwrap().context;
        table.replace("k", "read").await.unwrap();
        let of_value = table.get("k").await.unwrap().context;
        table.replace("k", "unread").await.unwrap();
        let refusal = WriteError::Context { table: "made".into(), policy };
        for context in [of_absent, of_value, "".parse().unwrap()] {
            assert_eq!(table.put("k", "v", &context).await, Err(refusal.clone()));
            assert_eq!(table.delete("k", &context).await, Err(refusal.clone()));
            assert_eq!(table.put_many([("k", "v", context.clone())]).await, [Err(refusal.clone())]);
            let typed = table.typed::<u8>(Format::Json).put("k", &1, &context).await;
            assert_eq!(typed, Err(TypedError::Write(refusal.clone())));
        }
        assert_eq!(table.get("k").await.unwrap().single().unwrap().bytes, "unread");
        table.delete("k", &Context::none()).await.unwrap();
    }
}
