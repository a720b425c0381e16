//! Closes a table that is empty, so that it can be dropped without the loss of an acknowledged write.
//!
//! The closer marks the root, and then fences each key that has an entry. A creator has either read the root before the mark, so that
//! its entry is found, or it sees the mark and waits. Creators remove a mark that is old, and the closer's last step then fails.

use futures_util::FutureExt;

use super::Directory;
use super::map::{Door, Root};
use super::scan::Cursor;
use crate::table::{PAGE_ROWS, in_batches};
use crate::{Error, Id};

impl Directory {
    /// Makes sure that the table is empty for ever. The caller then drops it; if the caller stops, a worker does.
    ///
    /// # Errors
    /// [`Error::NotEmpty`], or any other one. After a failed request, the table may be closed.
    pub async fn close(&self) -> Result<(), Error> {
        // The mark would disturb the writers of a table that obviously has keys.
        let mut cursor = Cursor::default();
        while !cursor.is_finished() {
            if !self.next_values(&mut cursor, 16).await?.is_empty() {
                return Err(Error::NotEmpty);
            }
        }
        let own = Id::draw(&*self.keys.cluster);
        let root = self.update_root(|root| move_door(root, Door::Open, Door::Closing(own))).await?;
        // The mark of another closer serves as well, because it is there before the entries are read.
        let Door::Closing(mark) = root.door else { return Ok(()) };
        if let Err(error) = self.fence_all().await {
            let _ = self.reopen(mark).await;
            return Err(error);
        }
        match self
            .update_root(|root| move_door(root, Door::Closing(mark), Door::Closed))
            .await?
            .door
        {
            Door::Closed => Ok(()),
            Door::Open | Door::Closing(_) => Err(Error::Contended),
        }
    }

    /// Whether the table is empty for ever, and is to be dropped.
    ///
    /// # Errors
    /// Any error of a read.
    pub async fn is_closed(&self) -> Result<bool, Error> {
        Ok(self.view().await?.root.door == Door::Closed)
    }

    /// Removes a mark, if the root still has it.
    pub(super) async fn reopen(&self, mark: Id) -> Result<(), Error> {
        self.update_root(|root| move_door(root, Door::Closing(mark), Door::Open)).await.map(drop)
    }

    async fn fence_all(&self) -> Result<(), Error> {
        let mut cursor = Cursor::default();
        while !cursor.is_finished() {
            let keys = self.next_keys(&mut cursor, PAGE_ROWS).await?;
            // A fence also fails if a worker has fenced the key at the same moment.
            let fence = |key: bytes::Bytes| {
                async move {
                    Ok(self.fence_if_absent(key.clone()).await?
                        || self.fence_if_absent(key).await?)
                }
                .boxed()
            };
            if in_batches(keys, fence).await?.contains(&false) {
                return Err(Error::NotEmpty);
            }
        }
        Ok(())
    }
}

fn move_door(root: &mut Root, from: Door, to: Door) {
    if root.door == from {
        root.door = to;
    }
}
