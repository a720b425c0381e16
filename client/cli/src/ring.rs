//! `quoit ring`: shows how much each node owns, the owners of each virtual node, and the nodes that hold a key.

mod holders;

use std::ffi::OsString;

use clap::Args;
use quoit_admin::{nodes_json, share_json, shares};
use quoit_client::Client;
use quoit_ring::{ClusterRecord, NodeId, VnodeIndex};
use serde_json::{Value, json};

use crate::failure::CommandError;
use crate::output::Output;
use crate::render::Grid;

/// Show how much of the ring each node owns, or which nodes hold a key.
#[derive(Debug, Args)]
pub struct RingArguments {
    /// Show the nodes that hold this key: its replicas in order, then the fallbacks, which stand in for replicas
    /// of sloppy tables. The sort key of an item does not matter.
    #[arg(conflicts_with = "vnodes", allow_negative_numbers = true)]
    key: Option<OsString>,
    /// The table of the key; it determines how many replicas the key has [default: one for each owner of a
    /// virtual node].
    #[arg(long, requires = "key")]
    table: Option<String>,
    /// List every virtual node with its owners and configuration number.
    #[arg(long)]
    vnodes: bool,
}

pub(crate) async fn show(
    client: &Client,
    arguments: &RingArguments,
    output: Output,
) -> Result<(), CommandError> {
    if let Some(key) = &arguments.key {
        return holders::show(client, key, arguments.table.as_deref(), output).await;
    }
    let record = client.record();
    if output.is_json() {
        return output.json(&ring_json(&record, arguments.vnodes));
    }
    output.text(&render(&record, arguments.vnodes))
}

/// Returns the owners of a virtual node, in order.
fn owner_ids(record: &ClusterRecord, vnode: VnodeIndex) -> Vec<NodeId> {
    let owners = &record.owners[vnode.0 as usize];
    owners.iter().map(|&at| record.members[usize::from(at)].id).collect()
}

fn render(record: &ClusterRecord, with_vnodes: bool) -> String {
    let owners = record.owners.iter().map(Vec::len).max().unwrap_or(0);
    let mut text = format!(
        "cluster {}, record {}: {} virtual nodes with {owners} owners each, {} members\n\n",
        record.cluster,
        record.epoch,
        record.vnodes.get(),
        record.members.len(),
    );
    let mut grid = Grid::new(
        &["NODE", "ZONE", "CAPACITY", "FIRST", "OTHER", "OWNED", "SHARE"],
        &[2, 3, 4, 5, 6],
    );
    for (member, share) in record.members.iter().zip(shares(record)) {
        grid.row([
            member.id.to_string(),
            member.zone.to_string(),
            member.capacity.to_string(),
            share.first.to_string(),
            share.other.to_string(),
            (share.first + share.other).to_string(),
            format!("{:.1} %", share.percent),
        ]);
    }
    text.push_str(&grid.render());
    if with_vnodes {
        let mut grid = Grid::new(&["VNODE", "FIRST TOKEN", "CONFIGURATION", "OWNERS"], &[0, 2]);
        for vnode in record.vnodes.all() {
            let owners: Vec<_> = owner_ids(record, vnode).iter().map(NodeId::to_string).collect();
            grid.row([
                vnode.to_string(),
                record.vnodes.first_token(vnode).to_string(),
                record.configuration(vnode).to_string(),
                owners.join(" "),
            ]);
        }
        text.push('\n');
        text.push_str(&grid.render());
    }
    text
}

fn ring_json(record: &ClusterRecord, with_vnodes: bool) -> Value {
    let nodes: Vec<_> = record
        .members
        .iter()
        .zip(shares(record))
        .map(|(member, share)| share_json(member, &share))
        .collect();
    let mut ring = json!({
        "cluster": record.cluster.to_string(),
        "epoch": record.epoch.0,
        "vnode_count": record.vnodes.get(),
        "nodes": nodes,
    });
    if with_vnodes {
        let vnodes = record.vnodes.all().map(|vnode| {
            let owners = owner_ids(record, vnode);
            json!({
                "vnode": vnode.0,
                "first_token": record.vnodes.first_token(vnode).to_string(),
                "configuration": record.configuration(vnode).0,
                "owners": nodes_json(&owners),
            })
        });
        ring["vnodes"] = vnodes.collect();
    }
    ring
}

#[cfg(test)]
mod tests {
    use quoit_admin::sample;

    use super::*;

    #[test]
    fn the_ring_is_golden() {
        assert_eq!(
            render(&sample::record(), true),
            "cluster 0000000000000000000000000000002a, record 7: 4 virtual nodes with 2 owners each, 3 members\n\
             \n\
             NODE  ZONE         CAPACITY  FIRST  OTHER  OWNED   SHARE\n\
             n1    local/rack1         1      2      1      3  37.5 %\n\
             n2    local/rack2         1      1      2      3  37.5 %\n\
             n3    local/rack3         1      1      1      2  25.0 %\n\
             \n\
             VNODE  FIRST TOKEN       CONFIGURATION  OWNERS\n    \
                 0  0000000000000000              1  n1 n2\n    \
                 1  4000000000000000              1  n2 n3\n    \
                 2  8000000000000000              1  n3 n1\n    \
                 3  c000000000000000              2  n1 n2\n"
        );
    }

    #[test]
    fn the_json_lists_virtual_nodes_only_when_asked() {
        let record = sample::record();
        assert!(ring_json(&record, false).get("vnodes").is_none());
        let ring = ring_json(&record, true);
        assert_eq!(ring["vnodes"][3]["owners"], json!(["n1", "n2"]));
        assert_eq!(ring["nodes"][0]["vnodes_first"], 2);
    }
}
