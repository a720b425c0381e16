//! Tables with a schema: their creation, edits of their items, and the expiry that follows from the items.

mod calls;
mod edits;
mod ended_expiry;
mod expiry;
mod quotas;
mod repetitions;
mod schemas;

use bytes::Bytes;
use quoit_items::{ExpressionParameters, Item};
use quoit_protocol::change::ChangeId;
use quoit_protocol::edit::{EditAction, EditKey, EditVerdict, Edited, ItemEdit, ReturnedItems};
use quoit_protocol::{
    ChangeTables, ClientResponse, Failure, FailureCode, Sibling, TableChange, WriteId,
    value_checksum,
};
use quoit_ring::{
    ConflictPolicy, Epoch, HybridTime, NodeId, SchemaKey, SchemaKeyType, SchemaKeys, TableId,
    TableSchema,
};

use crate::world::{World, key, node, options};

/// A cluster with the table "t", and a client of its item "k". The key attribute is `id`.
struct Client {
    world: World,
    table: TableId,
    /// Number of edits that were begun.
    edits: u64,
}

pub fn keys(name: &str) -> SchemaKeys {
    SchemaKeys { partition: SchemaKey::new(name, SchemaKeyType::String), sort: None }
}

/// The creation of the table "t" by the call with this number.
fn creation(call: u64) -> TableChange {
    let mut schema = Box::new(TableSchema::new("t", keys("id")));
    schema.created_by = (call, 0);
    let (name, options) = ("t".to_owned(), options(ConflictPolicy::Register));
    TableChange::CreateWithSchema {
        name,
        options,
        datacenters: Vec::new(),
        schema,
        tracking: Vec::new(),
        since: Epoch(0),
    }
}

/// The item "k" with these further attributes, in DynamoDB JSON.
fn item(attributes: &str) -> Item {
    let mut item = Item::from_json(format!("{{{attributes}}}").as_bytes()).expect("an item");
    item.insert("id", "k");
    item
}

fn item_in(value: &Sibling) -> Item {
    Item::decode(&value.value).expect("the table has only items")
}

fn of_action(action: EditAction) -> ItemEdit {
    ItemEdit { condition: None, action, returned: ReturnedItems::default() }
}

fn put(item: &Item) -> ItemEdit {
    of_action(EditAction::Put {
        item: item.encode().expect("within the limits").into(),
        checksum: 0,
    })
}

/// An update. `values` has its placeholders, in DynamoDB JSON.
fn update(expression: &str, values: &str) -> ItemEdit {
    let values = Item::from_json(format!("{{{values}}}").as_bytes()).expect("values");
    let values = (!values.is_empty()).then(|| values.into_iter().collect());
    let parameters =
        ExpressionParameters { update: Some(expression), values, ..Default::default() };
    let update = parameters.parse().expect("an update").update.expect("it was given");
    of_action(EditAction::Update(update.encode().expect("parsed").into()))
}

fn add_one() -> ItemEdit {
    update("ADD n :one", r#"":one": {"N": "1"}"#)
}

fn only_if(edit: ItemEdit, condition: &str) -> ItemEdit {
    let parameters = ExpressionParameters { condition: Some(condition), ..Default::default() };
    let condition = parameters.parse().expect("a condition").condition.expect("it was given");
    ItemEdit { condition: Some(condition.encode().expect("parsed").into()), ..edit }
}

fn returning(edit: ItemEdit, old: bool, new: bool) -> ItemEdit {
    ItemEdit { returned: ReturnedItems { old, new, old_if_false: old }, ..edit }
}

fn repeated(edit: &EditKey) -> EditKey {
    EditKey { is_repeated: true, ..edit.clone() }
}

/// Changes the tables at a node, and waits until all nodes know the result.
fn change_tables(world: &mut World, at: NodeId, change: TableChange) -> Result<(), Failure> {
    if let ClientResponse::Failure(failure) = world.try_change_tables(at, change) {
        return Err(failure);
    }
    world.run_until("all follow the record", |world| {
        let follows = |id: &NodeId| world.record(*id).epoch == world.record(at).epoch;
        world.ids().iter().all(follows)
    });
    Ok(())
}

impl Client {
    fn new(seed: u64, nodes: u64) -> Self {
        Self::in_world(World::new(seed, nodes))
    }

    fn in_world(mut world: World) -> Self {
        world.form();
        change_tables(&mut world, node(1), creation(1)).expect("all are up");
        let table = world.record(node(1)).table("t").expect("just created").id;
        Self { world, table, edits: 0 }
    }

    fn schema(&self) -> TableSchema {
        let table = self.world.record(node(1)).table_by_id(self.table);
        table.and_then(|table| table.schema.as_deref()).expect("it has one").clone()
    }

    fn replacement(&self, schema: TableSchema) -> TableChange {
        let (name, schema) = ("t".to_owned(), Box::new(schema));
        TableChange::SetSchema {
            name,
            table: self.table,
            schema,
            tracking: Vec::new(),
            since: Epoch(0),
        }
    }

    fn change_schema(&mut self, change: impl FnOnce(&mut TableSchema)) -> Result<(), Failure> {
        let mut schema = self.schema();
        schema.changed_by = (schema.version, 9);
        change(&mut schema);
        let change = self.replacement(schema);
        change_tables(&mut self.world, node(1), change)
    }

    /// The nodes that may coordinate the item, the preferred one first.
    fn coordinators(&self) -> [NodeId; 3] {
        self.world.coordinators(self.table, b"k").try_into().expect("N is 3")
    }

    /// The hybrid time of the item's preferred coordinator.
    fn time(&mut self) -> HybridTime {
        let at = self.coordinators()[0];
        self.world.get(at, self.table, "another").expect("a majority is up").time
    }

    /// An edit that begins now, and was not sent yet.
    fn begin(&mut self, mut edit: ItemEdit) -> EditKey {
        self.edits += 1;
        if let EditAction::Put { item, checksum } = &mut edit.action {
            *checksum = value_checksum(self.world.record(node(1)).token(b"k"), item);
        }
        let id = ChangeId { write: WriteId(self.edits, 7), begun: self.time() };
        EditKey { id, ..*EditKey::new(self.table, key("k"), edit, None) }
    }

    fn send(&mut self, at: NodeId, edit: &EditKey) -> u64 {
        let head = self.world.head(at, self.table, &edit.key.partition);
        self.world.send(at, Box::new(EditKey { head, ..edit.clone() }))
    }

    fn answer(&mut self, request: u64) -> Result<Edited, Failure> {
        match self.world.wait(request) {
            ClientResponse::Edited(edited) => Ok(*edited),
            ClientResponse::Failure(failure) => Err(failure),
            other => panic!("{other:?} answers no edit"),
        }
    }

    fn ask(&mut self, edit: &EditKey) -> Result<Edited, Failure> {
        let request = self.send(node(1), edit);
        self.answer(request)
    }

    /// Makes a new edit, which a node must answer.
    #[track_caller]
    fn make(&mut self, edit: ItemEdit) -> Edited {
        let edit = self.begin(edit);
        self.ask(&edit).expect("all are up")
    }

    /// The value of the key, as all nodes read it.
    #[track_caller]
    fn value(&mut self) -> Option<Sibling> {
        let read = |id| self.world.get(id, self.table, "k").expect("all are up").siblings.pop();
        let mut values: Vec<_> = [1, 2, 3].map(node).map(read).into();
        values.dedup();
        assert_eq!(values.len(), 1, "{values:?}");
        values.remove(0)
    }

    #[track_caller]
    fn item(&mut self) -> Option<Item> {
        self.value().as_ref().map(item_in)
    }
}

#[track_caller]
fn check_invalid<T: std::fmt::Debug>(result: Result<T, Failure>, reason: &str) {
    let failure = result.expect_err("it is refused");
    assert_eq!((failure.code, failure.unknown), (FailureCode::Invalid, false), "{failure:?}");
    assert!(failure.message.contains(reason), "{failure:?}");
}
