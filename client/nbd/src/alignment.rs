//! Serves requests for any bytes with a device that knows only whole sectors.

use std::ops::Range;

use bytes::Bytes;
use quoit_volumes::{Content, Device, Error, SECTOR_BYTES, Stretch};
use tokio::sync::RwLock;

/// The writes of all connections to one device.
#[derive(Default)]
pub(crate) struct Writes {
    /// A write of a part of a sector reads the rest first. It holds this lock alone, so that it undoes no concurrent write.
    lock: RwLock<()>,
}

impl Writes {
    /// Writes content of any length at any offset, as one write of the device.
    pub(crate) async fn write(
        &self,
        device: &Device,
        offset: u64,
        content: Content<'_>,
        is_durable: bool,
    ) -> Result<(), Error> {
        let length = match content {
            Content::Data(data) => data.len() as u64,
            Content::Hole(length) | Content::Zeros(length) => length,
        };
        if widened(device, offset, length)? == (offset..offset + length) {
            let _shared = self.lock.read().await;
            return device.write_all(&[(offset, content)], is_durable).await;
        }
        let _exclusive = self.lock.write().await;
        let part = |bytes: &Range<u64>| slice(content, bytes.start - offset..bytes.end - offset);
        let [head, middle, tail] = split(offset..offset + length);
        let mut edges = Vec::new();
        for edge in [head, tail] {
            if !edge.is_empty() {
                edges.push(patched_sector(device, edge.start, part(&edge)).await?);
            }
        }
        let mut contents =
            Vec::from_iter(edges.iter().map(|(at, sector)| (*at, Content::Data(sector))));
        contents.extend((!middle.is_empty()).then(|| (middle.start, part(&middle))));
        device.write_all(&contents, is_durable).await
    }
}

/// Like [`Device::read`], for any bytes.
pub(crate) async fn read(device: &Device, offset: u64, length: u64) -> Result<Vec<Bytes>, Error> {
    let whole = widened(device, offset, length)?;
    let parts = device.read(whole.start, whole.end - whole.start).await?;
    let mut clip = clipper(offset - whole.start, length);
    let clipped = parts.into_iter().map(|part| {
        let kept = clip(part.len() as u64);
        part.slice(kept.start as usize..kept.end as usize)
    });
    Ok(clipped.collect())
}

/// Like [`Device::stretches`], for any bytes.
pub(crate) async fn stretches(
    device: &Device,
    offset: u64,
    length: u64,
) -> Result<Vec<Stretch>, Error> {
    let whole = widened(device, offset, length)?;
    let mut stretches = device.stretches(whole.start, whole.end - whole.start).await?;
    let mut clip = clipper(offset - whole.start, length);
    for stretch in &mut stretches {
        let kept = clip(stretch.bytes);
        stretch.bytes = kept.end - kept.start;
    }
    Ok(stretches)
}

/// Checks the place of a request, and returns the bytes of all sectors that it touches.
fn widened(device: &Device, offset: u64, length: u64) -> Result<Range<u64>, Error> {
    let end = offset.checked_add(length).filter(|end| *end <= device.image().size_bytes);
    let end = end.ok_or(Error::BeyondEnd)?;
    if length == 0 {
        return Err(Error::Invalid("a request covers at least one byte".to_owned()));
    }
    Ok(sector_start(offset)..end.next_multiple_of(SECTOR_BYTES))
}

/// A function that takes the lengths of consecutive parts, and returns the wanted bytes of each. `skipped` bytes of the first part come
/// before the `wanted` ones.
fn clipper(mut skipped: u64, mut wanted: u64) -> impl FnMut(u64) -> Range<u64> {
    move |length| {
        let start = std::mem::take(&mut skipped);
        let taken = wanted.min(length - start);
        wanted -= taken;
        start..start + taken
    }
}

/// Splits bytes into a part of a sector, whole sectors, and a part of another sector. Each may be empty.
fn split(bytes: Range<u64>) -> [Range<u64>; 3] {
    let start = bytes.start.next_multiple_of(SECTOR_BYTES).min(bytes.end);
    let end = sector_start(bytes.end).max(start);
    [bytes.start..start, start..end, end..bytes.end]
}

fn slice(content: Content<'_>, bytes: Range<u64>) -> Content<'_> {
    match content {
        Content::Data(data) => Content::Data(&data[bytes.start as usize..bytes.end as usize]),
        Content::Hole(_) => Content::Hole(bytes.end - bytes.start),
        Content::Zeros(_) => Content::Zeros(bytes.end - bytes.start),
    }
}

/// Reads the sector within which some content is to lie. Returns the sector's offset, and its bytes with the content.
async fn patched_sector(
    device: &Device,
    offset: u64,
    content: Content<'_>,
) -> Result<(u64, Vec<u8>), Error> {
    let start = sector_start(offset);
    let mut sector = device.read(start, SECTOR_BYTES).await?.concat();
    let rest = &mut sector[(offset - start) as usize..];
    match content {
        Content::Data(data) => rest[..data.len()].copy_from_slice(data),
        Content::Hole(length) | Content::Zeros(length) => rest[..length as usize].fill(0),
    }
    Ok((start, sector))
}

fn sector_start(offset: u64) -> u64 {
    offset - offset % SECTOR_BYTES
}
