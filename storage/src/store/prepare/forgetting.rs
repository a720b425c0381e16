//! Deleting the data of a virtual node that this node has handed over to another one.

use quoit_ring::Placement;

use super::{Held, NewState, UNREADABLE, Writer};
use crate::layout::StoredKey;
use crate::store::Distrust;
use crate::version::SiblingSet;

impl Writer {
    /// Deletes a key with its values, or an out-of-line value, with the next commit. `placement` is that of the table.
    ///
    /// Afterwards nothing is known of the key, as of all absent keys of a distrusted virtual node. A dropped key
    /// ([`Change::Drop`](super::Change::Drop)) is known to be absent, and so leaves an entry in such a virtual node.
    ///
    /// # Errors
    /// The reason why the key stays. One reason is that its virtual node is trusted: if this node became an owner
    /// again, it would report the deleted key as absent.
    pub fn forget(&mut self, key: &StoredKey, placement: Placement) -> Result<(), &'static str> {
        self.check_writable()?;
        let vnodes = self.pending_vnodes();
        let is_distrusted = vnodes.distrust(vnodes.vnode_of(key.token())) == Some(Distrust::All);
        if key.is_for_others() || !is_distrusted {
            return Err("this node still trusts its data there");
        }
        if key.is_out_of_line() {
            self.put_value(key.clone(), placement, None);
            return Ok(());
        }
        let era = vnodes.absent_era(key, placement);
        let held = self.held(key, placement).map_err(|_| UNREADABLE)?;
        let before = Held { is_marked: false, era, ..held };
        let nothing = NewState { completes: false, ..NewState::of(SiblingSet::default()) };
        self.put(key.clone(), placement, &before, nothing);
        Ok(())
    }
}
