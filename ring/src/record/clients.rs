//! The cluster record as clients get it.
//!
//! Invariant: for each record that passes [`ClusterRecord::check`], the record for clients passes the checks of this
//! release and the previous one, and names the same replicas. A client that refuses the record can use no table, and cannot even connect to
//! correct the cause.

use super::{ClusterRecord, RecordError};
use crate::layout::Rescaling;
use crate::{Level, Table};

impl ClusterRecord {
    /// The record without its access rules and hidden tables, and without its layout. If
    /// datacenters count separately, each table says so by its number of replicas in each of them.
    ///
    /// A single datacenter is shown as one that does not count separately wherever that names the same replicas. So
    /// clients use local levels there without naming it.
    pub fn for_clients(&self) -> Self {
        let mut shown = Self { layout: None, extension: None, ..self.clone() };
        shown.tables.retain(|table| !table.is_hidden() && !table.is_kept());
        shown.tables.iter_mut().for_each(|table| self.show_prefix_quotas(table));
        shown.tables.iter_mut().for_each(Table::forget_ended_attributes);
        shown.show_least_replicas(self.rescaling());
        if self.layout.is_none() || !self.is_separate() {
            return shown;
        }
        let datacenters = self.datacenters();
        let seats = self.owners.iter().map(Vec::len).min().unwrap_or(0);
        let is_plain = |table: &Table| {
            table.datacenters.is_empty() && usize::from(table.options.replication) <= seats
        };
        if datacenters.len() > 1 || !shown.tables.iter().all(is_plain) {
            let members = u8::try_from(self.members.len()).unwrap_or(u8::MAX);
            shown.tables.iter_mut().for_each(|table| show(table, &datacenters, members));
        }
        shown
    }

    /// Gives a table that is being rescaled the lesser of its former and its future numbers. These first owners are replicas
    /// in every virtual node, whichever steps it has taken.
    fn show_least_replicas(&mut self, rescaling: Option<&Rescaling>) {
        let Some(Rescaling { table, from, to, .. }) = rescaling else { return };
        let Some(table) = self.tables.iter_mut().find(|it| it.id == *table) else { return };
        if let Some(temporary) = table.temporary_placement.take() {
            table.set_replicas(from.combined(to, u8::min), temporary);
        }
    }

    /// Like [`ClusterRecord::check`], but accepts tables whose numbers and levels do not fit the members. Nodes refuse the
    /// requests that such a table cannot serve, and the other tables are not concerned.
    pub fn check_for_clients(&self) -> Result<(), RecordError> {
        self.check_with(Table::is_well_formed)
    }
}

/// Gives a table its number of replicas in each of these datacenters. Released clients take the greatest number for N, and
/// require that it is at most the number of `members`, and at least what the levels ask for.
fn show(table: &mut Table, datacenters: &[&str], members: u8) {
    let fits = |level: Level, most: u8| level.required(most).is_ok();
    let number = |name: &&str| ((*name).to_owned(), table.replicas_in(name));
    let mut numbers: Vec<(String, u8)> = datacenters.iter().map(number).collect();
    let most = numbers.iter().map(|(_, replicas)| *replicas).max().unwrap_or(0);
    if !fits(table.options.read_level, most) || !fits(table.options.write_level, most) {
        // The levels were chosen for a datacenter that has left. Its number changes no replica, because it has no owners.
        numbers.extend(table.datacenters.iter().cloned());
        numbers.sort_unstable();
        numbers.dedup();
    }
    numbers.iter_mut().for_each(|(_, replicas)| *replicas = members.min(*replicas));
    table.datacenters = numbers;
    let most = table.replicas_max();
    for level in [&mut table.options.read_level, &mut table.options.write_level] {
        // Nodes use the level of their own record, and refuse the requests.
        if !fits(*level, most) {
            *level = Level::All;
        }
    }
}
