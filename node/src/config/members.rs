//! `[node]` and `[cluster]`: this node, and the cluster's initial members. The two sections are checked together: a
//! node's address may be in either of them.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use quoit_certificates::authority::{SharedSecret, cluster_of};
use quoit_certificates::credentials::CredentialSource;
use quoit_ring::{
    Address, ClusterId, Member, Names, Naming, NodeId, NodeName, ShardCount, VnodeCount, Zone,
    check_spelling, with_sources,
};

use super::directories::{has_data, read_directories};
use super::document::Section;
use super::{
    ClusterSettings, DISTANCE_MS_MAX, HTTP_PORT_OFFSET, LISTEN, NO_ID, NodeSettings, REPLICATION,
};

/// Maximum number of initial members, and of contacts.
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

/// `id`, or else `name`; `None` after a report.
fn read_id_or_name(section: &mut Section<'_>) -> Option<(NodeId, Option<NodeName>)> {
    let has_name = section.has("name");
    let id = if has_name { section.text("id") } else { section.required("id", "\"n1\"") };
    let name = section.text("name");
    if !has_name {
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
    let vnodes = section.number("vnodes", 1..=VnodeCount::MAX, VnodeCount::DEFAULT.get());
    let vnodes = VnodeCount::new(vnodes).map_err(|error| section.wrong("vnodes", error)).ok();
    let shards = read_shards(section);
    if section.has("contacts") {
        let contacts = read_contacts(section);
        let node = node?;
        let own = own_member(section, node)?;
        let mut names = Names::default();
        names.set(own.id, node.settings.naming());
        return Some(ClusterSettings {
            id: id?,
            vnodes: vnodes?,
            shards,
            replication: 1,
            members: vec![own],
            names,
            contacts,
        });
    }
    section.mark_known("contacts");
    if node.as_ref().is_some_and(|draft| draft.settings.name.is_some()) {
        section.mark_known("members");
        section.number("replication", 1..=255, 1);
        section.wrong(
            "contacts",
            "is missing, and a node with a name has it in place of members: write for example contacts = [\"quoit:7101\"]",
        );
        return None;
    }
    // A member with a mistake is reported already. It must not be reported as missing too.
    let (members, names, listed) = read_listed_members(section);
    if let Some(draft) = node {
        if draft.has_place && section.file_has("members") {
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
        check_datacenters(section, &members, &draft.settings);
    }
    let count = u8::try_from(listed).unwrap_or(u8::MAX).max(1);
    let replication = section.number("replication", 1..=255, REPLICATION.min(count));
    if replication > count && !members.is_empty() {
        section.wrong(
            "replication",
            format!("{replication} replicas need as many members, and the list has {count}"),
        );
    }
    Some(ClusterSettings {
        id: id?,
        vnodes: vnodes?,
        shards,
        replication,
        members,
        names,
        contacts: Vec::new(),
    })
}

/// `contacts`, which takes the place of all settings of a new cluster. Wrong addresses are left out after a report.
fn read_contacts(section: &mut Section<'_>) -> Vec<Address> {
    // The result is not used: the call makes the setting known, and reports a value of the wrong type.
    section.number("replication", 1..=255, 1);
    section.mark_known("members");
    for key in ["members", "vnodes", "shards", "replication"] {
        if section.has(key) {
            section.wrong(
                key,
                "is only for the initial members of a new cluster: remove it, or remove contacts; `quoit init` has options for nodes with names",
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

/// The initial members, ascending by id. Members with mistakes are left out after a report.
pub(super) fn read_members(section: &mut Section<'_>) -> Vec<(NodeId, Address)> {
    let (members, names, _) = read_listed_members(section);
    members.iter().map(|member| (member.id, names.address_of(member))).collect()
}

/// As [`read_members`]. Also returns the length of the list, with the members that are left out.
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
    if !section.file_has("members") {
        section
            .wrong("members", "is missing: write [[cluster.members]] once for each initial member");
        return;
    }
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

/// Reports datacenters whose names differ only in their spelling.
fn check_datacenters(section: &mut Section<'_>, members: &[Member], node: &NodeSettings) {
    let names: BTreeSet<&str> = members.iter().map(|it| it.zone.datacenter.as_str()).collect();
    for name in &names {
        if let Err(misspelling) =
            check_spelling(name, names.iter().copied().take_while(|it| it < name))
            // A cluster that was founded with two spellings has both datacenters, and its nodes must still start.
            && !node.directories().iter().any(|it| has_data(it))
        {
            section.wrong("members", misspelling);
        }
    }
}

/// Reports if this node is not among the members, or has another address there.
fn check_own(section: &mut Section<'_>, members: &[Member], names: &Names, node: &NodeSettings) {
    if !section.file_has("members") {
        return;
    }
    match members.iter().find(|member| member.id == node.id).map(|it| names.address_of(it)) {
        None => section.wrong(
            "members",
            format!("this node, {}, is not among them: add it, on all members alike", node.id),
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

/// Reads `[cluster] shards`; `None` if it is left out or wrong.
fn read_shards(section: &mut Section<'_>) -> Option<ShardCount> {
    let count = section.number("shards", 1..=u32::from(ShardCount::MAX), 0);
    let count = Some(count).filter(|count| *count > 0)?;
    ShardCount::new(count).map_err(|error| section.wrong("shards", error)).ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crate::config::Config;

    #[test]
    fn two_spellings_of_a_datacenter_are_refused_unless_the_node_has_run_with_them() {
        let mut text = format!(
            "[node]\nid = \"n1\"\ndata_directory = \"data\"\n[tls]\nauthority = \"a\"\ncertificate = \"c\"\n\
             key = \"k\"\n[cluster]\nid = \"{}\"\n",
            quoit_ring::ClusterId(7)
        );
        for (id, zone) in [(1, "east/r1"), (2, "East/r2"), (3, "west/r3")] {
            text += &format!(
                "[[cluster.members]]\nid = \"n{id}\"\naddress = \"127.0.0.1:710{id}\"\nzone = \"{zone}\"\n"
            );
        }
        let directory = tempfile::tempdir().unwrap();
        let parse = || Config::parse(&text, directory.path(), &BTreeMap::new());
        std::fs::create_dir(directory.path().join("data")).unwrap();
        let problems = parse().expect_err("the node is new");
        assert_eq!(problems.len(), 1);
        assert!(problems[0].to_string().contains("\"east\" and \"East\""), "{}", problems[0]);
        std::fs::write(directory.path().join("data/record"), "").unwrap();
        assert!(parse().is_ok());
    }
}
