//! `quoit ring KEY`: shows the nodes that hold a key, and whether they are up.
//!
//! The cluster record determines where a key belongs, so this also works for keys that do not exist.

use std::ffi::OsStr;

use quoit_admin::{ClusterView, Notation, datacenters_json, holder_json, put_bytes};
use quoit_client::Client;
use quoit_ring::{ClusterRecord, NodeId, Preference, Table, Token, VnodeIndex};
use serde_json::{Map, Value, json};

use crate::arguments::to_bytes;
use crate::failure::CommandError;
use crate::output::{Output, note};
use crate::render::Grid;
use crate::tables;

pub(super) async fn show(
    client: &Client,
    key: &OsStr,
    table: Option<&str>,
    output: Output,
) -> Result<(), CommandError> {
    let table = match table {
        Some(name) => Some(tables::find(client, name).await?.definition().clone()),
        None => None,
    };
    let (view, forbidden) = ClusterView::ask_reachable(client).await;
    let key = to_bytes(key.to_owned());
    let stored =
        table.as_ref().map(Notation::of).unwrap_or_default().stored_partition(key.clone())?;
    let placement = Placement::of(&view.record, &stored, table);
    // A client that may not ask for the status still learns which nodes hold the key.
    let states = if forbidden.is_some() && view.answers.is_empty() { None } else { Some(&view) };
    if output.is_json() {
        return output.json(&placement.json(&view.record, &key, states));
    }
    output.text(&placement.render(&view.record, states))?;
    if let Some(why) = forbidden.filter(|_| states.is_none()) {
        note(&format!("the states of the nodes are unknown: {why}"));
    }
    Ok(())
}

/// The place of a key on the ring, and the nodes that may hold the key.
#[derive(Debug)]
struct Placement {
    token: Token,
    vnode: VnodeIndex,
    /// The table that determines N, if one was named.
    table: Option<Table>,
    /// N, for people: see [`Table::replicas_text`].
    replicas_text: String,
    /// The greatest number of replicas in one datacenter, or in the cluster if datacenters count as one.
    replicas_max: u8,
    /// All members: the replicas of the key, then the fallbacks.
    preferences: Vec<Preference>,
}

impl Placement {
    /// Finds the place of a key. Without a table, N is the number of owners of the virtual node.
    fn of(record: &ClusterRecord, key: &[u8], table: Option<Table>) -> Self {
        let token = record.token(key);
        let vnode = record.vnodes.vnode_of(token);
        let (placement, replicas_text, replicas_max) = match &table {
            Some(table) => (table.placement(), table.replicas_text(), table.replicas_max()),
            None => {
                let owners = owners_max(record, vnode);
                (owners.into(), owners.to_string(), owners)
            }
        };
        let preferences = record.preference_list(vnode, placement).collect();
        Self { token, vnode, table, replicas_text, replicas_max, preferences }
    }

    fn render(&self, record: &ClusterRecord, states: Option<&ClusterView>) -> String {
        let mut grid = Grid::new(&["NODE", "ROLE", "ADDRESS", "ZONE", "STATE"], &[]);
        for preference in &self.preferences {
            let member = record.member(preference.node()).expect("the list consists of members");
            let role = match preference {
                Preference::Primary(_) => "replica",
                Preference::Fallback(_) => "fallback",
            };
            grid.row([
                member.id.to_string(),
                role.to_owned(),
                member.address.to_string(),
                member.zone.to_string(),
                states.map_or_else(|| "unknown".to_owned(), |view| view.state(member.id)),
            ]);
        }
        let table = self.table.as_ref().map(|table| format!(" in table {}", table.name));
        format!(
            "token {}, virtual node {}, N={}{}\n\n{}",
            self.token,
            self.vnode,
            self.replicas_text,
            table.unwrap_or_default(),
            grid.render()
        )
    }

    fn json(&self, record: &ClusterRecord, key: &[u8], states: Option<&ClusterView>) -> Value {
        let nodes = |is_wanted: fn(&Preference) -> bool| {
            let wanted = self.preferences.iter().filter(|preference| is_wanted(preference));
            wanted.map(|preference| node_json(record, preference.node(), states)).collect()
        };
        let replicas: Vec<Value> = nodes(|preference| matches!(preference, Preference::Primary(_)));
        let fallbacks: Vec<Value> =
            nodes(|preference| matches!(preference, Preference::Fallback(_)));
        let mut object = Map::new();
        put_bytes(&mut object, "key", key);
        object.insert("table".to_owned(), json!(self.table.as_ref().map(|table| &table.name)));
        object.insert("n".to_owned(), self.replicas_max.into());
        if let Some(datacenters) = self.table.as_ref().and_then(datacenters_json) {
            object.insert("datacenters".to_owned(), datacenters);
        }
        object.insert("token".to_owned(), self.token.to_string().into());
        object.insert("vnode".to_owned(), self.vnode.0.into());
        object.insert("configuration".to_owned(), record.configuration(self.vnode).0.into());
        object.insert("replicas".to_owned(), replicas.into());
        object.insert("fallbacks".to_owned(), fallbacks.into());
        Value::Object(object)
    }
}

/// Returns the number of owners of a virtual node. If datacenters count separately, it is that of the datacenter with the
/// most.
fn owners_max(record: &ClusterRecord, vnode: VnodeIndex) -> u8 {
    let row = &record.owners[vnode.0 as usize];
    let zone = |owner: &u16| &record.members[usize::from(*owner)].zone;
    let owners_near = |owner: &u16| {
        let near = |other: &&u16| zone(other).datacenter == zone(owner).datacenter;
        row.iter().filter(near).count()
    };
    let owners = match record.is_separate() {
        true => row.iter().map(owners_near).max().unwrap_or(0),
        false => row.len(),
    };
    u8::try_from(owners).unwrap_or(u8::MAX)
}

fn node_json(record: &ClusterRecord, node: NodeId, states: Option<&ClusterView>) -> Value {
    let member = record.member(node).expect("the list consists of members");
    let mut shown = holder_json(member);
    shown["state"] = json!(states.map(|view| view.state(node)));
    shown["up"] = json!(states.map(|view| view.answers.contains_key(&node)));
    shown
}

#[cfg(test)]
mod tests {
    use quoit_admin::sample;

    use super::*;

    /// Nodes 2 and 3 answer, and see node 1 as down.
    fn view() -> ClusterView {
        sample::view(vec![sample::status(2, &[1]), sample::status(3, &[1])], &[1])
    }

    #[test]
    fn the_replicas_of_a_key_come_first_and_in_order() {
        let view = view();
        let placement = Placement::of(&view.record, b"bob", None);
        assert_eq!(
            placement.render(&view.record, Some(&view)),
            "token 4bad65c1a0682be0, virtual node 1, N=2\n\
             \n\
             NODE  ROLE      ADDRESS         ZONE         STATE\n\
             n2    replica   127.0.0.1:7402  local/rack2  serving\n\
             n3    replica   127.0.0.1:7403  local/rack3  serving\n\
             n1    fallback  127.0.0.1:7401  local/rack1  down\n"
        );
        assert!(placement.render(&view.record, None).ends_with("local/rack1  unknown\n"));
    }

    #[test]
    fn a_key_has_replicas_in_each_datacenter() {
        let record = sample::separate_record();
        let placement = Placement::of(&record, b"bob", record.table("carts").cloned());
        let text = placement.render(&record, None);
        assert!(text.contains(", N=dc1=3,dc2=2 in table carts\n"), "{text}");
        assert_eq!(text.matches("  replica  ").count(), 5, "{text}");
        let json = placement.json(&record, b"bob", None);
        assert_eq!((&json["n"], &json["datacenters"]["dc2"]), (&3.into(), &2.into()));
        let far = json["replicas"].as_array().expect("a list").iter();
        assert_eq!(far.filter(|replica| replica["datacenter"] == "dc2").count(), 2);
        let placement = Placement::of(&record, b"bob", None);
        assert!(placement.render(&record, None).contains(", N=3\n"));
        assert_eq!(
            placement.json(&record, b"bob", None)["replicas"].as_array().map(Vec::len),
            Some(6)
        );
    }

    #[test]
    fn a_table_determines_how_many_replicas_a_key_has() {
        let view = view();
        let table = view.record.table("carts").cloned();
        let placement = Placement::of(&view.record, b"bob", table);
        let text = placement.render(&view.record, Some(&view));
        assert!(text.starts_with("token 4bad65c1a0682be0, virtual node 1, N=3 in table carts\n"));
        let json = placement.json(&view.record, b"bob", Some(&view));
        assert_eq!(
            (&json["key"], &json["table"], &json["n"]),
            (&"bob".into(), &"carts".into(), &3.into())
        );
        assert_eq!(json["fallbacks"], json!([]));
        assert_eq!(json["replicas"].as_array().map(Vec::len), Some(3));
        assert_eq!(
            json["replicas"][2],
            json!({
                "node": "n1",
                "address": "127.0.0.1:7401",
                "datacenter": "local",
                "rack": "rack1",
                "state": "down",
                "up": false,
            })
        );
        let unknown = placement.json(&view.record, b"\xff", None);
        assert_eq!(
            (&unknown["key_base64"], &unknown["replicas"][0]["up"]),
            (&"/w==".into(), &Value::Null)
        );
    }
}
