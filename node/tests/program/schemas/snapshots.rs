//! Restores of tables with a schema.

use std::path::Path;

use quoit_client::tracking::{IndexDefinition, IndexField, TrackingChange};
use quoit_client::{SchemaKey, SchemaKeyType, TableSchema};

use super::*;
use crate::backup::held;

fn schema_of(up: &Up, name: &str) -> TableSchema {
    let client = up.client();
    client.table(name).expect("it is there").inner().schema().expect("it has one").clone()
}

fn by_tag() -> IndexDefinition {
    let tag = IndexField::Attribute(SchemaKey::new("tag", SchemaKeyType::String));
    let sort = [("id", SchemaKeyType::String), ("day", SchemaKeyType::Number)];
    let sort = sort.map(|(name, key_type)| IndexField::Attribute(SchemaKey::new(name, key_type)));
    IndexDefinition::with_fields("by-tag", [tag], sort)
}

/// Gives `orders` settings, and an index that one of its items does not fit.
fn add_index(up: &Up) {
    run(up, r#"put orders old {"tag":{"N":"1"}} --sort 1"#);
    let mut schema = schema_of(up, "orders");
    let tracking = vec![TrackingChange::CreateIndex(by_tag())];
    schema.settings = "kept as it is".to_owned();
    let client = up.client();
    let id = client.table("orders").expect("it is there").inner().definition().id;
    client
        .wait(client.inner().set_schema_and_tracking(id, schema, tracking))
        .expect("all nodes are up");
}

/// A file in DynamoDB JSON has only items, so the command that its export prints has the index.
fn check_export_of_the_index(up: &Up, scratch: &Path) {
    let file = scratch.join("indexed.json").display().to_string();
    let definitions = r#"{"indexes":[{"name":"by-tag","partition":{"attribute":"tag:S"},"sort":{"several":[{"attribute":"id:S"},{"attribute":"day:N"}]},"projection":"all"}]}"#;
    ends(up, &format!("export orders --output {file}"), 0, "--definitions");
    let reported = json_of(up, &format!("export orders --output {file}"));
    assert_eq!(reported["definitions"], serde_json::from_str::<Value>(definitions).expect("JSON"));
    run(
        up,
        &format!(
            "import {file} --table indexed --create --key id:S --sort day:N --definitions {definitions}"
        ),
    );
    assert_eq!(run(up, "export indexed"), run(up, "export orders"));
    ends(up, r#"put indexed new {"tag":{"N":"1"}} --sort 1"#, 2, "by-tag");
}

pub(super) fn check_restore(up: &Up, scratch: &Path) {
    add_index(up);
    let before = held(&up.client(), "orders");
    run(up, "snapshot create items");
    let folder = |(id, _): &(String, u32)| {
        up.directory.join(id).join("data/snapshots/items").display().to_string()
    };
    let restore = format!("restore {}", up.nodes.iter().map(folder).collect::<Vec<_>>().join(" "));

    run(up, "delete orders old --sort 1");
    ends(up, r#"put orders old {"tag":{"N":"1"}} --sort 1"#, 2, "by-tag");
    run(up, "put orders later {} --sort 1");
    ends(up, &format!("{restore} --table orders --replace --yes"), 0, "3 written");
    assert_eq!(held(&up.client(), "orders"), before);
    ends(
        up,
        &format!("{restore} --table orders --into plain"),
        2,
        "plain has no schema, and orders had the key",
    );
    ends(up, &format!("{restore} --table orders --into moved"), 2, "moved has the key id:N");
    ends(up, &format!("{restore} --table plain --into orders"), 2, "plain had no schema");
    run(up, "tables create lasting --key id:S --sort day:N");
    ends(up, &format!("{restore} --table orders --into lasting"), 0, "expire by no attribute");
    assert!(json_of(up, "get lasting cy --sort 1")["siblings"][0]["expires_ms"].is_null());

    check_export_of_the_index(up, scratch);

    let small = cluster().nodes(1).start();
    let said = describe(&small.command(&[]).args(words(&restore)).output().expect("it runs"));
    assert!(said.starts_with("exit status: 0") && !said.contains("roles, tokens"), "{said}");
    assert_eq!(held(&small.client(), "orders"), before);
    let kept = |it: TableSchema| (it.full_name, it.keys, it.expiry_attribute, it.settings);
    assert_eq!(kept(schema_of(&small, "orders")), kept(schema_of(up, "orders")));
    let restored = small.client().table("orders").expect("it is there");
    let indexes = restored.inner().definition().indexes();
    assert_eq!(indexes.iter().map(|it| it.definition.clone()).collect::<Vec<_>>(), [by_tag()]);
    assert_eq!(run(&small, &format!("keys {}", long_name())), "AP8=\n");
    small.stop();
}
