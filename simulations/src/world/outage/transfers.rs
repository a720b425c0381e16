//! Transactions during an outage. An account may be held only by a transfer that has met the failure, and whose decision has no majority.
//! Later transfers hold nothing, whether they succeed or not. Afterwards the accounts add up to zero.

use std::cell::RefCell;
use std::collections::BTreeSet;

use futures_util::future::join_all;
use quoit_client::transaction::Transaction;
use quoit_client::{NewKind, NewTable, Table};

use super::{Outage, Outcome};
use crate::world::tables::register;

/// Number of accounts. The load before the judged transfers uses the first half.
const ACCOUNTS: u64 = 16;

pub(super) struct Transfers {
    table: Table,
    may_be_held: RefCell<BTreeSet<u64>>,
}

impl Transfers {
    pub(super) async fn new(outage: &Outage) -> Outcome<Self> {
        let table = outage.create(NewTable::new("accounts", NewKind::Plain, register(3))).await?;
        let transfers = Self { table, may_be_held: RefCell::default() };
        // The first transaction of a table needs the voters.
        outage.insist(async || Ok(transfers.transfer(outage, [0, 1]).0.run().await?)).await?;
        Ok(transfers)
    }

    /// A transfer, and whether its decision has a majority.
    fn transfer(&self, outage: &Outage, accounts: [u64; 2]) -> (Transaction, bool) {
        let [from, to] = accounts.map(|it| it.to_string());
        let transfer =
            outage.client.transaction().add(&self.table, &*from, -1).add(&self.table, to, 1);
        if outage.link.below(2) == 0 {
            return (transfer, outage.has_majority(&self.table, from.as_bytes()));
        }
        let name = outage.link.below(u64::MAX).to_string();
        (transfer.idempotency_id(&*name), outage.has_majority(&self.table, name.as_bytes()))
    }

    pub(super) async fn load(&self, outage: &Outage) {
        join_all((0..ACCOUNTS / 2).step_by(2).map(async |from| {
            while outage.goes_on().await {
                let (transfer, has_decision) = self.transfer(outage, [from, from + 1]);
                if !has_decision {
                    self.may_be_held.borrow_mut().extend([from, from + 1]);
                }
                let _ = transfer.run().await;
            }
        }))
        .await;
    }

    pub(super) async fn judge(&self, outage: &Outage) {
        let has_majority =
            |account: &u64| outage.has_majority(&self.table, account.to_string().as_bytes());
        let may_be_held = |account: &u64| self.may_be_held.borrow().contains(account);
        for first in 0..2 {
            join_all((first..ACCOUNTS).step_by(2).map(async |from| {
                let accounts = [from, (from + 1) % ACCOUNTS];
                let (transfer, has_decision) = self.transfer(outage, accounts);
                let is_exception =
                    !has_decision || accounts.iter().any(|it| may_be_held(it) || !has_majority(it));
                outage
                    .demand(&format!("the transfer {accounts:?}"), is_exception, async || {
                        transfer.run().await
                    })
                    .await;
            }))
            .await;
        }
        join_all((0..ACCOUNTS).filter(has_majority).map(async |account| {
            let read = async || self.table.get(account.to_string()).await;
            outage.demand(&format!("account {account}"), may_be_held(&account), read).await;
        }))
        .await;
    }

    pub(super) async fn verify(&self, outage: &Outage) -> Outcome {
        let items = outage.insist(async || Ok(self.table.export().collect().await?)).await?;
        let balances = items
            .iter()
            .flat_map(|it| &it.siblings)
            .map(|it| String::from_utf8_lossy(&it.bytes).parse::<i64>());
        let total: i64 = balances.sum::<Result<_, _>>()?;
        outage.expect(total == 0, format!("the accounts add up to {total}"));
        Ok(())
    }
}
