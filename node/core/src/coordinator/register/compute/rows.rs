//! Keeps former rows of local indexes in a state for as long as a query may need them.
//!
//! A state may be undecided, and may have replaced the decided one on the only replica that a query has in common with it (invariant
//! 36). So it has its parent's rows too, and earlier ones unless the parent is decided. Such a state is due: a round of the due job
//! drops the former rows, so that queries do not read its item in vain. No event and no publisher is needed.

use quoit_storage::version::{Extension, IndexRow};

use super::{Basis, Computed};

impl Computed {
    /// Separates the rows of the latest state's value from those that the next state must keep if it has another value.
    pub(super) fn take_former_rows(&mut self, basis: &Basis<'_>) {
        let Some(extension) = self.extension.as_ref().filter(|it| !it.rows.is_empty()) else {
            return;
        };
        let mut former = extension.rows.clone();
        if extension.due.is_some() {
            let present: Vec<IndexRow> = basis.rows_of(self.bytes()).flatten().collect();
            let rows = &mut self.extension.as_mut().expect("it was found above").rows;
            rows.retain(|row| present.contains(row));
            self.has_surplus_rows = rows.len() < former.len();
            if (basis.is_decided)() {
                former.clone_from(rows);
            }
        }
        self.former_rows = former;
    }

    /// Adds the former rows that the next state lacks. Returns whether there are any.
    pub(super) fn keep_former_rows(&self, next: &mut Extension, basis: &Basis<'_>) -> bool {
        // A committed transaction has made its value the decided one, although the parent has it only as an intent.
        let latest = basis.latest.filter(|it| it.stamp_dot() != next.stamp.map(|stamp| stamp.dot));
        let intended = latest.and_then(|it| it.intent()?.write.as_ref());
        let before = next.rows.len();
        for row in self.former_rows.iter().chain(intended.into_iter().flat_map(|it| &it.rows)) {
            let is_indexed = basis.bookkeeping.indexes().any(|index| index.id == row.index);
            if is_indexed && next.all_rows().all(|kept| kept != row) {
                next.rows.push(row.clone());
            }
        }
        next.rows.len() > before
    }
}
