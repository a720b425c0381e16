//! Exports and imports of a table that has transactions.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use quoit_client::KeyCondition::Present;
use quoit_client::blocking::Client;
use quoit_sandbox::Up;

const KEYS: [&str; 3] = ["a", "b", "c"];

pub(super) fn an_export_has_only_committed_values_and_can_be_restored(
    up: &Up,
    client: &Client,
    directory: &Path,
) {
    up.run(&["tables", "create", "ledger", "--policy", "register"]);
    let ledger = client.table("ledger").unwrap();
    let put_all =
        |value| KEYS.iter().fold(client.transaction(), |all, key| all.put(&ledger, *key, value));
    put_all("committed").run().unwrap();

    // The refused transactions keep intents on the keys for most of the time.
    let is_over = AtomicBool::new(false);
    let export = ["export", "ledger", "--format", "raw"];
    let exports = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                put_all("refused").check(&ledger, "absent", Present).run().unwrap_err();
            }
        });
        let exports = [(); 3].map(|()| up.command(&export).output());
        is_over.store(true, Ordering::Relaxed);
        exports
    });
    for export in exports {
        assert_eq!(
            String::from_utf8_lossy(&export.unwrap().stdout),
            "committed\n".repeat(KEYS.len())
        );
    }

    let file = directory.join("ledger.jsonl").display().to_string();
    up.run(&["export", "ledger", "--format", "jsonl", "--output", &file]);
    let before = client.read_together(KEYS.map(|key| (&ledger, key))).unwrap();
    put_all("later").run().unwrap();
    up.run(&["import", &file, "--table", "ledger", "--restore", "--merge", "--yes"]);
    let after = client.read_together(KEYS.map(|key| (&ledger, key))).unwrap();
    let values: BTreeSet<_> = after.iter().map(|it| it.value.clone().map(|it| it.bytes)).collect();
    assert_eq!(values, BTreeSet::from([Some("committed".into())]));
    // The import is a new write, so a transaction that has read the same value before it is refused.
    let stale = client.transaction().check(&ledger, KEYS[0], &before[0].context).run();
    assert!(stale.unwrap_err().to_string().contains("the condition is false"));
}
