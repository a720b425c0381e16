//! Cuts: for each generation, the number up to which all its pieces are durable.
//!
//! Only the generation's writer advances a cut, by a conditional write. Anyone can **seal** it, which fences the writer. A cut is a
//! counter, and a seal subtracts a large number from it. So a seal needs no condition, and a busy writer cannot keep it from succeeding.
//!
//! Invariant: the number of a cut only grows, and never after a seal. Cuts are never deleted: an absent one counts as open, so a writer that
//! was paused at its start would come back.

use bytes::Bytes;
use quoit_objects::table::key_of;
use quoit_protocol::Key;
use quoit_protocol::change::{KeyAction, KeyCondition};

use crate::catalog::Point;
use crate::{Error, Image, Volumes};

/// What a seal subtracts. No writer makes as many pieces.
const SEAL: i64 = 1 << 52;
/// A writer that has written its cut within this time counts as running, in milliseconds.
const IN_USE_MS: u64 = 10_000;
/// Time in which a running writer writes its cut, with some room, in milliseconds.
const HEARTBEAT_MS: u64 = 2_000;

/// A reading of a cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Cut {
    pub(crate) point: Point,
    pub(crate) is_sealed: bool,
    /// Time since the cut was written; `None` if it is absent.
    pub(crate) age_ms: Option<u64>,
}

impl Cut {
    fn is_in_use(&self) -> bool {
        !self.is_sealed && self.age_ms.is_some_and(|age_ms| age_ms < IN_USE_MS)
    }
}

impl Volumes {
    /// The cut of a volume. A snapshot is like a sealed one.
    pub(crate) async fn cut(
        &self,
        Image { generation, number, .. }: Image,
    ) -> Result<Cut, quoit_objects::Error> {
        if let Some(number) = number {
            return Ok(Cut { point: Point { generation, number }, is_sealed: true, age_ms: None });
        }
        let held = self.keys.get(cut_key(generation)).await?;
        let counter =
            held.value().map_or(Some(0), |text| str::from_utf8(&text).ok()?.parse::<i64>().ok());
        let counter = counter.ok_or(quoit_objects::Error::Unreadable("the cut of the volume"))?;
        let point = Point { generation, number: counter.rem_euclid(SEAL).unsigned_abs() };
        Ok(Cut { point, is_sealed: counter < 0, age_ms: held.value().map(|_| held.age_ms()) })
    }

    /// Whether a volume has had a writer within the last 10 s, which has not stopped in order.
    pub async fn is_in_use(&self, image: Image) -> Result<bool, Error> {
        Ok(self.cut(image).await?.is_in_use())
    }

    /// Refuses a volume that seems to have a writer. This only guards against mistakes; the seal protects the data.
    pub(crate) async fn check_unused(&self, name: &str, image: Image) -> Result<(), Error> {
        let mut cut = self.cut(image).await?;
        if !cut.is_sealed && cut.age_ms >= Some(IN_USE_MS) {
            // Hybrid time can leap, so that the last heartbeat only seems old.
            self.keys.cluster.sleep(HEARTBEAT_MS).await;
            cut = self.cut(image).await?;
        }
        if cut.is_in_use() { Err(Error::InUse(name.to_owned())) } else { Ok(()) }
    }

    /// Fences the writer of an image's generation, and returns the point that it has reached.
    pub(crate) async fn seal(&self, image: Image) -> Result<Point, quoit_objects::Error> {
        if !self.cut(image).await?.is_sealed {
            self.keys
                .send_change(
                    cut_key(image.generation),
                    KeyCondition::Any,
                    KeyAction::Add(-SEAL),
                    None,
                )
                .await?;
        }
        Ok(self.cut(image).await?.point)
    }

    /// Tries to move a cut from the number that its writer knows (`None`: absent) to another one. Returns the number that it has then.
    pub(crate) async fn advance(
        &self,
        image: Image,
        from: Option<u64>,
        to: u64,
    ) -> Result<u64, Error> {
        let text = |number: u64| Bytes::from(number.to_string());
        let condition = from.map(text).map_or(KeyCondition::Absent, KeyCondition::Value);
        if self.keys.set_if(cut_key(image.generation), Some(text(to)), condition).await? {
            return Ok(to);
        }
        // An attempt with an unknown outcome may have taken effect. A cut goes back only if the cluster has lost data.
        let cut = self.cut(image).await?;
        let is_own = !cut.is_sealed && cut.age_ms.is_some() && Some(cut.point.number) >= from;
        if is_own { Ok(cut.point.number) } else { Err(Error::Fenced) }
    }
}

pub(crate) fn cut_key(generation: u32) -> Key {
    key_of(format!("cut/{generation}"))
}
