//! Writes items whose keys, fields and sizes are at their limits, or just beyond. Then the table gets indexes with projections, for which
//! some fields are too long. Expiry is turned off shortly before the items' time, so they must stay.

use quoit_client::tracking::{
    FeedOptions, IndexDefinition, IndexField, IndexKind, IndexProjection, LaneCount, TrackingChange,
};
use quoit_client::{
    Cause, Edit, Key, NewKind, NewTable, SchemaKey, SchemaKeyType, SchemaKeys, TableChangeError,
    TableOptions, TableSchema,
};
use quoit_items::{AttributeValue, Item};

use super::{Outcome, Program};

pub(super) const TABLE: &str = "sessions";
/// DynamoDB's limits: of a partition key, of a sort key, and of an item.
const PARTITION_BYTES: usize = 2_048;
const SORT_BYTES: usize = 1_024;
const ITEM_BYTES: usize = 400 << 10;
/// By how much expiry must be turned off before an item's time, because no clock is exact.
const MARGIN_MS: u64 = 1_200;
/// A time that no wrong clock reaches, in seconds since 1970.
const FAR_S: u32 = u32::MAX;

/// An item that was acknowledged. No key is written twice.
struct Stored {
    key: Key,
    item: Item,
    end_ms: u64,
}

pub(super) fn table(options: TableOptions) -> NewTable {
    let mut schema = TableSchema::new(
        TABLE,
        SchemaKeys { partition: text_key("id"), sort: Some(text_key("part")) },
    );
    schema.expiry_attribute = Some("end".to_owned());
    let kind = NewKind::Items { schema: Box::new(schema), replication: Some(options.replication) };
    let mut feed = FeedOptions::default();
    feed.lanes = LaneCount::try_from(1).ok();
    NewTable::new(TABLE, kind, options).tracked([TrackingChange::EnableFeed(feed)])
}

pub(super) async fn run(program: &Program) -> Outcome {
    let Program { client, table, link, .. } = program;
    program.goes_on(10_000).await;
    let stored = futures_util::future::join_all((0..8).map(|number| put(program, number))).await;
    let create_indexes = async || {
        client
            .change_tracking(TABLE, indexes().map(|(it, ..)| TrackingChange::CreateIndex(it)))
            .await
    };
    let _ = create_indexes().await;
    let turn_off = async || {
        client
            .change_schema::<TableChangeError>(|record| {
                let mut schema = record.table(TABLE).and_then(|it| it.schema.as_deref()).cloned();
                let was_on = schema.as_mut().and_then(|it| it.expiry_attribute.take()).is_some();
                Ok(schema.filter(|_| was_on).map(|it| (table.definition().id, it, Vec::new())))
            })
            .await
    };
    let off_ms = turn_off().await.ok().filter(|_| program.are_clocks_right).map(|_| link.wall().0);
    link.log(format!("PROGRAM has turned expiry off at {off_ms:?}"));

    program.after_faults().await?;
    program.insist(async || Ok(create_indexes().await?)).await?;
    let mut stored = Vec::from_iter(stored.into_iter().flatten());
    let safe_from_ms = off_ms.map_or(u64::from(FAR_S - 1) * 1_000, |it| it + MARGIN_MS);
    stored.retain(|it| safe_from_ms < it.end_ms);
    for Stored { key, item, end_ms } in &stored {
        let reading = program.insist(async || Ok(table.get(key).await?)).await?;
        let found = reading.single().map(|it| Item::decode(&it.bytes)).transpose()?;
        program.expect(
            |it| &mut it.rules,
            found.as_ref() == Some(item),
            format!(
                "expiry was off at {off_ms:?}, and an item with the end {end_ms} is gone: {key:?}"
            ),
        );
    }
    for (index, bytes_max, names) in indexes() {
        // A global index may lag.
        let outcome = program.insist(async || {
            let rows = table.index(&index.name).await?.scan().collect().await?;
            for Stored { key, item, .. } in &stored {
                let fits = matches!(item.get("town"), Some(AttributeValue::String(it)) if it.len() <= bytes_max);
                let wanted: Item = names.iter().filter_map(|it| Some((*it, item.get(it)?.clone()))).collect();
                let found = rows.iter().filter(|row| row.key == *key).map(|row| Item::decode(&row.value).ok());
                if found.ne(fits.then_some(Some(wanted))) {
                    return Err(format!("wrong rows of {key:?}").into());
                }
            }
            Ok(())
        }).await;
        program.expect(
            |it| &mut it.limits,
            outcome.is_ok(),
            format!("{}: {outcome:?}", index.name),
        );
    }
    Ok(())
}

/// The indexes, each with the longest field that it takes, and the attributes that it keeps.
fn indexes() -> [(IndexDefinition, usize, &'static [&'static str]); 2] {
    let town = IndexField::Attribute(text_key("town"));
    let mut global = IndexDefinition::new("global", IndexKind::Global(town.clone()), None);
    global.projection = IndexProjection::Keys;
    let mut local = IndexDefinition::new("local", IndexKind::Local, Some(town));
    local.projection = IndexProjection::Fields(vec!["end".to_owned()]);
    [
        (global, PARTITION_BYTES, &["id", "part", "town"]),
        (local, SORT_BYTES, &["id", "part", "town", "end"]),
    ]
}

/// Writes an item, and checks that it is refused as invalid only if it breaks a limit.
async fn put(program: &Program, number: u8) -> Option<Stored> {
    let link = &program.link;
    let text = |bytes: usize| char::from(b'a' + number).to_string().repeat(bytes);
    let near = |limit| link.pick(&[1, 1, 1, 127, 128, 256, limit - 1, limit, limit, limit + 1]);
    let id = text(near(PARTITION_BYTES));
    let part = text(near(SORT_BYTES));
    let town = text(link.pick(&[
        1,
        SORT_BYTES,
        SORT_BYTES + 1,
        PARTITION_BYTES,
        PARTITION_BYTES + 1,
        5_000,
    ]));
    let now_s = link.wall().0 / 1_000;
    let end_s = link.pick(&[now_s + 3, now_s + 3, now_s + 4, now_s + 8, FAR_S.into()]);
    let end = AttributeValue::Number(u32::try_from(end_s).ok()?.into());
    let with_padding = |bytes| {
        let texts = [
            ("id", id.clone()),
            ("part", part.clone()),
            ("town", town.clone()),
            ("rest", text(bytes)),
        ];
        texts
            .map(|(name, it)| (name, AttributeValue::String(it)))
            .into_iter()
            .chain([("end", end.clone())])
            .collect::<Item>()
    };
    let bytes = match number {
        0 => link.pick(&[ITEM_BYTES, ITEM_BYTES, ITEM_BYTES + 1]),
        // Around the size from which a value is stored out of line.
        1 => (64 << 10) - link.below(64) as usize,
        _ => 0,
    };
    let item = with_padding(bytes.saturating_sub(with_padding(0).size_bytes()));
    let sizes = [id.len(), part.len(), bytes];
    let is_valid = id.len() <= PARTITION_BYTES && part.len() <= SORT_BYTES && bytes <= ITEM_BYTES;
    let key = Key { partition: id.into(), sort: part.into() };
    let outcome = program.table.edit(&key, &Edit::put(&item)).await.map(drop);
    let is_right = outcome
        .as_ref()
        .map_or_else(|error| !is_valid || error.class().cause != Cause::Invalid, |()| is_valid);
    program.expect(
        |it| &mut it.limits,
        is_right,
        format!("an item with the sizes {sizes:?} gets {outcome:?}"),
    );
    outcome.ok().map(|()| Stored { key, item, end_ms: end_s * 1_000 })
}

fn text_key(name: &str) -> SchemaKey {
    SchemaKey::new(name, SchemaKeyType::String)
}
