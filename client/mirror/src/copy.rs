//! The parallel Scans of a mirror. The cursor of a segment advances only after the target has confirmed the writes of its page.

use futures_util::future::try_join_all;
use quoit_items::Item;

use crate::error::MirrorError;
use crate::mirror::Mirror;
use crate::state::State;
use crate::table::{BATCH_KEYS_MAX, Cursor, Segment, Write};

#[derive(Clone, Copy)]
enum Pass {
    Copy,
    Sweep,
}

/// Gives the target all items of the source.
pub(crate) async fn copy(mirror: &Mirror<'_>) -> Result<(), MirrorError> {
    Pass::Copy.run(mirror).await
}

/// Deletes the target's items that the source lacks.
pub(crate) async fn sweep(mirror: &Mirror<'_>) -> Result<(), MirrorError> {
    Pass::Sweep.run(mirror).await
}

impl Pass {
    async fn run(self, mirror: &Mirror<'_>) -> Result<(), MirrorError> {
        let cursors = self.cursors(&mut mirror.state.borrow_mut()).to_vec();
        let count = cursors.len();
        let segments = cursors.into_iter().enumerate();
        try_join_all(
            segments.map(|(index, cursor)| self.scan(mirror, Segment { index, count }, cursor)),
        )
        .await?;
        Ok(())
    }

    async fn scan(
        self,
        mirror: &Mirror<'_>,
        segment: Segment,
        mut cursor: Cursor,
    ) -> Result<(), MirrorError> {
        let context = mirror.context;
        let table = match self {
            Self::Copy => &context.source,
            Self::Sweep => &context.target,
        };
        while cursor != Cursor::End {
            if let Self::Copy = self {
                mirror.claims.begin_page(segment.index);
            }
            let items =
                table.scan(segment, &mut cursor, context.rate.page_items(segment.count)).await?;
            context.rate.admit(items.len()).await;
            match self {
                Self::Copy => put(mirror, segment, items).await?,
                Self::Sweep => delete_extra(mirror, &items).await?,
            }
            self.cursors(&mut mirror.state.borrow_mut())[segment.index] = cursor.clone();
        }
        Ok(())
    }

    fn cursors(self, state: &mut State) -> &mut [Cursor] {
        match self {
            Self::Copy => &mut state.copy,
            Self::Sweep => &mut state.sweep,
        }
    }
}

async fn put(mirror: &Mirror<'_>, segment: Segment, items: Vec<Item>) -> Result<(), MirrorError> {
    let target = &mirror.context.target;
    let count = items.len() as u64;
    let key_of = |item: &Item| mirror.definition.key_of(item);
    let (_claim, overtaken) =
        mirror.claims.for_page(segment.index, items.iter().map(key_of).collect()).await;
    // On the way back most items are equal already, and a read costs less than a write.
    let mut present = Vec::new();
    let overwrites = mirror.state.borrow().overwrites;
    if overwrites {
        for chunk in items.chunks(BATCH_KEYS_MAX) {
            let others = target.counterparts(&mirror.definition, chunk).await?;
            present
                .extend(chunk.iter().zip(others).map(|(item, other)| other.as_ref() == Some(item)));
        }
    }
    present.resize(items.len(), false);
    let needed = items
        .into_iter()
        .zip(present)
        .filter(|(item, is_present)| !is_present && !overtaken.contains(&key_of(item)));
    target.write(&mirror.definition, needed.map(|(item, _)| Write::Put { item }).collect()).await?;
    mirror.state.borrow_mut().counts.scanned += count;
    Ok(())
}

async fn delete_extra(mirror: &Mirror<'_>, items: &[Item]) -> Result<(), MirrorError> {
    let Mirror { context, definition, .. } = mirror;
    for chunk in items.chunks(BATCH_KEYS_MAX) {
        let originals = context.source.counterparts(definition, chunk).await?;
        let extra = chunk.iter().zip(originals).filter(|(_, original)| original.is_none());
        let keys = Vec::from_iter(extra.map(|(item, _)| definition.key_of(item)));
        let count = keys.len() as u64;
        mirror.refresh(keys).await?;
        mirror.state.borrow_mut().counts.removed += count;
    }
    Ok(())
}
