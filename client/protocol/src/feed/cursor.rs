//! The position of a reader in a feed, and its text.
//!
//! ```text
//! base64url of: u8 format | the fields in MessagePack | u32 CRC-32C of all bytes before
//! ```

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use quoit_ring::tracking::{FeedId, Lane, LaneCount};
use quoit_ring::{ClusterRecord, TableId};

use crate::decode;

/// The first byte. It makes the text begin with a letter, so that no command line takes a cursor for an option.
const FORMAT: u8 = 1;
/// Maximum length of the text. A cursor with 256 lanes and the greatest numbers is shorter.
const TEXT_BYTES_MAX: usize = 3_200;

/// A position in a feed: the next number of each lane that is read. Nodes keep nothing for a reader, so a cursor works at any
/// node, and until its events expire.
///
/// [`Display`](fmt::Display) and [`FromStr`] convert it to and from a text of letters, digits, `-` and `_`, with a checksum.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Cursor {
    /// See [`table_tag`].
    table: u64,
    feed: FeedId,
    first_lane: Lane,
    /// For successive lanes, and at least for one. No number is 0.
    next: Vec<u64>,
}

/// The text is not a cursor.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "this is no cursor, or it was cut or changed: give the whole text that a watch has returned"
)]
pub struct ParseCursorError;

quoit_ring::debug_as_sentence!(ParseCursorError);

impl Cursor {
    /// The cursor with these next numbers for the lanes from `first_lane` on. `None` if there is no number, if one is 0, or if no
    /// table has these lanes.
    pub fn new(
        (record, table): (&ClusterRecord, TableId),
        feed: FeedId,
        first_lane: Lane,
        next: Vec<u64>,
    ) -> Option<Self> {
        Self { table: table_tag(record, table), feed, first_lane, next }.checked()
    }

    fn checked(self) -> Option<Self> {
        let room = usize::from(LaneCount::MAX.get() - u16::from(self.first_lane.0));
        ((1..=room).contains(&self.next.len()) && !self.next.contains(&0)).then_some(self)
    }

    /// Whether the cursor belongs to this table of this cluster.
    pub fn is_of(&self, record: &ClusterRecord, table: TableId) -> bool {
        self.table == table_tag(record, table)
    }

    /// The feed.
    pub fn feed(&self) -> FeedId {
        self.feed
    }

    /// Each lane that is read, with the number of its next event.
    pub fn lanes(&self) -> impl Iterator<Item = (Lane, u64)> {
        (self.first_lane.0..=u8::MAX).map(Lane).zip(self.next.iter().copied())
    }

    /// The number of a lane's next event; `None` if the lane is not read.
    pub fn next_number(&self, lane: Lane) -> Option<u64> {
        self.next.get(usize::from(lane.0.checked_sub(self.first_lane.0)?)).copied()
    }

    /// Moves the cursor forward in one of its lanes, to the event with this number. Other calls change nothing.
    pub fn advance(&mut self, lane: Lane, number: u64) {
        let index = lane.0.checked_sub(self.first_lane.0);
        if let Some(next) = index.and_then(|index| self.next.get_mut(usize::from(index))) {
            *next = number.max(*next);
        }
    }
}

/// Identifies a table among those of all clusters. The hash is keyed, so the tag also differs in a cluster that was founded
/// again with the same certificates, as for a restore.
fn table_tag(record: &ClusterRecord, table: TableId) -> u64 {
    record.token(&[&record.cluster.0.to_be_bytes()[..], &table.0.to_be_bytes()].concat()).0
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = vec![FORMAT];
        rmp_serde::encode::write(&mut bytes, &(self.table, self.feed, self.first_lane, &self.next))
            .expect("plain data always encodes into memory");
        f.write_str(&sealed(bytes))
    }
}

/// The text of these bytes and their checksum.
pub(crate) fn sealed(mut bytes: Vec<u8>) -> String {
    bytes.extend(crc32c::crc32c(&bytes).to_be_bytes());
    URL_SAFE_NO_PAD.encode(bytes)
}

impl fmt::Debug for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Cursor(feed {}, from lane {}: {:?})", self.feed.0, self.first_lane.0, self.next)
    }
}

impl FromStr for Cursor {
    type Err = ParseCursorError;

    fn from_str(text: &str) -> Result<Self, ParseCursorError> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(ParseCursorError);
        }
        let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| ParseCursorError)?;
        let (bytes, checksum) = bytes.split_last_chunk().ok_or(ParseCursorError)?;
        let is_intact = crc32c::crc32c(bytes) == u32::from_be_bytes(*checksum);
        let fields = bytes.strip_prefix(&[FORMAT]).filter(|_| is_intact).ok_or(ParseCursorError)?;
        let (table, feed, first_lane, next) = decode(fields).map_err(|_| ParseCursorError)?;
        Self { table, feed, first_lane, next }.checked().ok_or(ParseCursorError)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn cursors() -> impl Strategy<Value = Cursor> {
        let number = prop_oneof![1..300_u64, 1..=u64::MAX];
        let next = prop::collection::vec(number, 1..=20);
        (any::<u64>(), any::<u64>(), 0..=236_u8, next).prop_map(|(table, feed, lane, next)| {
            Cursor { table, feed: FeedId(feed), first_lane: Lane(lane), next }
        })
    }

    #[test]
    fn the_text_of_a_cursor_stays_as_readers_have_stored_it() {
        let cursor = Cursor { table: 5, feed: FeedId(7), first_lane: Lane(2), next: vec![1, 300] };
        let bytes = URL_SAFE_NO_PAD.decode(cursor.to_string()).expect("base64");
        assert_eq!(bytes[..bytes.len() - 4], [1, 0x94, 5, 7, 2, 0x92, 1, 0xcd, 1, 44]);
        let next = vec![u64::MAX; 256];
        let longest = Cursor { table: u64::MAX, feed: FeedId(u64::MAX), first_lane: Lane(0), next };
        assert_eq!(longest.to_string().parse(), Ok(longest));
    }

    #[test]
    fn impossible_lanes_and_numbers_are_refused_despite_their_checksum() {
        for (lane, next) in [(0, vec![]), (0, vec![1, 0]), (255, vec![1, 1]), (0, vec![1; 257])] {
            let cursor = Cursor { table: 5, feed: FeedId(7), first_lane: Lane(lane), next };
            assert_eq!(cursor.to_string().parse::<Cursor>(), Err(ParseCursorError));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(58), ..ProptestConfig::default() })]

        #[test]
        fn a_cursor_reads_back_unless_it_is_cut_or_changed(cursor in cursors(), at: prop::sample::Index, other: char) {
            let text = cursor.to_string();
            prop_assert!(text.starts_with('A'));
            prop_assert_eq!(text.parse(), Ok(cursor));
            let (before, rest) = text.split_at(at.index(text.len()));
            prop_assert!(before.parse::<Cursor>().is_err());
            let changed = format!("{before}{other}{}", &rest[1..]);
            prop_assert_eq!(changed.parse::<Cursor>().is_ok(), changed == text);
        }

        #[test]
        fn any_bytes_are_a_cursor_or_are_refused(bytes: Vec<u8>) {
            crate::decoding::cursors(&bytes);
        }
    }
}
