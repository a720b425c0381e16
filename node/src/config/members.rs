//! `[node]` and `[cluster]`: this node, and where it finds the members. The two sections are checked together, because the
//! address of a node with an id may be in the list of members that earlier releases have used.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use quoit_certificates::authority::{SharedSecret, cluster_of};
use quoit_certificates::credentials::CredentialSource;
use quoit_ring::{
    Address, ClusterId, Member, Names, Naming, NodeId, NodeName, ShardCount, VnodeCount, Zone,
    with_sources,
};

use super::directories::read_directories;
use super::document::Section;
use super::{ClusterSettings, DISTANCE_MS_MAX, HTTP_PORT_OFFSET, LISTEN, NO_ID, NodeSettings};

/// Maximum number of listed members, and of contacts.
const MEMBERS_MAX: usize = 4_096;

/// The settings of `[node]`, before missing addresses are taken from the list of members.
pub(super) struct NodeDraft {
    pub(super) settings: NodeSettings,
    /// Whether `listen` and `advertise` are both missing, so that the node's address in the list of members counts.
    listens_as_member: bool,
    /// Whether `advertise` is written.
    has_advertise: bool,
    /// The node's zone and capacity, which only a configuration with `contacts` has here; `None` after a report.
    place: Option<(Zone, u32)>,
    /// Whether `zone`, `datacenter`, `rack` or `capacity` is written.
    has_place: bool,
}

pub(super) fn read_node(section: &mut Section<'_>, directory: &Path) -> Option<NodeDraft> {
    let identity = read_id_or_name(section);
    let data = read_directories(section, directory);
    let listen = address_or(section, "listen", LISTEN.into());
    let advertise = address_or(section, "advertise", listen.clone().unwrap_or(LISTEN.into()));
    // Others cannot reach the default, which is on loopback. A node with an id and an IP address has had that default in
    // earlier releases, and keeps it.
    let is_default = |own: &Address| section.has("name") || own.as_ip().is_none();
    let listen =
        advertise.clone().filter(|own| !section.has("listen") && is_default(own)).or(listen);
    if advertise.as_ref().is_some_and(Address::is_unspecified) {
        section.wrong(
            "advertise",
            "others cannot reach the address that says \"any\"; write this host's own",
        );
    }
    let shard_port = section.number("shard_port", 1..=u16::MAX, 0);
    let distance_ms = section.number("distance_ms", 0..=DISTANCE_MS_MAX.into(), 0);
    let listens_as_member = !section.has("listen") && !section.has("advertise");
    let place = read_place(section);
    let place_keys = ["zone", "datacenter", "rack", "capacity"];
    let has_place = place_keys.into_iter().any(|key| section.has(key));
    let (id, name) = identity?;
    let (data_directory, data_directories) = data?;
    let settings = NodeSettings {
        id,
        name,
        data_directory,
        data_directories,
        listen: listen?,
        advertise: advertise?,
        shard_port: (shard_port > 0).then_some(shard_port),
        distance_ms,
    };
    let has_advertise = section.has("advertise");
    Some(NodeDraft { settings, listens_as_member, has_advertise, place, has_place })
}

/// An address, or the default if the setting is absent; `None` if the address is wrong.
fn address_or(section: &mut Section<'_>, key: &'static str, default: Address) -> Option<Address> {
    let address = section.address(key);
    if section.has(key) { address } else { Some(default) }
}

/// `name`, or else `id`; `None` after a report.
fn read_id_or_name(section: &mut Section<'_>) -> Option<(NodeId, Option<NodeName>)> {
    let id = section.text("id");
    let name =
        if section.has("id") { section.text("name") } else { section.required("name", "\"q-0\"") };
    if !section.has("name") {
        return Some((section.parse("id", id)?, None));
    }
    if section.has("id") {
        section.wrong("name", "takes the place of id: remove one of the two");
    }
    Some((NO_ID, Some(section.parse("name", name)?)))
}

/// The default address of HTTP: on loopback, with a port that depends on the node's own, so that several nodes can
/// run on one host.
pub(super) fn http_listen(node: Option<&NodeSettings>) -> SocketAddr {
    let port = node.map_or(LISTEN.port(), |node| node.listen.port());
    (Ipv4Addr::LOCALHOST, port.checked_add(HTTP_PORT_OFFSET).unwrap_or(port)).into()
}

pub(super) fn read_cluster(
    section: &mut Section<'_>,
    node: Option<&mut NodeDraft>,
    tls: Option<&CredentialSource>,
) -> Option<ClusterSettings> {
    let id = read_cluster_id(section, tls);
    // Earlier releases have created a cluster with these settings. They are still accepted beside its list of members.
    section.number("vnodes", 1..=VnodeCount::MAX, 1);
    section.number("replication", 1..=255, 1);
    section.number("shards", 1..=u32::from(ShardCount::MAX), 1);
    if section.has("contacts") {
        let contacts = read_contacts(section);
        let node = node?;
        let own = own_member(section, node)?;
        let mut names = Names::default();
        names.set(own.id, node.settings.naming());
        return Some(ClusterSettings { id: id?, members: vec![own], names, contacts });
    }
    section.mark_known("contacts");
    let has_name = node.as_ref().is_some_and(|draft| draft.settings.name.is_some());
    if has_name || !section.file_has("members") {
        section.mark_known("members");
        let why = if has_name { ", and a node with a name has it in place of members" } else { "" };
        section.wrong(
            "contacts",
            format!("is missing{why}: write for example contacts = [\"quoit:7101\"]"),
        );
        return None;
    }
    // A member with a mistake is reported already. It must not be reported as missing too.
    let (members, names, listed) = read_listed_members(section);
    if let Some(draft) = node {
        if draft.has_place {
            section.wrong(
                "members",
                "has the datacenter, rack and capacity of each initial member: write them there, and not in [node]",
            );
        }
        let own = members.iter().find(|member| member.id == draft.settings.id);
        match own.map(|own| names.address_of(own)) {
            Some(own) if draft.listens_as_member => {
                (draft.settings.listen, draft.settings.advertise) = (own.clone(), own);
            }
            // `listen` is taken for the address to which the host name leads.
            Some(own) if !draft.has_advertise && own.as_ip().is_none() => {
                draft.settings.advertise = own
            }
            _ => {}
        }
        if own.is_some() || members.len() == listed {
            check_own(section, &members, &names, &draft.settings);
        }
    }
    Some(ClusterSettings { id: id?, members, names, contacts: Vec::new() })
}

/// `contacts`, which takes the place of the list of members. Wrong addresses are left out after a report.
fn read_contacts(section: &mut Section<'_>) -> Vec<Address> {
    section.mark_known("members");
    for key in ["members", "vnodes", "shards", "replication"] {
        if section.has(key) {
            section.wrong(
                key,
                "has no effect beside contacts: remove it; `quoit init` has the options of a new cluster",
            );
        }
    }
    let example = "[\"192.0.2.1:7101\", \"192.0.2.2:7101\"]";
    let Some(texts) = section.texts("contacts", example) else { return Vec::new() };
    if texts.is_empty() || texts.len() > MEMBERS_MAX {
        let message = format!("has {} addresses: write 1 to {MEMBERS_MAX}", texts.len());
        section.wrong("contacts", message);
        return Vec::new();
    }
    let mut contacts = Vec::new();
    for text in &texts {
        match text.parse::<Address>() {
            Ok(address) if address.is_unspecified() => {
                section.wrong("contacts", format!("{text:?} is no address of a member"));
            }
            Ok(address) => contacts.push(address),
            Err(error) => section.wrong("contacts", error),
        }
    }
    contacts
}

/// This node as a member, from `[node]`. `None` after a report.
fn own_member(section: &mut Section<'_>, node: &NodeDraft) -> Option<Member> {
    if node.listens_as_member {
        // A default would be dangerous: a member writes the address of its configuration into the cluster record.
        section.wrong(
            "contacts",
            "needs [node] listen, this host's own address, such as listen = \"192.0.2.4:7101\"",
        );
        return None;
    }
    let (zone, capacity) = node.place.clone()?;
    Some(Member {
        id: node.settings.id,
        address: node.settings.advertise.unresolved(),
        zone,
        capacity,
    })
}

/// The cluster's id from the file, or else from the authority's certificate or the secret.
fn read_cluster_id(section: &mut Section<'_>, tls: Option<&CredentialSource>) -> Option<ClusterId> {
    if section.has("id") {
        let id = section.text("id");
        let id: ClusterId = section.parse("id", id)?;
        // Commands read QUOIT_CLUSTER_ID too, so the variable may be meant for another cluster. The id 0 stands for any cluster.
        let in_file = section.text_in_file("id").and_then(|text| text.parse::<ClusterId>().ok());
        if let Some(other) = in_file.filter(|other| *other != id && id != ClusterId(0)) {
            section.wrong(
                "id",
                format!("the file names another cluster, {other}: remove one of the two"),
            );
        }
        return Some(id);
    }
    let (source, found) = match tls? {
        CredentialSource::Files(files) => {
            ("the authority's certificate", cluster_of(&files.authority))
        }
        CredentialSource::Secret { secret_file, .. } => {
            ("tls.secret_file", SharedSecret::read(secret_file).map(|secret| secret.cluster()))
        }
    };
    let found = found.map_err(|error| {
        let error = with_sources(&error);
        section.wrong("id", format!("is not written, and {source} does not say it: {error}"));
    });
    section.mark_known("id");
    found.ok()
}

/// The listed members, ascending by id, and the length of the list. Members with mistakes are left out after a report.
fn read_listed_members(section: &mut Section<'_>) -> (Vec<Member>, Names, usize) {
    let listed = section.list("members", "cluster.members", read_member);
    let count = listed.len();
    let (mut members, mut names) = (Vec::new(), Names::default());
    for (member, host) in listed.into_iter().flatten() {
        names.set(member.id, Naming { name: None, host });
        members.push(member);
    }
    members.sort_by_key(|member| member.id);
    check_members(section, &members, &names);
    (members, names, count)
}

/// A member, and its address if that has a host name.
fn read_member(section: &mut Section<'_>) -> Option<(Member, Option<Address>)> {
    let id = section.required("id", "\"n1\"");
    let id = section.parse("id", id);
    section.required("address", "\"192.0.2.1:7101\"");
    let address = section.address("address");
    if address.as_ref().is_some_and(Address::is_unspecified) {
        section.wrong("address", "is no address that others can reach");
    }
    // A member whose zone is wrong still counts in the checks of the whole list, which would report it again.
    let unknown = || (Zone { datacenter: String::new(), rack: String::new() }, 1);
    let (zone, capacity) = read_place(section).unwrap_or_else(unknown);
    let address = address?;
    Some((Member { id: id?, address: address.unresolved(), zone, capacity }, address.if_named()))
}

/// The zone and the capacity of a member; `None` after a report.
fn read_place(section: &mut Section<'_>) -> Option<(Zone, u32)> {
    let zone = read_zone(section);
    let capacity = section.number("capacity", 1..=1_000_000, 1);
    Some((zone?, capacity))
}

/// The zone from `zone`, or else from `datacenter` and `rack`; `None` after a report.
fn read_zone(section: &mut Section<'_>) -> Option<Zone> {
    let zone = section.text("zone");
    let (datacenter, rack) = (section.text("datacenter"), section.text("rack"));
    if section.has("zone") {
        if section.has("datacenter") || section.has("rack") {
            section.wrong("zone", "takes the place of datacenter and rack: remove these, or zone");
            return None;
        }
        return section.parse("zone", zone);
    }
    let datacenter = datacenter.unwrap_or_else(|| "local".to_owned());
    let datacenter = zone_name(section, "datacenter", datacenter);
    let rack = zone_name(section, "rack", rack.unwrap_or_else(|| "r1".to_owned()));
    Some(Zone { datacenter: datacenter?, rack: rack? })
}

/// Reports mistakes that concern several members, such as duplicate ids.
fn check_members(section: &mut Section<'_>, members: &[Member], names: &Names) {
    if members.len() > MEMBERS_MAX {
        section.wrong("members", format!("{} are too many: at most {MEMBERS_MAX}", members.len()));
        return;
    }
    for pair in members.windows(2).filter(|pair| pair[0].id == pair[1].id) {
        section.wrong("members", format!("{} is listed twice", pair[0].id));
    }
    let mut addresses = BTreeSet::new();
    for address in members.iter().map(|member| names.address_of(member)) {
        if let Some(address) = addresses.replace(address) {
            section.wrong("members", format!("two members have the address {address}"));
        }
    }
}

/// Reports if this node is not among the members, or has another address there.
fn check_own(section: &mut Section<'_>, members: &[Member], names: &Names, node: &NodeSettings) {
    match members.iter().find(|member| member.id == node.id).map(|it| names.address_of(it)) {
        None => section.wrong(
            "members",
            format!("this node, {}, is not among them: a new node needs [node] name and [cluster] contacts", node.id),
        ),
        Some(address) if address != node.advertise => section.wrong(
            "members",
            format!(
                "{} has the address {} there, but node.advertise (or node.listen) says {}",
                node.id, address, node.advertise
            ),
        ),
        Some(_) => {}
    }
}

fn zone_name(section: &mut Section<'_>, key: &'static str, name: String) -> Option<String> {
    if !Zone::is_name(&name) {
        let message =
            format!("write a name of 1 to {} bytes without spaces and '/'", Zone::NAME_BYTES_MAX);
        section.wrong(key, message);
        return None;
    }
    Some(name)
}
