//! The `register` tables of the fake cluster.

use std::collections::BTreeMap;

use bytes::Bytes;
use quoit_client::{ClusterRecord, FailureCode, KeyAction, KeyCondition};
use quoit_protocol::change::{ChangeKey, Changed};
use quoit_protocol::{
    ClientRequest, ClientResponse, Get, Got, Key, Sibling, Write, WriteId, Written, value_checksum,
};
use quoit_ring::{HybridTime, TableId};

use super::{context_of, failure};

/// The keys of all `register` tables.
#[derive(Default)]
pub(super) struct Registers {
    keys: BTreeMap<(TableId, Key), Register>,
    /// The changes that are done, with their answers.
    done: BTreeMap<WriteId, Changed>,
    last_ballot: u64,
}

/// What a key holds.
#[derive(Default)]
struct Register {
    value: Option<Sibling>,
    context: Bytes,
}

impl Registers {
    pub(super) fn serve(
        &mut self,
        request: ClientRequest,
        record: &ClusterRecord,
    ) -> ClientResponse {
        match request {
            ClientRequest::Get(Get { head, key, .. }) => {
                let held = self.keys.entry((head.table, key)).or_default();
                let siblings = held.value.clone().into_iter().collect();
                let (time, context) = (HybridTime(self.last_ballot), held.context.clone());
                Got { time, siblings, context, answered: 2, repaired: false }.into()
            }
            ClientRequest::Write(Write { head, key, value, checksum, .. }) => {
                let value = value.map(|value| (value, checksum));
                Written::from(self.write((head.table, key), value)).into()
            }
            ClientRequest::ChangeKey(change) => self.change(*change, record),
            _ => failure(FailureCode::Invalid, false, "no pages of register tables here").into(),
        }
    }

    /// Writes the next state of a key, and returns the answer to a change that does so.
    fn write(&mut self, key: (TableId, Key), value: Option<(Bytes, u64)>) -> Changed {
        self.last_ballot += 1;
        let time = HybridTime(self.last_ballot);
        let context = context_of(time);
        let value = value.map(|(value, checksum)| Sibling {
            value,
            checksum,
            expires: None,
            written: time,
        });
        self.keys.insert(key, Register { value: value.clone(), context: context.clone() });
        Changed { time, is_done: true, value, context, dot: (1, time), acknowledged: 2 }
    }

    fn change(&mut self, change: ChangeKey, record: &ClusterRecord) -> ClientResponse {
        let ChangeKey { head, key, condition, action, id, .. } = change;
        let token = record.token(&key.partition);
        let key = (head.table, key);
        let held = self.keys.entry(key.clone()).or_default();
        if let Some(done) = self.done.get(&id.write) {
            // The result of an earlier attempt is only known while nothing has replaced it.
            let value = done.value.clone().filter(|_| held.context == done.context);
            return Box::new(Changed { value, ..done.clone() }).into();
        }
        let value = held.value.as_ref().map(|sibling| &sibling.value);
        let is_true = match &condition {
            KeyCondition::Any => true,
            KeyCondition::Absent => value.is_none(),
            KeyCondition::Present => value.is_some(),
            KeyCondition::Value(expected) => value == Some(expected),
            KeyCondition::Context(context) => *context == held.context,
        };
        if !is_true {
            let (value, context) = (held.value.clone(), held.context.clone());
            let time = HybridTime(self.last_ballot);
            let (is_done, dot) = (false, (1, time));
            let changed = Changed { time, is_done, value, context, dot, acknowledged: 0 };
            return Box::new(changed).into();
        }
        let (new, is_shown) = match action {
            KeyAction::Put { value, checksum, .. }
            | KeyAction::PutExpiring { value, checksum, .. } => (Some((value, checksum)), false),
            KeyAction::Delete => (None, false),
            KeyAction::Add(amount) | KeyAction::AddExpiring { amount, .. } => {
                let number = value.map_or("0", |value| std::str::from_utf8(value).unwrap());
                let sum = (number.parse::<i64>().unwrap() + amount).to_string();
                let checksum = value_checksum(token, sum.as_bytes());
                (Some((Bytes::from(sum), checksum)), true)
            }
            KeyAction::Keep => (held.value.clone().map(|it| (it.value, it.checksum)), true),
        };
        let mut changed = self.write(key, new);
        changed.value = changed.value.filter(|_| is_shown);
        self.done.insert(id.write, changed.clone());
        Box::new(changed).into()
    }
}
