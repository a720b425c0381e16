//! No item expires by an attribute that its table has lost, although no pass has come by.

use quoit_protocol::change::RULES_LEASE_MS;
use quoit_protocol::{Export, ExportKeys, Head};
use quoit_ring::Level;
use quoit_ring::tracking::{IndexDefinition, IndexField, IndexKind, Phase, TrackingChange};

use super::expiry::expiring;
use super::*;

impl Client {
    /// A table whose item expires by `ends` after 10 s. Its attribute `text` has this length.
    fn with_expiring(nodes: u64, text_bytes: usize) -> Self {
        let mut client = Self::new(1, nodes);
        client.set_attribute(node(1), Some("ends"));
        let (mut item, _) = expiring(&mut client, 10);
        item.insert("text", "x".repeat(text_bytes).as_str());
        client.make(put(&item));
        client
    }

    /// Waits only for the nodes that can be reached.
    fn set_attribute(&mut self, at: NodeId, attribute: Option<&str>) {
        let mut schema = self.schema();
        schema.expiry_attribute = attribute.map(str::to_owned);
        let change = self.replacement(schema);
        self.world.change_tables(at, change);
        self.world.run_ms(100);
    }

    /// Adds a global index of an attribute, and returns its id when it is active.
    fn add_index(&mut self, attribute: &str) -> TableId {
        let field = IndexField::Attribute(SchemaKey::new(attribute, SchemaKeyType::String));
        let index = IndexDefinition::new("index", IndexKind::Global(field), None);
        let tracking = vec![TrackingChange::CreateIndex(index)];
        let change = TableChange::Track { name: "t".to_owned(), tracking, since: Epoch(0) };
        change_tables(&mut self.world, node(1), change).expect("all are up");
        let index = |world: &World| {
            world.record(node(1)).table("t").expect("it exists").indexes()[0].clone()
        };
        self.world.run_until("the index is active", |world| index(world).phase == Phase::Active);
        self.world.run_ms(100);
        index(&self.world).id
    }

    fn export_at(&self, level: Level) -> Export {
        let head = Head { level: Some(level), ..self.world.head(node(1), self.table, b"k") };
        Export { head, after: None, limit: 9 }
    }

    fn live_entries(&mut self, index: TableId) -> usize {
        let now = self.time();
        self.world
            .sets(self.coordinators()[0], index)
            .iter()
            .filter(|(_, set)| set.is_live(now))
            .count()
    }
}

#[test]
fn every_kind_of_request_finds_the_item_after_its_former_expiry() {
    let finders: [fn(&mut Client) -> bool; 4] = [
        |it| it.item().is_some(),
        |it| it.world.export(node(1), it.table, 9) == [key("k")],
        |it| it.make(only_if(add_one(), "attribute_exists(id)")).verdict == EditVerdict::Done,
        |it| {
            let request = it.world.send(node(1), ExportKeys(it.export_at(Level::Quorum)));
            matches!(it.world.wait(request), ClientResponse::KeyPage(page) if page.keys.len() == 1)
        },
    ];
    for (number, finds) in finders.iter().enumerate() {
        for (text_bytes, next) in [(1, None), (70_000, Some("other"))] {
            let mut client = Client::with_expiring(3, text_bytes);
            client.set_attribute(node(1), None);
            client.set_attribute(node(1), next);
            client.world.run_ms(12_000);
            assert!(finds(&mut client), "request {number} with {next:?}");
        }
    }
}

#[test]
fn an_item_is_gone_if_its_attribute_was_in_force_at_its_time() {
    for (before_ms, next) in [(12_000, None), (0, Some("ends"))] {
        let mut client = Client::with_expiring(3, 1);
        client.world.run_ms(before_ms);
        client.set_attribute(node(1), None);
        client.set_attribute(node(1), next);
        client.world.run_ms(12_000);
        assert_eq!(client.world.export(node(1), client.table, 9), []);
        assert_eq!(client.item(), None);
    }
}

#[test]
fn an_item_that_has_expired_unread_stays_gone_when_its_attribute_ends_a_second_time() {
    // With version 8 in the record, the nodes cannot note the second end, and the item comes back.
    let [new, old]: [fn(&mut quoit_core::CoreConfig); 2] =
        [|it| it.begins_upgraded = true, |it| it.begins_upgraded = false];
    for (version, waited_ms, is_back) in [(new, 12_000, false), (new, 0, true), (old, 12_000, true)]
    {
        let mut client = Client::in_world(World::with(1, 3, version));
        client.set_attribute(node(1), Some("ends"));
        let (item, _) = expiring(&mut client, 10);
        client.make(put(&item));
        client.set_attribute(node(1), None);
        client.set_attribute(node(1), Some("ends"));
        client.world.run_ms(waited_ms);
        client.set_attribute(node(1), None);
        client.world.run_ms(12_000);
        assert_eq!(client.world.export(node(1), client.table, 9).len(), usize::from(is_back));
        assert_eq!(client.item().is_some(), is_back);
        let shown = client.world.record(node(1)).for_clients();
        assert!(
            shown.tables.iter().flat_map(|it| &it.schema).all(|it| it.ended_attributes.is_empty())
        );
    }
}

#[test]
fn garbage_collection_waits_until_a_pass_has_read_all_replicas() {
    let mut client =
        Client::in_world(World::with(1, 3, |config| config.repair_interval_ms = 5_000));
    client.set_attribute(node(1), Some("ends"));
    let (item, _) = expiring(&mut client, 10);
    client.make(put(&item));
    client.set_attribute(node(1), None);
    let ended = client.time();
    client.change_schema(|schema| schema.end_expiry_pass(false)).expect("all are up");
    client.world.ids().into_iter().for_each(|id| client.world.skew(id, 3_600_000));
    client.world.run_ms(90_000);
    assert!(client.item().is_some());
    client.change_schema(|schema| schema.end_expiry_pass(true)).expect("all are up");
    client.world.run_ms(90_000);
    assert!(client.world.floor(node(1), client.export_at(Level::All).head.vnode) > ended);
    assert!(client.item().is_some());
}

#[test]
fn an_older_item_with_a_long_index_key_has_no_entry_and_can_be_renewed_and_updated() {
    for (text_bytes, entries) in [(2_048, 1), (2_049, 0), (5_000, 0)] {
        let mut client = Client::with_expiring(3, text_bytes);
        let index = client.add_index("text");
        client.set_attribute(node(1), None);
        for edit in [of_action(EditAction::RenewExpiry), add_one()] {
            assert_eq!(client.make(edit).verdict, EditVerdict::Done);
        }
        assert_eq!(client.live_entries(index), entries);
    }
}

#[test]
fn the_due_job_renews_the_item_and_its_entry() {
    let mut client = Client::with_expiring(3, 1);
    let index = client.add_index("text");
    client.set_attribute(node(1), None);
    client.world.run_ms(15_000);
    assert_eq!(client.live_entries(index), 1);
    assert_eq!(client.value().map(|it| it.expires), Some(None));
}

#[test]
fn a_majority_of_replicas_that_was_paused_during_the_change_deletes_nothing() {
    let mut client = Client::with_expiring(5, 1);
    client.add_index("text");
    let [first, second, third] = client.coordinators();
    client.world.pause(first, 15_000);
    client.world.pause(second, 15_000);
    client.set_attribute(third, None);
    client.world.run_ms(14_000);
    let read = client.world.get(first, client.table, "k");
    assert!(!read.is_ok_and(|got| got.siblings.is_empty()));
    client.world.run_ms(5_000);
    assert!(client.item().is_some());
}

/// The coordinator's lease still holds after the pause, and its own replica would accept a state without the item.
#[test]
fn a_short_pause_during_the_change_deletes_nothing_by_earlier_promises_or_a_reservation() {
    for is_reserved in [false, true] {
        let mut client = Client::with_expiring(3, 1);
        let [first, _, third] = client.coordinators();
        let end = client.value().and_then(|it| it.expires).expect("it expires");
        let left_ms = end.wall().0 - client.time().wall().0;
        client.world.run_ms(left_ms - 700);
        for _ in 0..if is_reserved { 20 } else { 0 } {
            client.make(add_one());
        }
        let edit = client.begin(add_one());
        let request = client.send(first, &edit);
        while !is_reserved && client.world.core(first).operation_count() == 0 {
            client.world.run_us(10);
        }
        client.world.pause(first, 1_200);
        client.set_attribute(third, None);
        client.world.wait(request);
        client.world.run_ms(5_000);
        assert!(client.item().is_some_and(|it| it.get("text").is_some()), "{is_reserved}");
    }
}

#[test]
fn a_majority_of_replicas_that_is_cut_off_deletes_nothing_by_itself() {
    let mut client = Client::with_expiring(5, 1);
    client.add_index("text");
    let [first, second, third] = client.coordinators();
    client.world.cut_off(&[first, second]);
    client.set_attribute(third, None);
    client.world.run_ms(12_000 + RULES_LEASE_MS);
    client.world.recover_all();
    client.world.run_ms(5_000);
    assert!(client.item().is_some());
}

#[test]
fn a_majority_of_replicas_serves_an_expired_item_without_the_voters() {
    for is_edit in [false, true] {
        let mut client = Client::with_expiring(5, 1);
        let [first, second, _] = client.coordinators();
        client.world.cut_off(&[first, second]);
        client.world.run_ms(12_000 + RULES_LEASE_MS);
        if is_edit {
            let edit = client.begin(only_if(add_one(), "attribute_not_exists(id)"));
            let request = client.send(second, &edit);
            let answer = client.world.wait(request);
            assert!(
                matches!(answer, ClientResponse::Edited(it) if it.verdict == EditVerdict::Done)
            );
        } else {
            assert!(client.world.read(second, client.table, "k").is_empty());
        }
    }
}

#[test]
fn a_minority_of_replicas_that_is_cut_off_cannot_delete_a_corrected_item() {
    let mut client = Client::with_expiring(3, 1);
    client.make(add_one());
    let [first, second, _] = client.coordinators();
    let renewal = client.begin(of_action(EditAction::RenewExpiry));
    client.world.isolate(first);
    client.set_attribute(second, None);
    let request = client.send(second, &renewal);
    assert!(matches!(client.world.wait(request), ClientResponse::Edited(_)));
    client.world.run_ms(12_000);
    client.world.get(first, client.table, "k").expect_err("one replica is no majority");
    client.world.recover_all();
    client.world.run_ms(2_000);
    assert_eq!(client.value().map(|it| it.expires), Some(None));
}

#[test]
fn a_scan_of_all_replicas_does_not_pass_over_an_outdated_expiry_on_one_of_them() {
    let mut client = Client::new(1, 3);
    client.set_attribute(node(1), Some("ends"));
    let [first, second, _] = client.coordinators();
    let (item, _) = expiring(&mut client, 60);
    let edit = client.begin(put(&item));
    client.world.set_delay_us(50_000);
    client.send(first, &edit);
    while client.world.keys(first, client.table).is_empty() {
        client.world.run_ms(1);
    }
    client.world.isolate(first);
    client.world.set_delay_us(100);
    client.set_attribute(second, None);
    client.world.run_ms(15_000);
    client.world.recover_all();
    client.world.run_until("all follow", |it| it.record(first).epoch == it.record(second).epoch);
    let page = (0..10).find_map(|_| {
        let answer = client.world.ask(node(1), client.export_at(Level::All));
        client.world.run_ms(100);
        if let ClientResponse::Page(page) = answer { Some(page) } else { None }
    });
    let is_shown = !page.expect("the key is repaired").items.is_empty();
    assert_eq!(
        is_shown,
        client.world.latest_state(client.table, &key("k")).is_live(HybridTime::ZERO)
    );
}
