//! What the edits of items cost in a table with a limited rate.

use std::num::NonZeroU64;

use quoit_ring::QuotaChange;

use super::*;

#[test]
fn a_small_update_costs_as_much_as_a_put_of_its_item() {
    let mut client = Client::new(1, 3);
    let changes = vec![QuotaChange::Rate(NonZeroU64::new(60))];
    let limit = TableChange::ChangeQuota {
        name: "t".to_owned(),
        table: client.table,
        changes,
        since: Epoch(0),
    };
    change_tables(&mut client.world, node(1), limit).expect("all are up");
    // Seven units, of the 20 that each node has for a second.
    let large = put(&item(&format!(r#""body": {{"S": "{}"}}"#, "x".repeat(100_000))));
    for edit in [large, add_one()] {
        client.world.run_ms(5_000);
        let is_done = |_: &u32| {
            let edit = client.begin(edit.clone());
            let request = client.send(node(1), &edit);
            client.answer(request).is_ok()
        };
        assert_eq!((0..20).take_while(is_done).count(), 3);
    }
}
