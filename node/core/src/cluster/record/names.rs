//! The changes that take a name from its table: drops, purges, truncations and renamings.

use quoit_protocol::schema::refusal_by_protection;
use quoit_ring::{ClusterRecord, Renaming, RenamingError, Table, WallTime};

use super::change_result::ChangeResult;
use super::schemas;

/// The record after a drop. A table with point-in-time recovery is kept for restores.
pub(super) fn dropped(
    next: ClusterRecord,
    doomed: &Table,
    now: WallTime,
) -> Result<ClusterRecord, ChangeResult> {
    check_protection(doomed)?;
    next.dropping(doomed, now).map_err(invalid)
}

/// The record without a table, which may be a kept one.
pub(super) fn purged(next: ClusterRecord, doomed: &Table) -> Result<ClusterRecord, ChangeResult> {
    check_protection(doomed)?;
    if next.restored_from(doomed.id).is_some() {
        return Err(invalid(format!(
            "a restore is reading the table {}: wait for its end, or drop the table that it fills",
            doomed.role_name()
        )));
    }
    next.without_table(doomed).map_err(invalid)
}

/// The record in which an empty table has replaced this one.
pub(super) fn truncated(
    next: ClusterRecord,
    doomed: &Table,
    now: WallTime,
) -> Result<ClusterRecord, ChangeResult> {
    check_protection(doomed)?;
    admit(next.truncated(doomed, now))
}

/// The record in which tables have new names, or the result if no new record is needed.
pub(super) fn renamed(
    next: ClusterRecord,
    renamings: &[Renaming],
    now: WallTime,
) -> Result<ClusterRecord, ChangeResult> {
    if renamings.iter().all(|renaming| renaming.is_done_in(&next)) {
        return Err(ChangeResult::Done);
    }
    // The client's right was checked for the name, so a refusal must not tell of a table with another one.
    let holders = renamings.iter().filter(|renaming| renaming.replaces.is_some());
    holders.filter_map(|it| next.table(&it.stored_name())).try_for_each(check_protection)?;
    admit(next.renamed(renamings, now))
}

fn admit(next: Result<ClusterRecord, RenamingError>) -> Result<ClusterRecord, ChangeResult> {
    let mut next = next.map_err(invalid)?;
    schemas::admit(&mut next)?;
    Ok(next)
}

fn check_protection(doomed: &Table) -> Result<(), ChangeResult> {
    refusal_by_protection(doomed).map_or(Ok(()), |refusal| Err(invalid(refusal)))
}

fn invalid(reason: impl ToString) -> ChangeResult {
    ChangeResult::Invalid(reason.to_string())
}
