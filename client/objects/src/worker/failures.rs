//! Lets background work go on after a key or a virtual node has failed, and come back to it later.

use std::collections::VecDeque;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use crate::table::{PAGE_ROWS, in_batches};
use crate::{Bucket, Cursor, Error, Object};

/// Pause after a failure before any failed work is tried again, in milliseconds.
const RETRY_PAUSE_MS: u64 = 5_000;

/// The pieces of a pass that have failed, each with its error. Times are those of a monotonic clock.
#[derive(Debug)]
pub struct Retries<T, E = Error> {
    /// The piece that has waited longest comes first.
    failed: VecDeque<(T, E)>,
    due_ms: u64,
}

impl<T, E> Default for Retries<T, E> {
    fn default() -> Self {
        Self { failed: VecDeque::new(), due_ms: 0 }
    }
}

impl<T: Copy + PartialEq, E: Clone> Retries<T, E> {
    /// Notes how the work on a piece has ended.
    pub fn note(&mut self, piece: T, outcome: Result<(), E>, now_ms: u64) {
        self.failed.retain(|(other, _)| *other != piece);
        if let Err(error) = outcome {
            self.failed.push_back((piece, error));
            self.due_ms = now_ms + RETRY_PAUSE_MS;
        }
    }

    /// The piece to try again now, if any.
    pub fn due(&self, now_ms: u64) -> Option<T> {
        self.failed.front().map(|(piece, _)| *piece).filter(|_| now_ms >= self.due_ms)
    }

    /// The latest error, as long as any piece has not succeeded.
    pub fn outcome(&self) -> Result<(), E> {
        self.failed.back().map_or(Ok(()), |(_, error)| Err(error.clone()))
    }
}

/// A visit of all objects with a prefix. Unlike a listing, it does not end at an object or a range that cannot be read.
#[derive(Debug)]
pub struct ObjectWalk {
    /// The stretches of keys that are not finished.
    left: Vec<Cursor>,
}

impl ObjectWalk {
    /// A walk that has not begun.
    pub fn of(prefix: &str) -> Self {
        // No text has this byte.
        let end = [prefix.as_bytes(), &[0xff]].concat();
        Self { left: vec![Cursor::ascending(prefix.to_owned().into(), Some(end.into()))] }
    }

    /// Visits the objects that are left.
    ///
    /// # Errors
    /// The first error. The next call reads only the pages again that have had one.
    pub async fn advance<'a>(
        &mut self,
        bucket: &Bucket,
        visit: &(impl Fn(Object) -> BoxFuture<'a, Result<(), Error>> + Sync),
    ) -> Result<(), Error> {
        let visit_key = |key: Bytes| {
            let visited = async move {
                let Ok(key) = str::from_utf8(&key) else { return Ok(()) };
                let Some(object) = bucket.head(key).await? else { return Ok(()) };
                visit(object).await
            };
            visited.boxed()
        };
        let mut outcome = Ok(());
        for mut cursor in std::mem::take(&mut self.left) {
            while !cursor.is_finished() {
                let mut page = cursor.clone();
                let of_page = match bucket.directory.next_keys(&mut cursor, PAGE_ROWS).await {
                    Ok(keys) => try_each(keys, visit_key).await,
                    Err(error) => {
                        bucket.directory.skip_range(&mut cursor).await;
                        Err(error)
                    }
                };
                if !cursor.is_finished() {
                    page.to = Some(cursor.from.clone());
                }
                self.left.extend(of_page.is_err().then_some(page));
                outcome = outcome.and(of_page);
            }
        }
        outcome
    }
}

/// As [`in_batches`], but goes on after an error, and returns the first one.
pub(crate) async fn try_each<'a, I>(
    items: impl IntoIterator<Item = I>,
    begin: impl Fn(I) -> BoxFuture<'a, Result<(), Error>>,
) -> Result<(), Error> {
    in_batches(items, move |item| begin(item).map(Ok).boxed()).await?.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[test]
    fn a_piece_that_fails_again_and_again_keeps_no_other_one_from_its_retry() {
        let mut retries = Retries::default();
        retries.note(1, Err("lost"), 0);
        retries.note(2, Err("away"), 0);
        assert_eq!([0, RETRY_PAUSE_MS].map(|now| retries.due(now)), [None, Some(1)]);
        retries.note(1, Err("lost"), RETRY_PAUSE_MS);
        assert_eq!(retries.due(u64::MAX), Some(2));
        retries.note(2, Ok(()), 0);
        assert_eq!(retries.outcome(), Err("lost"));
        retries.note(1, Ok(()), 0);
        assert_eq!((retries.outcome(), retries.due(u64::MAX)), (Ok(()), None));
    }

    #[test]
    fn all_items_are_tried_although_the_first_one_fails() {
        let tried = AtomicU32::new(0);
        let work = async || match tried.fetch_add(1, Ordering::Relaxed) {
            0 => Err(Error::Contended),
            _ => Ok(()),
        };
        let outcome = try_each(0..100, |_| work().boxed()).now_or_never();
        assert_eq!((outcome, tried.into_inner()), (Some(Err(Error::Contended)), 100));
    }
}
