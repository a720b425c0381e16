//! Deleting single entries that this node does not need any more (see `cleanup`).

use quoit_ring::{Placement, VnodeIndex};

use super::{Held, NewState, UNREADABLE, Writer};
use crate::layout::StoredKey;
use crate::store::Scope;
use crate::version::SiblingSet;

impl Writer {
    /// Whether the data of a virtual node may be deleted. Not while it is trusted: if this node became an owner again, it would
    /// report the deleted keys as absent.
    pub(in crate::store) fn may_forget(&self, vnode: VnodeIndex) -> bool {
        self.pending_vnodes().list.is_disowned(vnode, Scope::All)
    }

    /// Deletes a key with its values and derived entries, or a single such entry, with the next commit.
    ///
    /// Afterwards nothing is known of the key, as of all absent keys of a distrusted virtual node. A key that is removed by
    /// [`Change::Drop`](super::Change::Drop) is known to be absent, and so leaves an entry in such a virtual node.
    ///
    /// # Errors
    /// The reason why the key stays.
    pub(in crate::store) fn forget(&mut self, key: &StoredKey) -> Result<(), &'static str> {
        self.check_writable()?;
        // Any placement will do. An intact key has a label, and the deletion of a damaged one takes nothing out of the digests.
        let placement = Placement::new(1);
        if key.is_out_of_line() {
            self.put_value(key.clone(), placement, None);
            return Ok(());
        }
        let era = self.pending_vnodes().absent_era(key, placement);
        let held = self.held(key, placement).map_err(|_| UNREADABLE)?;
        let before = Held { is_marked: false, era, ..held };
        let nothing = NewState { completes: false, ..NewState::of(SiblingSet::default()) };
        self.put(key.clone(), placement, &before, nothing);
        Ok(())
    }
}
