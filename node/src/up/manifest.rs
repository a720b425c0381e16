//! `up.toml`: the options with which `quoit up` has created a cluster, and the nodes that the cluster has had.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use quoit_ring::{NodeId, VnodeCount};
use serde::{Deserialize, Serialize};

use super::prepare::write_whole;
use super::{DATACENTERS_MAX, HTTP_PORT_OFFSET, NODES_MAX, S3_PORT_OFFSET, UpError};

/// The name of the file.
pub(super) const MANIFEST: &str = "up.toml";

/// The content of `up.toml`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Manifest {
    /// Number of initial nodes: n1, n2 and so on.
    pub(super) nodes: u16,
    pub(super) replication: u8,
    pub(super) vnodes: VnodeCount,
    pub(super) base_port: u16,
    /// The numbers in the ids of nodes that were added later, ascending.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) added: Vec<u16>,
    /// The numbers in the ids of nodes that have left.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) left: Vec<u16>,
    /// Number of datacenters. The file has it only if there are several, because older programs refuse it.
    #[serde(default = "one", skip_serializing_if = "is_one")]
    pub(super) datacenters: u16,
    /// For each node in `added` its datacenter, counted from 1. Empty if there is only one datacenter.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) added_to: Vec<u16>,
}

fn one() -> u16 {
    1
}

fn is_one(count: &u16) -> bool {
    *count == 1
}

impl Manifest {
    /// Reads the file in a cluster's directory; `None` if there is none.
    pub(super) fn read(directory: &Path) -> Result<Option<Self>, UpError> {
        let path = directory.join(MANIFEST);
        match fs::read_to_string(&path) {
            Ok(text) => {
                let wrong = |message: String| UpError::Manifest { path: path.clone(), message };
                let manifest: Self =
                    toml::from_str(&text).map_err(|error| wrong(error.to_string()))?;
                manifest.check().map_err(wrong)?;
                Ok(Some(manifest))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(UpError::File { action: "read", path, source }),
        }
    }

    /// Writes the file in a cluster's directory.
    pub(super) fn write(&self, directory: &Path) -> Result<(), UpError> {
        let path = directory.join(MANIFEST);
        let text = toml::to_string(self).map_err(|error| UpError::Manifest {
            path: path.clone(),
            message: error.to_string(),
        })?;
        let text =
            format!("# Made by `quoit up`; the cluster cannot be changed by changing it.\n{text}");
        write_whole(&path, &text)
    }

    /// Says what is wrong with the numbers.
    pub(super) fn check(&self) -> Result<(), String> {
        let Self { nodes, replication, base_port, datacenters, .. } = *self;
        if datacenters == 0 || datacenters > DATACENTERS_MAX {
            return Err(format!("{datacenters} datacenters: choose from 1 to {DATACENTERS_MAX}"));
        }
        check_nodes(nodes, datacenters)?;
        let placed = if datacenters == 1 { 0 } else { self.added.len() };
        let exists = |datacenter: &u16| (1..=datacenters).contains(datacenter);
        if self.added_to.len() != placed || !self.added_to.iter().all(exists) {
            return Err("added_to must have the datacenter of each node in added".to_owned());
        }
        if replication == 0 || u16::from(replication) > nodes {
            return Err(format!(
                "{replication} replicas of each key on {nodes} nodes: choose --rf from 1 to {nodes}"
            ));
        }
        let port_max = port_max(self.greatest_number());
        if base_port == 0 || base_port > port_max {
            return Err(format!("base port {base_port}: choose from 1 to {port_max}"));
        }
        Ok(())
    }

    /// The numbers in the ids of the nodes that have not left, ascending.
    pub(super) fn numbers(&self) -> impl Iterator<Item = u16> {
        self.all_numbers().filter(move |number| !self.left.contains(number))
    }

    /// The numbers in the ids of all nodes that the cluster has had, ascending.
    fn all_numbers(&self) -> impl Iterator<Item = u16> {
        (1..=self.nodes).chain(self.added.iter().copied())
    }

    pub(super) fn greatest_number(&self) -> u16 {
        self.added.iter().copied().max().unwrap_or(0).max(self.nodes)
    }

    /// The datacenter of a node, counted from 1.
    pub(super) fn datacenter(&self, number: u16) -> u16 {
        if self.datacenters == 1 {
            return 1;
        }
        let mut added = self.added.iter().zip(&self.added_to);
        match added.find(|(added, _)| **added == number) {
            Some((_, datacenter)) => *datacenter,
            // The initial nodes are divided evenly, in the order of their ids.
            None => 1 + (number - 1) * self.datacenters / self.nodes,
        }
    }

    /// The name of a node's datacenter.
    pub(super) fn datacenter_name(&self, number: u16) -> String {
        match self.datacenters {
            1 => "local".to_owned(),
            _ => format!("dc{}", self.datacenter(number)),
        }
    }

    /// How many of these nodes are in a datacenter.
    pub(super) fn count_in(&self, datacenter: u16, nodes: &[u16]) -> usize {
        nodes.iter().filter(|number| self.datacenter(**number) == datacenter).count()
    }

    /// Adds a node with a greater id than all before, and returns its number.
    ///
    /// # Errors
    /// If the ports of the new node would be beyond 65,535.
    pub(super) fn add(&mut self, node: NodeId, datacenter: u16) -> Result<u16, String> {
        let number = u16::try_from(node.0).ok();
        let number =
            number.filter(|number| self.base_port <= port_max(*number)).ok_or_else(|| {
                format!(
                    "no ports are left for {node}: make another cluster with --dir and --base-port"
                )
            })?;
        self.added.push(number);
        if self.datacenters > 1 {
            self.added_to.push(datacenter);
        }
        Ok(number)
    }

    /// The UDP address of a node.
    pub(super) fn address(&self, number: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.base_port + number - 1).into()
    }

    /// The addresses of all nodes that the cluster has had.
    pub(super) fn all_addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.all_numbers().map(|number| self.address(number))
    }

    /// The HTTP address of a node.
    pub(super) fn http_address(&self, number: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.base_port + number - 1 + HTTP_PORT_OFFSET).into()
    }

    /// The address of a node's S3 endpoint; `None` if there is no such port.
    pub(super) fn s3_address(&self, number: u16) -> Option<SocketAddr> {
        Some((Ipv4Addr::LOCALHOST, self.address(number).port().checked_add(S3_PORT_OFFSET)?).into())
    }
}

/// Refuses a number of nodes that is out of range, or too small for each datacenter to have one.
pub(super) fn check_nodes(nodes: u16, datacenters: u16) -> Result<(), String> {
    if nodes == 0 || nodes > NODES_MAX {
        return Err(format!("{nodes} nodes: choose from 1 to {NODES_MAX}"));
    }
    if nodes < datacenters {
        return Err(format!(
            "{nodes} nodes in {datacenters} datacenters: choose --nodes from {datacenters} to {NODES_MAX}"
        ));
    }
    Ok(())
}

/// The greatest base port with which all ports of a node with this number exist.
fn port_max(number: u16) -> u16 {
    (u16::MAX - HTTP_PORT_OFFSET).saturating_sub(number)
}
