//! The directory of a node that is to join an existing cluster: its certificate, its key, and a configuration.

use std::path::Path;
use std::time::SystemTime;

use quoit_ring::{Address, ClusterId, NodeId, Zone};

use super::file::write_new;
use super::members::GROUP_READS;
use super::{AUTHORITY_CERTIFICATE, AUTHORITY_KEY, Authority, AuthorityError, Subject};
use crate::toml_text::{address_list, quoted};

/// File name of a node's configuration.
pub const NODE_CONFIGURATION: &str = "quoit.toml";

/// A node that is to join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invitation {
    /// The node's id.
    pub node: NodeId,
    /// The address at which others reach the node.
    pub address: Address,
    /// The node's location.
    pub zone: Zone,
    /// The node's share of the ring.
    pub capacity: u32,
    /// Addresses of some members.
    pub contacts: Vec<Address>,
    /// The validity of the certificate, in days.
    pub days: u32,
}

impl Invitation {
    /// Fails if one of the files exists that [`Authority::invite`] would write, or the authority's own key.
    ///
    /// # Errors
    /// [`AuthorityError::Exists`].
    pub fn check_place(directory: &Path) -> Result<(), AuthorityError> {
        // The authority's key must not be copied to another host.
        let names = [AUTHORITY_KEY, "node.pem", "node.key", NODE_CONFIGURATION];
        let mut paths = names.into_iter().map(|name| directory.join(name));
        paths.find(|path| path.exists()).map_or(Ok(()), |path| Err(AuthorityError::Exists(path)))
    }
}

impl Authority {
    /// Writes everything that a node needs to join. The key may be read by the directory's group.
    ///
    /// # Errors
    /// See [`AuthorityError`]. Existing files are not overwritten.
    pub fn invite(
        &self,
        directory: &Path,
        invitation: &Invitation,
        now: SystemTime,
    ) -> Result<(), AuthorityError> {
        let issued = self.issue(&Subject::Node(invitation.node), invitation.days, now)?;
        issued.write_for(directory, "node", GROUP_READS)?;
        self.write_certificate(directory)?;
        let text = configuration(self.cluster(), invitation);
        write_new(&directory.join(NODE_CONFIGURATION), &text, 0o644)
    }
}

fn configuration(cluster: ClusterId, invitation: &Invitation) -> String {
    let Invitation { node: id, address, zone, capacity, .. } = invitation;
    format!(
        r#"# Made by `quoit ca invite`. `quoit serve --config FILE --check` shows all settings.

[node]
id = "{id}"
data_directory = "data"
# The address for other nodes and clients. Where the node listens on another one, write that here, and this one into
# advertise.
listen = "{address}"
# For the join only. Later changes: quoit alter {id} --zone DATACENTER/RACK --capacity COUNT
datacenter = {}
rack = {}
capacity = {capacity}

[tls]
authority = "{AUTHORITY_CERTIFICATE}"
certificate = "node.pem"
key = "node.key"

[cluster]
id = "{cluster}"
# Addresses of some members. The node never creates a cluster of its own.
contacts = {}
"#,
        quoted(&zone.datacenter),
        quoted(&zone.rack),
        address_list(&invitation.contacts),
    )
}
