//! `quoit init`: creates a cluster from empty nodes. [`quoit_protocol::founding`] has the decisions.

use std::collections::BTreeMap;
use std::fs::File;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use futures_util::future::{join_all, try_join_all};
use quoit_admin::{ClusterView, count_of, list_text};
use quoit_client::{Address, FoundingClient, NameResolver};
use quoit_protocol::founding::{Decision, Finding, Found, Founder};
use quoit_ring::{RingKey, ShardCount, VnodeCount, VnodeCountError};
use serde_json::json;

use super::patience::Patience;
use crate::arguments::ConnectionOptions;
use crate::failure::CommandError;
use crate::output::{Output, note};

/// The default number of owners of each virtual node.
const REPLICATION: u8 = 3;

/// Create a cluster from empty nodes that have names.
///
/// The command waits until exactly COUNT empty nodes answer at the addresses of --contact, and no address is silent. With
/// --timeout-ms, it gives up after that time. If any node belongs to a cluster, nothing is changed, and the exit code is 0.
/// A command that was interrupted can be repeated.
#[derive(Debug, Args)]
pub struct InitArguments {
    /// The number of nodes.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=1_024))]
    nodes: u16,
    /// N, the number of replicas of each key in each datacenter [default: 3, or the number of nodes if that is less].
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(1..))]
    rf: Option<u8>,
    /// Q, the number of virtual nodes: a power of two [default: 1024].
    #[arg(long, value_name = "COUNT", value_parser = parse_vnodes)]
    vnodes: Option<VnodeCount>,
    /// The number of shards of each node: a power of two [default: what fits the cores and disks of the smallest node].
    #[arg(long, value_name = "COUNT", value_parser = parse_shards)]
    shards: Option<ShardCount>,
    /// Do nothing if this file exists, and create it once the cluster does. For scripts that run at every start: they would
    /// otherwise create a second cluster after all nodes have lost their data.
    #[arg(long, value_name = "FILE")]
    once: Option<PathBuf>,
}

fn parse_vnodes(text: &str) -> Result<VnodeCount, String> {
    let count: u32 = text.parse().map_err(|error| format!("{error}"))?;
    VnodeCount::new(count).map_err(|error: VnodeCountError| error.to_string())
}

fn parse_shards(text: &str) -> Result<ShardCount, String> {
    ShardCount::new(text.parse().map_err(|error| format!("{error}"))?)
        .map_err(|error| error.to_string())
}

pub(super) type Findings = BTreeMap<SocketAddr, Finding>;

pub(crate) async fn init(
    arguments: &InitArguments,
    options: &ConnectionOptions,
    output: Output,
) -> Result<(), CommandError> {
    let (client, contacts) = options.builder()?.for_founding()?;
    let most = u8::try_from(arguments.nodes).unwrap_or(u8::MAX);
    let replication = arguments.rf.unwrap_or(REPLICATION.min(most));
    if replication > most {
        let text =
            format!("{replication} replicas need as many nodes: lower --rf, or raise --nodes");
        return Err(CommandError::BadInput(text));
    }
    // The keys of a hasher come from the system's source of random numbers.
    let random = RandomState::new();
    let founder = Founder {
        cluster: client.cluster(),
        nodes: arguments.nodes.into(),
        vnodes: arguments.vnodes.unwrap_or(VnodeCount::DEFAULT),
        replication,
        shards: arguments.shards,
        ring_key: RingKey(random.hash_one(0), random.hash_one(1)),
    };
    let mut patience = Patience::new(options);
    let (cluster, once) = (founder.cluster, arguments.once.as_deref());
    let marker = once.map(existing).transpose()?.flatten();
    let is_created = marker.is_none() && found(&founder, &client, &contacts, &mut patience).await?;
    if let Some(file) = once.filter(|_| marker.is_none()) {
        mark(file).map_err(|error| {
            CommandError::Unknown(format!(
                "cluster {cluster} exists, but {} cannot be written: {error}; correct that, and repeat the command",
                file.display()
            ))
        })?;
    }
    if is_created {
        wait_until_served(options, &mut patience).await?;
    }
    let text = match marker {
        _ if is_created => {
            format!("made cluster {cluster} of {}", count_of(arguments.nodes.into(), "node"))
        }
        Some(file) => format!(
            "{} says that cluster {cluster} was made before, and nothing was changed; if all nodes have lost their \
             data, this command without --once makes an empty cluster",
            file.display()
        ),
        None => format!("cluster {cluster} exists already, and nothing was changed"),
    };
    output.tell(&json!({ "cluster": cluster.to_string(), "created": is_created }), &text)
}

/// The file of `--once`, if it exists.
fn existing(file: &Path) -> Result<Option<&Path>, CommandError> {
    let exists = file.try_exists().map_err(|error| {
        CommandError::BadInput(format!("{} of --once cannot be read: {error}", file.display()))
    })?;
    Ok(exists.then_some(file))
}

/// Creates the file of `--once`, durably.
fn mark(file: &Path) -> io::Result<()> {
    File::create(file)?.sync_all()?;
    let file = std::path::absolute(file)?;
    File::open(file.parent().unwrap_or(&file))?.sync_all()
}

/// Returns whether this command has started the cluster.
async fn found(
    founder: &Founder,
    client: &FoundingClient,
    contacts: &[Address],
    patience: &mut Patience,
) -> Result<bool, CommandError> {
    let mut has_started = false;
    loop {
        let (mut findings, unresolved) = survey(client, contacts).await?;
        let mut shards = None;
        let mut decision = founder.decide(&findings);
        // A name without an address may stand for members of an existing cluster.
        if let Some(reason) = unresolved.filter(|_| decision != Decision::Exists) {
            decision = Decision::Wait(reason);
        }
        while let Decision::Offer(address, genesis) = decision {
            shards = Some(genesis.shard_count());
            let finding = match client.ask(address, Found::Offer(genesis)).await? {
                Finding::Empty(vacancy) if vacancy.genesis.is_none() => Finding::Silent(format!(
                    "{} is joining a cluster that exists",
                    vacancy.applicant.name
                )),
                finding => finding,
            };
            findings.insert(address, finding);
            decision = founder.decide(&findings);
        }
        match decision {
            Decision::Exists => return Ok(has_started),
            Decision::Refuse(reason) => return Err(CommandError::BadInput(reason)),
            Decision::Wait(reason) => patience.wait(&reason).await?,
            Decision::Offer(..) => unreachable!("the loop above has made all offers"),
            Decision::Start(ring_key) => {
                // One node is enough: the others find it at their contacts. The next survey shows whether one has started.
                join_all(findings.keys().map(|it| client.ask(*it, Found::Start(ring_key)))).await;
                has_started = true;
                if let Some(count) = shards.filter(|it| Some(*it) < founder.shards) {
                    note(&format!(
                        "the number of shards is {count}: more would leave each too few virtual nodes"
                    ));
                }
                patience.on_change();
                patience.wait("the nodes are starting").await?;
            }
        }
    }
}

/// Asks all addresses of the contacts. Also returns the error of a name that does not resolve.
pub(super) async fn survey(
    client: &FoundingClient,
    contacts: &[Address],
) -> Result<(Findings, Option<String>), CommandError> {
    let resolver = NameResolver::default();
    let (mut all, mut unresolved) = (Findings::new(), None);
    let surveys = contacts.iter().map(async |contact| {
        let addresses = match resolver.resolve(contact).await {
            Ok(addresses) => addresses,
            Err(error) => return Ok(Err(error)),
        };
        let asked = addresses.into_iter().map(async |address| {
            client.ask(address, Found::Ask).await.map(|finding| (address, finding))
        });
        try_join_all(asked).await.map(|findings| Ok(Findings::from_iter(findings)))
    });
    for survey in try_join_all(surveys).await? {
        match survey {
            Ok(findings) => all.extend(without_unused_family(findings)),
            Err(error) => unresolved = Some(error.to_string()),
        }
    }
    Ok((all, unresolved))
}

/// A name may have an IPv4 and an IPv6 address for each node, although the nodes listen on one kind only. Leaves out the
/// kind at which no node answers, if some do at the other.
fn without_unused_family(mut findings: Findings) -> Findings {
    let answering = findings.iter().filter(|(_, it)| !matches!(it, Finding::Silent(_)));
    let used: Vec<bool> = answering.map(|(address, _)| address.is_ipv4()).collect();
    findings.retain(|address, _| used.is_empty() || used.contains(&address.is_ipv4()));
    findings
}

/// Waits until all members have finished their starts, so that the next command finds them.
async fn wait_until_served(
    options: &ConnectionOptions,
    patience: &mut Patience,
) -> Result<(), CommandError> {
    let client = patience.connect(options).await?;
    let waited = loop {
        let (view, _) = ClusterView::ask_reachable(&client).await;
        let serves = |node: &_| view.answers.get(node).is_some_and(|it| it.state != "starting");
        let members = view.record.members.iter().map(|member| member.id);
        let starting: Vec<_> = members.filter(|node| !serves(node)).collect();
        if starting.is_empty() {
            break Ok(());
        }
        if let Err(error) =
            patience.wait(&format!("not serving yet: {}", list_text(&starting))).await
        {
            break Err(error);
        }
    };
    client.close().await;
    waited
}

#[cfg(test)]
mod tests {
    use quoit_ring::NodeId;

    use super::*;

    #[test]
    fn a_silent_address_counts_unless_no_node_listens_on_its_kind() {
        let kept = |answering: &[&str]| -> Vec<String> {
            let findings = ["10.0.0.1:1", "10.0.0.2:1", "[::1]:1"].map(|address| {
                let finding = match answering.contains(&address) {
                    true => Finding::Member(NodeId(1)),
                    false => Finding::Silent(String::new()),
                };
                (address.parse().expect("an address"), finding)
            });
            without_unused_family(findings.into()).keys().map(ToString::to_string).collect()
        };
        assert_eq!(kept(&["10.0.0.1:1"]), ["10.0.0.1:1", "10.0.0.2:1"]);
        assert_eq!(kept(&["[::1]:1"]), ["[::1]:1"]);
        assert_eq!(kept(&[]).len(), 3);
    }
}
