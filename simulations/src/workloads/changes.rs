//! Changes of keys in `register` tables. The number of a key decides what clients do with it: they
//! count, lock, replace one value by the next, or do everything at once.

use quoit_core::random::Random;

use super::Action;

/// A counter whose additions have a short deadline.
pub const HASTY_KEY: u64 = 200;
/// The deadline of these additions, in milliseconds.
pub const HASTY_MS: u64 = 500;

/// Whether clients only read a key and add to it.
pub fn is_counter(key: u64) -> bool {
    key.is_multiple_of(4)
}

/// Draws the next operation on a key.
pub fn action(key: u64, random: &mut Random) -> Action {
    match (key % 4, random.below(20)) {
        (0, 0..=4) => Action::Get,
        // A number is no value that names its writer, so nothing else may write these keys.
        (0, _) => Action::AddOne,
        (1, 0..=3) => Action::Get,
        (1, 4..=11) => Action::PutIfAbsent,
        (1, _) => Action::DeleteIfValue,
        (2, 0..=5) => Action::Get,
        (2, _) => Action::ChangeValue,
        (_, 0..=6) => Action::Get,
        (_, 7..=9) => Action::ChangeValue,
        (_, 10..=11) => Action::Put,
        (_, 12..=13) => Action::PutIdempotent,
        (_, 14..=15) => Action::PutIfAbsent,
        (_, 16) => Action::DeleteIfValue,
        (_, 17) => Action::PutLarge(66_000),
        (_, _) => Action::Delete,
    }
}
