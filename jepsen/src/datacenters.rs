//! Clusters over several datacenters: where the nodes and the clients of a test are, and how far apart.

/// Maximum number of datacenters: each should have three nodes.
pub(crate) const DATACENTERS_MAX: u16 = 5;
/// Maximum distance, in milliseconds. Nodes refuse a greater one.
pub(crate) const DISTANCE_MS_MAX: u16 = 2_000;
/// Number of nodes in each of several datacenters, unless the command line has a number of nodes.
pub(crate) const NODES_EACH: u16 = 3;

/// The datacenters of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Datacenters {
    /// Number of datacenters, at least 1.
    pub(crate) count: u16,
    /// What is added to each round trip between two of them, in milliseconds.
    pub(crate) distance_ms: u16,
}

impl Datacenters {
    /// All datacenters, counted from 0.
    pub(crate) fn all(self) -> std::ops::Range<usize> {
        0..usize::from(self.count)
    }

    /// The datacenter of a node, both counted from 0. The nodes are divided evenly, in their order.
    pub(crate) fn of_node(self, at: usize, nodes: u16) -> usize {
        at * usize::from(self.count) / usize::from(nodes)
    }

    /// Number of nodes in all datacenters but the last, of this number of nodes.
    pub(crate) fn nodes_before_last(self, nodes: u16) -> u16 {
        (nodes * (self.count - 1)).div_ceil(self.count)
    }

    /// The line that sets the distance in the section `[node]`. Empty with one datacenter: programs of earlier versions
    /// refuse the setting.
    pub(crate) fn distance_line(self) -> String {
        match self.count {
            1 => String::new(),
            _ => format!("distance_ms = {}\n", self.distance_ms),
        }
    }

    /// The name of a datacenter, which is counted from 0.
    pub(crate) fn name(self, datacenter: usize) -> String {
        match self.count {
            1 => "local".to_owned(),
            _ => format!("dc{}", datacenter + 1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_divided_evenly_over_the_datacenters() {
        let places = |count: u16, nodes: u16| -> Vec<usize> {
            let datacenters = Datacenters { count, distance_ms: 0 };
            (0..usize::from(nodes)).map(|at| datacenters.of_node(at, nodes)).collect()
        };
        assert_eq!(places(1, 3), [0, 0, 0]);
        assert_eq!(places(2, 6), [0, 0, 0, 1, 1, 1]);
        assert_eq!(places(2, 5), [0, 0, 0, 1, 1]);
        assert_eq!(places(3, 3), [0, 1, 2]);
    }

    #[test]
    fn the_nodes_before_the_last_datacenter_are_those_of_all_others() {
        for (count, nodes) in
            (2..=DATACENTERS_MAX).flat_map(|count| (count..16).map(move |it| (count, it)))
        {
            let datacenters = Datacenters { count, distance_ms: 0 };
            let is_before = |at: &u16| datacenters.of_node((*at).into(), nodes) + 1 < count.into();
            let before = (0..nodes).filter(is_before).count();
            assert_eq!(
                usize::from(datacenters.nodes_before_last(nodes)),
                before,
                "{count}, {nodes}"
            );
        }
    }
}
