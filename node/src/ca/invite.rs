//! `quoit ca invite`: creates the directory of a node that is to join an existing cluster.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use clap::Args;
use quoit_certificates::authority::{
    Authority, Invitation, IssuedIds, LEAF_DAYS, NODE_CONFIGURATION, hand_out_secret, used_ids,
};
use quoit_cli::{CommandError, ConnectionOptions, command, note, parse_address};
use quoit_client::with_sources;
use quoit_protocol::rights::Role;
use quoit_ring::{Address, ClusterRecord, NodeId, Zone};
use serde_json::json;

use super::asking::connect;
use super::{CaError, tell, tell_json};

/// Maximum number of contacts that are written by default.
const CONTACTS: usize = 3;

/// Create the directory of a new node: its certificate, its key and a configuration.
///
/// Copy the directory to the node's host, and start the node there. It then waits until `quoit apply` has started the
/// plan that `quoit plan` shows. Ids are never used again. The node's contacts are those of --contact, or else three members
/// of the cluster of --client.
#[derive(Debug, Args)]
pub struct InviteArguments {
    /// The node's id, such as n4 [default: the next one].
    #[arg(value_name = "ID")]
    node: Option<NodeId>,
    /// The address at which members and clients reach the node (UDP).
    #[arg(long, value_name = "HOST:PORT", value_parser = parse_address)]
    address: Address,
    /// The node's place. Replicas of a key are in different racks wherever possible.
    #[arg(long, value_name = "DATACENTER/RACK")]
    zone: Zone,
    /// The node's share of the data, relative to the other members.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    capacity: u32,
    /// The authority's directory.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// The directory for the files.
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// How long the certificate is valid, in days.
    #[arg(long, default_value_t = LEAF_DAYS)]
    days: u32,
}

pub(super) fn invite(
    arguments: &InviteArguments,
    options: &ConnectionOptions,
) -> Result<(), CaError> {
    let InviteArguments { address, zone, capacity, dir, out, days, .. } = arguments;
    let (authority, options) = super::secret::authority(Some(dir), options)?;
    Invitation::check_place(out)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let record = runtime.map_err(CaError::Runtime)?.block_on(ask(&authority, &options));
    let record = match record {
        Ok(record) => Some(record),
        // The authority's list still prevents that an id is used twice.
        Err(error) if arguments.node.is_some() && !options.contact.is_empty() => {
            let reason = with_sources(&error);
            note(&format!("not checked whether the cluster has had a node with this id: {reason}"));
            None
        }
        Err(error) => return Err(error),
    };
    let mut issued = IssuedIds::open(dir)?;
    let used = || record.iter().flat_map(used_ids);
    let node = arguments.node.unwrap_or_else(|| issued.next_id(used()));
    if issued.contains(node) || used().any(|other| other == node) {
        return Err(CaError::UsedId(node));
    }
    // Add the id before the certificate is created: an interruption then wastes an id, but no id is used twice.
    issued.add(node)?;
    let contacts = match &record {
        Some(record) if options.contact.is_empty() => contacts(record),
        _ => options.contact.clone(),
    };
    let invitation = Invitation {
        node,
        address: address.clone(),
        zone: zone.clone(),
        capacity: *capacity,
        contacts,
        days: *days,
    };
    authority.invite(out, &invitation, SystemTime::now())?;
    hand_out_secret(dir, out)?;
    if options.json {
        return tell_json(
            &json!({ "node": node.to_string(), "directory": out.display().to_string() }),
        );
    }
    tell(&format!("invited {node}"))?;
    note(&next_steps(node, address, out));
    Ok(())
}

/// Says how the invited node joins.
fn next_steps(node: NodeId, address: &Address, out: &Path) -> String {
    let start = if address.is_loopback() {
        format!("start {node} with `{}`", command::serve(&out.join(NODE_CONFIGURATION)))
    } else {
        format!(
            "copy {} to the host of {node}, and run in the copy: `quoit serve --config {NODE_CONFIGURATION}`",
            out.display()
        )
    };
    let quoit = command::client();
    format!(
        "add the sections [http], [s3] and [backup] of a member to its configuration\n{start}\nthen look at the plan with `{quoit} plan`, and start it with `{quoit} apply`"
    )
}

/// Addresses of members that stay.
fn contacts(record: &ClusterRecord) -> Vec<Address> {
    let leaves = |node| record.layout.as_ref().is_some_and(|layout| layout.is_leaving(node));
    let staying = record.members.iter().filter(|member| !leaves(member.id));
    staying.map(|member| record.names().address_of(member)).take(CONTACTS).collect()
}

/// Asks a member for the cluster record.
async fn ask(authority: &Authority, options: &ConnectionOptions) -> Result<ClusterRecord, CaError> {
    let client = match options.contact.as_slice() {
        [] => options.connect().await,
        _ => connect(authority, ("invite", Role::ReadOnly), options).await,
    };
    let client = client.map_err(CaError::Client)?;
    let members = client.members(None).await;
    client.close().await;
    let members = members.map_err(|error| CaError::Client(CommandError::from(error)))?;
    let record = members.record.ok_or(CaError::NoRecord)?;
    if record.cluster != authority.cluster() {
        return Err(CaError::OtherCluster);
    }
    Ok(record)
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use quoit_ring::layout::Layout;
    use quoit_ring::{ClusterId, Member, RingKey, VnodeCount, assignment};

    use super::*;

    fn member(id: u64) -> Member {
        let address = SocketAddr::from(([10, 0, 0, 1], 7_000 + id as u16));
        let zone = format!("dc1/r{id}").parse().unwrap();
        Member { id: NodeId(id), address, zone, capacity: 1 }
    }

    #[test]
    fn contacts_are_members_that_stay_and_used_ids_include_former_ones() {
        let vnodes = VnodeCount::new(8).unwrap();
        let members = (1..=5).map(member).collect();
        let record = assignment::initial_record(ClusterId(7), RingKey(1, 2), vnodes, 3, members);
        let mut record = record.unwrap();
        let (former, leaving) = (vec![NodeId(9)], vec![NodeId(2)]);
        record.layout = Some(Layout { former, leaving, ..Layout::default() });
        assert_eq!(contacts(&record), [1, 3, 4].map(|id| member(id).address.into()));
        assert_eq!(used_ids(&record).max(), Some(NodeId(9)));
        assert_eq!(used_ids(&record).count(), 6);
    }

    #[test]
    fn a_node_on_this_host_is_started_where_its_files_are() {
        let steps =
            |address: &str| next_steps(NodeId(4), &address.parse().unwrap(), Path::new("my n4"));
        let here = steps("127.0.0.1:7104");
        assert!(
            here.contains("\nstart n4 with `quoit serve --config 'my n4/quoit.toml'`\n"),
            "{here}"
        );
        let elsewhere = steps("10.0.0.4:7104");
        assert!(
            elsewhere.contains("\ncopy my n4 to the host of n4, and run in the copy: "),
            "{elsewhere}"
        );
    }

    #[test]
    fn addresses_that_cannot_work_are_refused() {
        for wrong in ["10.0.0.4", "10.0.0.4:0", "0.0.0.0:7101", "[::]:7101", "host"] {
            assert!(parse_address(wrong).is_err(), "{wrong}");
        }
    }
}
