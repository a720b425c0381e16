//! The expiry of items, which follows from one of their attributes.

use super::*;

/// The item that expires after this number of seconds, and the time at which it does.
pub(super) fn expiring(client: &mut Client, seconds: u64) -> (Item, Option<HybridTime>) {
    let at = client.time().wall().0 / 1_000 + seconds;
    let expires = HybridTime::at(quoit_ring::WallTime(at * 1_000));
    (item(&format!(r#""ends": {{"N": "{at}"}}"#)), Some(expires))
}

fn set_attribute(client: &mut Client, attribute: Option<&str>) {
    let set = |schema: &mut TableSchema| schema.expiry_attribute = attribute.map(str::to_owned);
    client.change_schema(set).expect("all are up");
    let changed = client.schema().expiry_version;
    client.change_schema(|schema| schema.expiry_version = 0).expect("all are up");
    let schema = client.schema();
    assert_eq!((schema.is_expiry_pending, schema.expiry_version), (true, changed));
}

fn expiry(client: &mut Client) -> Option<HybridTime> {
    client.value().expect("the item exists").expires
}

#[test]
fn every_kind_of_write_gets_the_expiry_of_its_item() {
    let mut client = Client::new(1, 3);
    set_attribute(&mut client, Some("ends"));
    let (item, expires) = expiring(&mut client, 50);
    client.make(put(&item));
    assert_eq!(expiry(&mut client), expires);
    client.make(update("ADD ends :more", r#"":more": {"N": "1.5"}"#));
    assert_eq!(expiry(&mut client), expires.map(|time| time.plus_ms(1_500)));
    client.make(update("REMOVE ends", ""));
    assert_eq!(expiry(&mut client), None);
    let value = Some(item.encode().expect("small").into());
    let write = crate::world::Put { value, ..crate::world::put("k", "") };
    client.world.put(node(2), client.table, write).expect("all are up");
    assert_eq!(expiry(&mut client), expires);
}

#[test]
fn an_edit_finds_an_expired_item_absent() {
    let mut client = Client::new(1, 3);
    set_attribute(&mut client, Some("ends"));
    let (expiring, _) = expiring(&mut client, 2);
    client.make(put(&expiring));
    client.world.run_ms(2_500);
    let edited = client.make(only_if(add_one(), "attribute_not_exists(id)"));
    assert_eq!(edited.verdict, EditVerdict::Done);
    assert_eq!(client.item(), Some(item(r#""n": {"N": "1"}"#)));
}

#[test]
fn the_renewal_of_an_expiry_changes_nothing_else_and_creates_no_item() {
    let mut client = Client::new(1, 3);
    let renew = || of_action(EditAction::RenewExpiry);
    let (item, expires) = expiring(&mut client, 5);
    client.make(put(&item));
    set_attribute(&mut client, Some("ends"));
    assert_eq!(expiry(&mut client), None);
    client.make(renew());
    assert_eq!(expiry(&mut client), expires);
    set_attribute(&mut client, None);
    client.make(renew());
    client.world.run_ms(6_000);
    let before = client.value();
    client.make(renew());
    assert_eq!((client.value(), before.as_ref().map(item_in)), (before.clone(), Some(item)));
    client.make(of_action(EditAction::Delete));
    client.make(renew());
    assert_eq!(client.item(), None);
}

#[test]
fn an_item_that_has_expired_by_its_attribute_does_not_travel() {
    let mut client = Client::new(1, 4);
    set_attribute(&mut client, Some("ends"));
    let (mut item, _) = expiring(&mut client, 2);
    item.insert("text", "x".repeat(20_000));
    client.make(put(&item));
    let Client { mut world, table, .. } = client;
    world.run_ms(2_500);
    let at = world.outsiders(table, "k")[0];
    let ((), bytes) = world.with_traffic(|world| {
        assert_eq!(world.export(at, table, 10), []);
        assert_eq!(world.get(at, table, "k").expect("all are up").siblings, []);
    });
    assert!(bytes < 5_000, "{bytes} bytes");
}
