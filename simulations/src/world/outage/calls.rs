//! Calls during an outage. A repetition with a stable majority succeeds, also after a plain put, and is made only if no earlier attempt
//! was. A first attempt that comes after it has no effect.

use futures_util::future::join_all;
use quoit_client::{
    CallAttempt, Calls, Edit, Key, NewKind, NewTable, SchemaKey, SchemaKeyType, SchemaKeys, Table,
    TableSchema,
};
use quoit_items::{AttributeValue, Item};

use super::{Outage, Outcome};
use crate::world::tables::register;

const ORDERS: u64 = 4;

pub(super) struct Orders(Table);

impl Orders {
    pub(super) async fn new(outage: &Outage) -> Outcome<Self> {
        let keys =
            SchemaKeys { partition: SchemaKey::new("id", SchemaKeyType::String), sort: None };
        let kind = NewKind::Items {
            schema: Box::new(TableSchema::new("orders", keys)),
            replication: Some(3),
        };
        Ok(Self(outage.create(NewTable::new("orders", kind, register(3))).await?))
    }

    pub(super) async fn judge(&self, outage: &Outage) {
        let ids = (0..ORDERS)
            .map(|it| it.to_string())
            .filter(|id| outage.has_majority(&self.0, id.as_bytes()));
        join_all(ids.map(async |id| {
            let key = Key { partition: id.clone().into(), sort: Default::default() };
            let order = |state: &str| {
                Item::from_iter(
                    [("id", &*id), ("state", state)]
                        .map(|(name, it)| (name, AttributeValue::String(it.to_owned()))),
                )
            };
            let [opening, payment] = [1, 2].map(|kind| (outage.link.below(u64::MAX), kind));
            // Each attempt reaches a gateway that knows no other one.
            let put = async |call, number, state| {
                let edit = Edit::put(&order(state));
                Calls::default()
                    .edit(&self.0, &key, &edit, CallAttempt { call, number }, || outage.link.wall())
                    .await
            };
            let first = outage.link.pick(&[1, 2]);
            for (call, number, state) in
                [(opening, first, "open"), (payment, 1, "paid"), (opening, 3, "open")]
            {
                outage
                    .demand(&format!("attempt {number} for order {id}"), false, async || {
                        put(call, number, state).await
                    })
                    .await;
            }
            let _ = put(opening, 3 - first, "open").await;
            let is_paid = async || -> Outcome {
                let found = self
                    .0
                    .get(&key)
                    .await?
                    .single()
                    .map(|it| Item::decode(&it.bytes))
                    .transpose()?;
                if found == Some(order("paid")) {
                    Ok(())
                } else {
                    Err(format!("it is {found:?}").into())
                }
            };
            outage.demand(&format!("the payment of order {id}"), false, is_paid).await;
        }))
        .await;
    }
}
