//! The floors that [`crate::repair::settle`] has raised since the start. Only the store knows earlier floors.

use std::collections::BTreeMap;

use quoit_ring::{HybridTime, VnodeIndex};

/// The raised floors, by virtual node. Every replica that counts for a virtual node has applied all dots up to its floor.
#[derive(Debug, Default)]
pub(crate) struct RaisedFloors(BTreeMap<VnodeIndex, HybridTime>);

impl RaisedFloors {
    /// The floor of a virtual node; `None` if it was not raised since the start.
    pub(crate) fn of(&self, vnode: VnodeIndex) -> Option<HybridTime> {
        self.0.get(&vnode).copied()
    }

    /// Notes a floor that the store has made durable. A floor never falls.
    pub(crate) fn raise(&mut self, vnode: VnodeIndex, floor: HybridTime) {
        let known = self.0.entry(vnode).or_default();
        *known = floor.max(*known);
    }
}
