//! Loading memory into the processor's cache before it is needed.
//!
//! The processor waits for many lines of memory at once if a loop does nothing but read them. With other work in
//! between, it waits for each line in turn.

use std::hint::black_box;

/// Size of a line of the processor's cache.
const CACHE_LINE_BYTES: usize = 64;
/// Number of bytes that [`beginnings`] loads of each slice. The processor loads the rest of a longer one ahead by
/// itself.
const BEGINNING_BYTES: usize = 1 << 10;

/// Loads whole slices.
pub fn slices<'a>(slices: impl IntoIterator<Item = &'a [u8]>) {
    let of_slice = |all, slice: &[u8]| {
        // A slice need not begin where a line does, so its last byte may be in a further line.
        let lines = slice.iter().step_by(CACHE_LINE_BYTES).chain(slice.last());
        lines.fold(all, |all, byte| all ^ byte)
    };
    black_box(slices.into_iter().fold(0, of_slice));
}

/// Loads the beginnings of slices that may be long.
pub fn beginnings<'a>(all: impl IntoIterator<Item = &'a [u8]>) {
    slices(all.into_iter().map(|slice| &slice[..slice.len().min(BEGINNING_BYTES)]));
}
