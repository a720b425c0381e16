//! The names of the tables that a restore fills before they get their real names: `carts.restore-5f0c91d2`.
//!
//! Such a name begins like the real one, so the roles and the quota of a prefix hold for it. Its first four digits differ from run
//! to run, so that two restores never fill one table. The last four are a checksum, so that no table of a user is taken for the
//! leftover of a stopped restore.

use quoit_client::{Client, TableChangeError};
use quoit_ring::Table;

use crate::failure::CommandError;
use crate::output::note;

/// How much of the real name is kept. That is the longest prefix of a role, and leaves room for the rest.
const BEGINNING_CHARACTERS_MAX: usize = 47;
const MARK: &str = ".restore-";

/// A new name for the table that is to become `name`.
pub(super) fn new_name(client: &Client, name: &str) -> String {
    let [low, high, ..] = client.runtime().random().to_le_bytes();
    staged_name(name, u16::from_le_bytes([low, high]))
}

fn staged_name(name: &str, run: u16) -> String {
    let beginning: String = name.chars().take(BEGINNING_CHARACTERS_MAX).collect();
    let start = format!("{beginning}{MARK}{run:04x}");
    let add = |sum: u16, byte: u8| sum.wrapping_mul(31).wrapping_add(byte.into());
    format!("{start}{:04x}", start.bytes().fold(1, add))
}

/// Whether a restore was filling this table, so that it may lack data.
pub fn is_staged(table: &Table) -> bool {
    table.name.rsplit_once(MARK).is_some_and(|(name, _)| is_staged_for(&table.name, name))
}

fn is_staged_for(staged: &str, name: &str) -> bool {
    let digits = staged.rsplit_once(MARK).and_then(|(_, digits)| digits.get(..4));
    let run = digits.and_then(|digits| u16::from_str_radix(digits, 16).ok());
    run.is_some_and(|run| staged == staged_name(name, run))
}

/// Drops the tables that earlier restores have begun to fill for these names. If such a restore still runs, it fails.
pub(super) async fn drop_leftovers(client: &Client, names: &[&str]) -> Result<(), CommandError> {
    let record = client.record();
    for table in record.visible_tables() {
        if names.iter().any(|name| is_staged_for(&table.name, name)) {
            discard(client, &table.name).await?;
            note(&format!("the unfinished table {} of an earlier restore is dropped", table.name));
        }
    }
    Ok(())
}

/// Drops a table that has never got its real name.
pub(super) async fn discard(client: &Client, staged: &str) -> Result<(), TableChangeError> {
    match client.purge_table(staged).await {
        Ok(_) | Err(TableChangeError::UnknownTable { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use quoit_ring::{TableId, TableOptions};

    use super::*;

    #[test]
    fn only_the_names_of_restores_count_as_leftovers_and_only_for_their_own_table() {
        let named = |name: &str| Table::new(TableId(1), name, TableOptions::default());
        for name in ["carts", "a.restore-b", &"x".repeat(255)] {
            let staged = staged_name(name, 0xbeef);
            assert!(named(&staged).check(3).is_ok(), "{staged}");
            assert!(is_staged(&named(&staged)) && is_staged_for(&staged, name), "{staged}");
            assert!(!is_staged_for(&staged, "cart") && !is_staged(&named(name)), "{staged}");
        }
        for name in ["carts.restore-20270105", "carts.restore-", "carts.restore-old"] {
            assert!(!is_staged(&named(name)), "{name}");
        }
    }
}
