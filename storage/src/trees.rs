//! Merkle trees over the digests of virtual nodes: two replicas compare the roots, then descend to the leaves that
//! differ (DeCandia et al., "Dynamo", section 4.7).
//!
//! Mutations update only the leaves (see [`crate::digest`]). A tree is built when a comparison needs it, and kept
//! until its leaves have changed. Pairs that may be garbage-collected under a floor are ignored; both replicas use
//! the same floor.

use std::collections::BTreeMap;
use std::hash::Hasher;

use merkle_light::hash::Algorithm;
use merkle_light::merkle::MerkleTree;
use quoit_ring::{HybridTime, Placement, VnodeCount, VnodeIndex};
use siphasher::sip128::SipHasher13;

use crate::digest::{Digests, LEAVES, leaves_of};

/// The hash of a node: the first half of SipHash-1-3-128 over the hashes of its children.
pub type TreeHash = u64;

/// The tree of one virtual node.
struct Tree {
    /// The floor, and the distance between the ends of buckets ([`Digests::floor_step_ms`]). Both determine the leaves.
    under: (HybridTime, u64),
    /// The leaves that the tree was built from.
    leaves: Vec<u64>,
    /// A leaf may have changed since the tree was built.
    is_stale: bool,
    nodes: MerkleTree<TreeNode, TreeHasher>,
}

/// The trees that comparisons have needed so far.
#[derive(Default)]
pub struct Trees {
    trees: BTreeMap<(Placement, VnodeIndex), Tree>,
}

/// The depth of a virtual node's leaves; the root has depth 0.
pub fn depth_of_leaves(vnodes: VnodeCount) -> u8 {
    let leaves = LEAVES / vnodes.get() as usize;
    u8::try_from(leaves.trailing_zeros()).expect("there are 2^16 leaves")
}

impl Trees {
    /// Notes that a leaf of the virtual node may have changed.
    pub fn on_changed(&mut self, placement: Placement, vnode: VnodeIndex) {
        if let Some(tree) = self.trees.get_mut(&(placement, vnode)) {
            tree.is_stale = true;
        }
    }

    /// Notes that any leaf may have changed.
    pub fn on_all_changed(&mut self) {
        self.trees.values_mut().for_each(|tree| tree.is_stale = true);
    }

    /// The hashes of some nodes of a virtual node's tree, at one depth (0: the root) and under a floor; `None` if a
    /// node does not exist.
    pub fn hashes(
        &mut self,
        digests: &Digests,
        vnodes: VnodeCount,
        of: (Placement, VnodeIndex),
        floor: HybridTime,
        depth: u8,
        indices: &[u32],
    ) -> Option<Vec<TreeHash>> {
        let (placement, vnode) = of;
        let width = 1u32.checked_shl(depth.into())?;
        if vnode.0 >= vnodes.get()
            || depth > depth_of_leaves(vnodes)
            || indices.iter().any(|index| *index >= width)
        {
            return None;
        }
        if depth_of_leaves(vnodes) == 0 {
            // The library cannot build a tree of one leaf.
            let only = digests.leaf(placement, leaves_of(vnodes, vnode).start, floor);
            return Some(vec![only; indices.len()]);
        }
        let under = (floor, digests.floor_step_ms());
        let is_right = |tree: &Tree| !tree.is_stale && tree.under == under;
        if !self.trees.get(&of).is_some_and(is_right) {
            let leaves = digests.leaves(placement, leaves_of(vnodes, vnode), floor);
            match self.trees.get_mut(&of) {
                Some(tree) if tree.leaves == leaves => {
                    (tree.is_stale, tree.under) = (false, under);
                }
                Some(_) | None => drop(self.trees.insert(of, Tree::build(under, leaves))),
            }
        }
        let tree = self.trees.get(&of)?;
        // The library stores the leaves first, then each level above them, and the root last.
        let first = tree.nodes.len() + 1 - (2 << depth);
        let hash = |index: &u32| u64::from_le_bytes(tree.nodes[first + *index as usize]);
        Some(indices.iter().map(hash).collect())
    }
}

impl Tree {
    fn build(under: (HybridTime, u64), leaves: Vec<u64>) -> Self {
        let nodes = leaves.iter().map(|leaf| leaf.to_le_bytes()).collect();
        Self { under, leaves, is_stale: false, nodes }
    }
}

/// A node as the library stores it.
type TreeNode = [u8; 8];

/// SipHash-1-3-128 for the library of the trees. It has no secret key: with colliding pairs a client could only hide a
/// difference between replicas from anti-entropy, until the next read of these pairs.
#[derive(Clone, Default)]
struct TreeHasher {
    input: Vec<u8>,
    /// The children that were hashed last (of a leaf: only the left one), and their hash. In a virtual node with few
    /// keys, most nodes equal their neighbour.
    last: Option<(u64, Option<u64>, TreeNode)>,
}

impl TreeHasher {
    #[inline(never)]
    fn hash_children(&mut self, left: TreeNode, right: Option<TreeNode>) -> TreeNode {
        // As the library does it: leaves begin with 0, and nodes above them with 1.
        self.write(&[u8::from(right.is_some())]);
        self.write(&left);
        if let Some(right) = right {
            self.write(&right);
        }
        let hash = self.hash();
        self.last = Some((u64::from_le_bytes(left), right.map(u64::from_le_bytes), hash));
        hash
    }
}

impl Hasher for TreeHasher {
    fn finish(&self) -> u64 {
        SipHasher13::new().hash(&self.input).h1
    }

    fn write(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
    }
}

impl Algorithm<TreeNode> for TreeHasher {
    fn hash(&mut self) -> TreeNode {
        self.finish().to_le_bytes()
    }

    fn reset(&mut self) {
        self.input.clear();
    }

    fn leaf(&mut self, leaf: TreeNode) -> TreeNode {
        match self.last {
            Some((last, None, hash)) if last == u64::from_le_bytes(leaf) => hash,
            _ => self.hash_children(leaf, None),
        }
    }

    fn node(&mut self, left: TreeNode, right: TreeNode) -> TreeNode {
        let (one, two) = (u64::from_le_bytes(left), u64::from_le_bytes(right));
        match self.last {
            Some((first, Some(second), hash)) if first == one && second == two => hash,
            _ => self.hash_children(left, Some(right)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::digest::delta;
    use crate::layout::StoredKey;
    use crate::version::{Actor, Content, Dot, SiblingSet, Version};
    use quoit_ring::{TableId, Token};

    const ALL: HybridTime = HybridTime::ZERO;

    fn add(digests: &mut Digests, token: u64) {
        let key = StoredKey::new(Token(token), TableId(1), b"p", b"").expect("short");
        let dot = Dot { time: HybridTime(1), actor: Actor(1) };
        let content = Content::Value { bytes: bytes::Bytes::new(), checksum: 0 };
        let set = SiblingSet::of(Version::new(dot, content, None));
        digests.apply(&key, Placement::new(3), &delta(&key, &SiblingSet::default(), &set));
    }

    #[test]
    fn only_the_nodes_above_a_changed_leaf_differ() {
        let vnodes = VnodeCount::new(16).expect("a power of two");
        let (mut before, mut after) = (Trees::default(), Trees::default());
        let (same, mut changed) = (Digests::default(), Digests::default());
        // The last leaf but one of the second virtual node.
        add(&mut changed, (2 << 60) - (2 << 48));
        let deepest = depth_of_leaves(vnodes);
        assert_eq!(deepest, 12);
        for depth in 0..=deepest {
            let all: Vec<u32> = (0..1 << depth).collect();
            for vnode in vnodes.all() {
                let hashes = |trees: &mut Trees, digests| {
                    trees
                        .hashes(digests, vnodes, (Placement::new(3), vnode), ALL, depth, &all)
                        .expect("they are there")
                };
                let (a, b) = (hashes(&mut before, &same), hashes(&mut after, &changed));
                let differ: Vec<u32> =
                    all.iter().copied().filter(|at| a[*at as usize] != b[*at as usize]).collect();
                let expected = ((1u32 << deepest) - 2) >> (deepest - depth);
                let expected = if vnode == VnodeIndex(1) { vec![expected] } else { Vec::new() };
                assert_eq!(differ, expected, "virtual node {} depth {depth}", vnode.0);
            }
        }
    }

    #[test]
    fn the_hashes_are_those_that_earlier_releases_send() {
        let hash = |kind: u8, children: &[u64]| {
            let mut sip = SipHasher13::new();
            sip.write(&[kind]);
            children.iter().for_each(|child| sip.write(&child.to_le_bytes()));
            siphasher::sip128::Hasher128::finish128(&sip).h1
        };
        let leaves = vec![0, 0, 0, 0, 0, 7, 7, 7];
        let mut level: Vec<u64> = leaves.iter().map(|leaf| hash(0, &[*leaf])).collect();
        while level.len() > 1 {
            level = level.chunks(2).map(|pair| hash(1, pair)).collect();
        }
        assert_eq!(Tree::build((ALL, 1), leaves).nodes.root(), level[0].to_le_bytes());
    }

    #[test]
    fn a_cached_tree_is_computed_again_when_its_leaves_have_changed() {
        let vnodes = VnodeCount::new(1024).expect("a power of two");
        let (mut trees, mut digests) = (Trees::default(), Digests::default());
        let root = |trees: &mut Trees, digests: &Digests| {
            trees
                .hashes(digests, vnodes, (Placement::new(3), VnodeIndex(0)), ALL, 0, &[0])
                .expect("it has a root")[0]
        };
        let empty = root(&mut trees, &digests);
        add(&mut digests, 5);
        trees.on_changed(Placement::new(3), VnodeIndex(0));
        assert_ne!(root(&mut trees, &digests), empty);
        add(&mut digests, 5);
        trees.on_changed(Placement::new(3), VnodeIndex(0));
        assert_eq!(root(&mut trees, &digests), empty, "the same pair twice is none");
    }

    #[test]
    fn the_root_of_a_virtual_node_with_one_leaf_is_this_leaf() {
        let vnodes = VnodeCount::new(1 << 16).expect("a power of two");
        let (mut trees, mut digests) = (Trees::default(), Digests::default());
        add(&mut digests, 7 << 48);
        let mut root = |vnode| {
            trees.hashes(&digests, vnodes, (Placement::new(3), VnodeIndex(vnode)), ALL, 0, &[0])
        };
        assert_eq!(root(7), Some(vec![digests.leaf(Placement::new(3), 7, ALL)]));
        assert_eq!(root(8), Some(vec![0]));
    }

    #[test]
    fn nodes_that_do_not_exist_are_refused() {
        let vnodes = VnodeCount::new(1024).expect("a power of two");
        let (mut trees, digests) = (Trees::default(), Digests::default());
        for (vnode, depth, index) in [(1024, 0, 0), (0, 7, 0), (0, 40, 0), (0, 2, 4)] {
            let of = (Placement::new(3), VnodeIndex(vnode));
            assert_eq!(trees.hashes(&digests, vnodes, of, ALL, depth, &[index]), None);
        }
    }
}
