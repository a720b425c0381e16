//! The operations on the ordered table. Each value is the number of its write.

use bytes::Bytes;
use quoit_objects::{Cursor, Error};
use quoit_protocol::change::{KeyAction, KeyCondition};
use quoit_protocol::{Key, Sibling};

use super::user::User;
use crate::invariants::lines::Held;
use crate::invariants::objects::Source;
use crate::plan::Guard;
use crate::plan::objects::KEYS;

impl User {
    pub(super) async fn set(&self, key: usize, id: u32, guard: Guard) -> Result<(), Error> {
        let (condition, before) = match guard {
            Guard::Any => (KeyCondition::Any, None),
            Guard::Unchanged => match self.read_value(key, id).await? {
                (Held::Nothing, _) if id.is_multiple_of(8) => {
                    (KeyCondition::Absent, Some(Held::Nothing))
                }
                (held, context) => (KeyCondition::Context(context), Some(held)),
            },
        };
        let writing = self.begin_write(key, id, before, Held::Value(id));
        let outcome = self
            .directory
            .change(key_of(key), condition, KeyAction::put(Bytes::from(id.to_string())), None)
            .await;
        writing.end(outcome.as_ref().map(|it| it.answer.is_done));
        outcome.map(drop)
    }

    pub(super) async fn unset(&self, key: usize, id: u32) -> Result<(), Error> {
        let writing = self.begin_write(key, id, None, Held::Nothing);
        let outcome =
            self.directory.change(key_of(key), KeyCondition::Any, KeyAction::Delete, None).await;
        writing.end(outcome.as_ref().map(|it| it.answer.is_done));
        outcome.map(drop)
    }

    pub(super) async fn scan(
        &self,
        id: u32,
        is_descending: bool,
        is_last: bool,
    ) -> Result<(), Error> {
        let (began_us, mut cursor, mut listed) =
            (self.now_us(), Cursor { is_descending, ..Cursor::default() }, Vec::new());
        while !cursor.is_finished() {
            let values = self.directory.next_values(&mut cursor, 1 + id / 4 % 5).await?;
            listed.extend(values.iter().map(|(key, got)| {
                (String::from_utf8_lossy(key).into_owned(), got.siblings.first().map(number_in))
            }));
        }
        let is_in_order =
            listed.is_sorted_by(|a, b| if is_descending { a.0 > b.0 } else { a.0 < b.0 });
        self.checks().scans.expect(is_in_order, || format!("scan {id} returns {listed:?}"));
        self.note_listing((id, began_us), &listed, is_last);
        Ok(())
    }

    /// Reads a key without the directory, by a change whose condition is false. Also returns its context.
    pub(super) async fn read_value(&self, key: usize, id: u32) -> Result<(Held, Bytes), Error> {
        let (began_us, never) = (self.now_us(), KeyCondition::Value(Bytes::from_static(b"never")));
        let found = self
            .directory
            .change(key_of(key), never, KeyAction::put(Bytes::new()), None)
            .await?
            .answer;
        let held = found.value.as_ref().map_or(Held::Nothing, |it| Held::Value(number_in(it)));
        self.note_reading(key, (id, began_us), held, Source::Key);
        Ok((held, found.context))
    }
}

fn key_of(key: usize) -> Key {
    Key { partition: KEYS[key].into(), sort: Bytes::new() }
}

fn number_in(sibling: &Sibling) -> u32 {
    String::from_utf8_lossy(&sibling.value).parse().expect("each value is a number")
}
