//! The client library against a cluster: several writers of one key, and sessions.

use std::collections::BTreeSet;

use quoit_client::{
    Change, ConditionError, Context, Format, Level, Profile, Session, TypedError, Union,
    UpdateError,
};

use crate::{cluster, shared_cluster};

/// Eight writers change one key at once: each adds elements to a set. No acknowledged element is lost, and no
/// sibling is left.
#[test]
#[ignore = "slow: .ci/deep stories"]
fn concurrent_updates_of_one_key_lose_nothing() {
    let up = shared_cluster();
    up.run(&["tables", "create", "sets", "--policy", "siblings"]);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let client = up.client_async().await;
        let table = client.table("sets").await.expect("it was made");
        let sets = table.typed::<BTreeSet<u32>>(Format::MessagePack);
        let mut writers = tokio::task::JoinSet::new();
        for writer in 0..8 {
            let sets = sets.clone();
            writers.spawn(async move {
                for element in (writer * 20)..(writer * 20 + 20) {
                    let add = |set: Option<BTreeSet<u32>>| {
                        let mut set = set.unwrap_or_default();
                        set.insert(element);
                        Some(set)
                    };
                    // If too many tasks write at once, the element is still there, as one of several siblings.
                    match sets.update("shared", &Union, add).await {
                        Ok(_) | Err(TypedError::Update(UpdateError::Contended { .. })) => {}
                        Err(error) => panic!("{error}"),
                    }
                }
            });
        }
        while let Some(writer) = writers.join_next().await {
            writer.expect("it does not panic");
        }
        sets.update("shared", &Union, |set| set).await.expect("nobody else writes any more");
        let reading = sets.get("shared").await.expect("all are up");
        assert_eq!(reading.siblings.len(), 1);
        assert_eq!(reading.resolved(&Union), Some((0..160).collect()));
        let gone = table.update("shared", |_| Change::Delete).await.expect("all are up");
        assert_eq!(gone.rounds, 1);
        assert!(table.get("shared").await.expect("all are up").is_absent());
        client.close().await;
    });
}

/// Forty tasks want the same name at once. One gets it, and all later attempts fail.
#[test]
#[ignore = "slow: .ci/deep stories"]
fn of_concurrent_conditional_puts_one_succeeds() {
    let up = cluster().start();
    up.run(&["tables", "create", "names", "--policy", "register"]);
    let client = up.client();
    let names = client.table("names").expect("it was made").inner().clone();
    client.wait(async {
        for round in 0..20 {
            let name = format!("name {round}");
            let mut wanted = tokio::task::JoinSet::new();
            for program in 0..40 {
                let (names, name) = (names.clone(), name.clone());
                wanted.spawn(async move { names.put_if_absent(name, program.to_string()).await });
            }
            let mut got = 0;
            for outcome in wanted.join_all().await {
                match outcome {
                    Ok(_) => got += 1,
                    Err(ConditionError::NotMet(_)) => {}
                    Err(error) => panic!("{error}"),
                }
            }
            assert_eq!(got, 1, "{name}");
            let late = names.put_if_absent(&name, "late").await.expect_err("it is there");
            let ConditionError::NotMet(reading) = late else { panic!("{late}") };
            let kept = names.put_if_context(&name, "kept", &reading.context).await;
            kept.expect("nobody else writes any more");
            let again = names.put_if_context(&name, "again", &reading.context).await;
            assert!(matches!(again, Err(ConditionError::NotMet(_))), "{again:?}");
            let service = names.get(&name).await.expect("all are up").service;
            assert_eq!((service.level, service.trail.attempts), (Level::Quorum, 1));
        }
    });
    client.close();
    up.stop();
}

/// Writes at level quorum, then reads at level one. Without a session, a read that asks the replica that lacks the
/// write would not find it.
#[test]
fn a_session_reads_its_own_writes_at_level_one() {
    let up = shared_cluster();
    up.run(&["tables", "create", "sessions"]);
    let client = up.client();
    let session = Profile::new().read_level(Level::One).session(Session::new());
    let carts = client.table("sessions").expect("it was made").with_profile(&session);
    for round in 0..200 {
        let value = format!("{round} apples");
        carts.put("alice", value.clone(), &Context::none()).expect("all are up");
        let reading = carts.get("alice").expect("all are up");
        assert_eq!(reading.single().expect("it is there").bytes, value);
    }
    client.close();
}
