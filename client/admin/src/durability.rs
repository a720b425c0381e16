//! The nines of each table, from what the members report about their data and their refills. [`quoit_ring::durability`] has the
//! formula.

use std::collections::BTreeMap;

use quoit_client::Client;
use quoit_protocol::disks::DisksAction;
use quoit_protocol::status::{NodeStatus, REFILL_RATE_MAX};
use quoit_ring::durability::{
    FAILURE_RATE, Holder, Model, REPLACE_HOURS, Risk, exposure_hours, nines, probability,
};
use quoit_ring::{ClusterRecord, NodeId, Table};
use serde_json::{Value, json};

use crate::members::mean_vnode_bytes;
use crate::status::{ClusterView, STATUS_PATIENCE};
use crate::survey::{ask_nodes, successes};
use crate::text::names_text;

/// The limit of refills under load in releases that do not report theirs, in bytes per second.
const EARLIER_RATE_MAX: u64 = 1 << 20;

/// The causes of losses that the calculation leaves out.
pub const LEFT_OUT: [&str; 5] = [
    "failures that hit several disks at once",
    "unreadable sectors",
    "recent writes that only W replicas have",
    "bugs",
    "mistakes of operators",
];

/// The inputs that a cluster cannot know, and those that an operator wants to try.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Assumptions {
    /// The number of failures of a disk in a year.
    pub failure_rate: f64,
    /// The time until a failed disk is replaced.
    pub replace_hours: f64,
    /// The data of each member, in place of the real sizes.
    pub member_bytes: Option<u64>,
    /// The refill rate of each member, in place of the measured ones.
    pub refill_bytes_per_second: Option<u64>,
}

impl Default for Assumptions {
    fn default() -> Self {
        Self {
            failure_rate: FAILURE_RATE,
            replace_hours: REPLACE_HOURS,
            member_bytes: None,
            refill_bytes_per_second: None,
        }
    }
}

/// Where the refill rate of a member comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RateSource {
    /// The member's last large refill.
    Measured,
    /// The slowest measurement of another member.
    Peer,
    /// The member's limit while clients are active. The real rate may be far lower.
    Limit,
    /// [`Assumptions::refill_bytes_per_second`].
    Given,
}

/// The inputs for one member.
#[derive(Debug, Clone, PartialEq)]
pub struct Exposure {
    /// The member.
    pub node: NodeId,
    /// The size of its keys and values; an estimate if it has not answered, or is being refilled.
    pub bytes: u64,
    /// The rate at which it is refilled.
    pub refill_bytes_per_second: u64,
    /// Where this rate comes from.
    pub source: RateSource,
    /// The time from the failure of a disk to the end of the refill.
    pub hours: f64,
}

/// What the members have reported, and what is assumed.
#[derive(Debug, Clone, Default)]
pub struct Durability {
    /// The inputs that the cluster has not given.
    pub assumptions: Assumptions,
    answers: BTreeMap<NodeId, NodeStatus>,
    /// See [`Holder::disks`].
    disks: BTreeMap<NodeId, Vec<usize>>,
}

impl Durability {
    /// Asks the members of a view that have several shards for their disks.
    pub async fn ask(client: &Client, view: &ClusterView, assumptions: Assumptions) -> Self {
        let sharded = view.answers.values().filter(|it| it.shards() > 1).map(|it| it.node);
        let list = |node| client.disks(node, DisksAction::List);
        let mut disks = BTreeMap::new();
        for (node, listed) in successes(ask_nodes(sharded, STATUS_PATIENCE, list).await) {
            let numbered = listed.directories.iter().enumerate();
            let of_shards =
                numbered.flat_map(|(disk, it)| it.shards.iter().map(move |shard| (*shard, disk)));
            disks.insert(node, BTreeMap::from_iter(of_shards).into_values().collect());
        }
        Self { assumptions, answers: view.answers.clone(), disks }
    }

    /// The inputs for each owner of a record, which may be that at the end of a plan. Removed members have no data.
    pub fn exposures(&self, record: &ClusterRecord) -> Vec<Exposure> {
        self.grown_exposures(record, 0)
    }

    /// The same, after all members together have got `growth_bytes` more.
    fn grown_exposures(&self, record: &ClusterRecord, growth_bytes: i128) -> Vec<Exposure> {
        let is_whole = |status: &&NodeStatus| status.recovering_vnodes == 0;
        let mean = mean_vnode_bytes(self.answers.values().filter(is_whole));
        let held = held_vnodes(record);
        let seats: u64 = held.values().sum();
        let exposure = |(node, vnodes): (NodeId, u64)| {
            let own = mean_vnode_bytes(self.answers.get(&node).filter(is_whole));
            let vnode_bytes =
                i128::from(own.or(mean).unwrap_or(0)) + growth_bytes / i128::from(seats);
            let real = u64::try_from(vnode_bytes).unwrap_or(0).saturating_mul(vnodes);
            let bytes = self.assumptions.member_bytes.unwrap_or(real);
            let (refill_bytes_per_second, source) = self.rate(node);
            let hours =
                exposure_hours(self.assumptions.replace_hours, bytes, refill_bytes_per_second);
            Exposure { node, bytes, refill_bytes_per_second, source, hours }
        };
        held.into_iter().filter(|(node, _)| !record.is_dead(*node)).map(exposure).collect()
    }

    fn rate(&self, node: NodeId) -> (u64, RateSource) {
        if let Some(rate) = self.assumptions.refill_bytes_per_second {
            return (rate, RateSource::Given);
        }
        let (own, all) = (self.answers.get(&node), || self.answers.values());
        let limit_of =
            |status: &NodeStatus| status.counter(REFILL_RATE_MAX).unwrap_or(EARLIER_RATE_MAX);
        let limit =
            own.map(limit_of).or_else(|| all().map(limit_of).min()).unwrap_or(EARLIER_RATE_MAX);
        let measured =
            own.and_then(NodeStatus::refill_rate).map(|rate| (rate, RateSource::Measured));
        let of_peer = || Some((all().filter_map(NodeStatus::refill_rate).min()?, RateSource::Peer));
        // A refill without clients may have been faster than the next one is allowed to be.
        measured
            .or_else(of_peer)
            .filter(|(rate, _)| *rate <= limit)
            .unwrap_or((limit, RateSource::Limit))
    }

    /// The model for a record, after all members together have got `growth_bytes` more.
    pub(crate) fn model(&self, record: &ClusterRecord, growth_bytes: i128) -> Model {
        let holder = |it: Exposure| {
            (
                it.node,
                Holder {
                    exposure_hours: it.hours,
                    disks: self.disks.get(&it.node).cloned().unwrap_or_default(),
                },
            )
        };
        let holders = self.grown_exposures(record, growth_bytes).into_iter().map(holder).collect();
        Model { failure_rate: self.assumptions.failure_rate, holders }
    }

    /// The risk of each table and bucket of a record.
    pub fn risks<'a>(&self, record: &'a ClusterRecord) -> Vec<(&'a Table, Risk)> {
        let (model, mut known) = (self.model(record, 0), BTreeMap::new());
        let risk = |table: &'a Table| {
            let alike = known.entry((table.placement(), table.code().map(|code| code.width())));
            (table, *alike.or_insert_with(|| model.risk(record, table)))
        };
        record.visible_tables().map(risk).collect()
    }

    /// The owners that have not answered or are being refilled. Until they are back, the risk is higher than the yearly mean.
    pub fn incomplete(&self, record: &ClusterRecord) -> Vec<NodeId> {
        let lacks_data =
            |node: &NodeId| self.answers.get(node).is_none_or(|it| it.recovering_vnodes > 0);
        held_vnodes(record)
            .into_keys()
            .filter(|node| !record.is_dead(*node))
            .filter(lacks_data)
            .collect()
    }

    /// Returns the document of `quoit durability --json`.
    pub fn json(&self, record: &ClusterRecord) -> Value {
        let tables = self.risks(record).into_iter().map(|(table, risk)| {
            let mut json = risk_json(risk);
            json["table"] = json!(table.name);
            json["replicas"] = json!(table.replicas_text());
            json["code"] = json!(table.code().map(|code| code.to_string()));
            json
        });
        let members = self.exposures(record).into_iter().map(|it| {
            json!({
                "node": it.node.to_string(),
                "bytes": it.bytes,
                "refill_bytes_per_second": it.refill_bytes_per_second,
                "refill_source": format!("{:?}", it.source).to_lowercase(),
                "exposure_hours": it.hours,
            })
        });
        json!({
            "tables": Value::from_iter(tables),
            "members": Value::from_iter(members),
            "incomplete": Value::from_iter(self.incomplete(record).iter().map(NodeId::to_string)),
            "failure_rate": self.assumptions.failure_rate,
            "replace_hours": self.assumptions.replace_hours,
            "left_out": LEFT_OUT,
        })
    }
}

/// The number of virtual nodes in which each member holds data of some table.
fn held_vnodes(record: &ClusterRecord) -> BTreeMap<NodeId, u64> {
    let (placements, mut held) = (record.placements(), BTreeMap::new());
    for vnode in record.vnodes.all() {
        let mut nodes =
            Vec::from_iter(placements.iter().flat_map(|it| record.primaries(vnode, *it)));
        nodes.sort_unstable();
        nodes.dedup();
        nodes.into_iter().for_each(|node| *held.entry(node).or_default() += 1);
    }
    held
}

/// The nines of a yearly rate of losses, with one decimal. They are rounded down, so 8.0 means at least eight.
pub fn nines_text(rate: f64) -> String {
    format!("{:.1}", (nines(rate) * 10.0).floor() / 10.0)
}

fn risk_json(risk: Risk) -> Value {
    json!({
        "key_nines": nines(risk.of_key),
        "key_loss_probability": probability(risk.of_key),
        "table_nines": nines(risk.of_any),
        "any_loss_probability": probability(risk.of_any),
    })
}

/// The risks of tables before and after a plan.
#[derive(Debug, Clone, PartialEq)]
pub struct RiskChanges(pub(crate) Vec<(String, [Risk; 2])>);

impl RiskChanges {
    /// Returns a line for each group of tables with the same nines.
    pub fn render(&self) -> String {
        let change = |rates: [f64; 2]| match rates.map(nines_text) {
            [before, after] if before == after => format!("stay at {before}"),
            [before, after] => format!("go from {before} to {after}"),
        };
        let mut groups = BTreeMap::<_, Vec<&str>>::new();
        for (table, risks) in &self.0 {
            let changes = (change(risks.map(|it| it.of_key)), change(risks.map(|it| it.of_any)));
            groups.entry(changes).or_default().push(table);
        }
        let line = |((of_key, of_any), tables): (_, Vec<&str>)| {
            format!(
                "Durability of {}: the nines of a given key {of_key}, those of all keys {of_any}.\n",
                names_text(&tables)
            )
        };
        groups.into_iter().map(line).collect()
    }

    /// Returns an entry for each table.
    pub fn json(&self) -> Value {
        let entry = |(table, [before, after]): &(String, [Risk; 2])| json!({ "table": table, "before": risk_json(*before), "after": risk_json(*after) });
        self.0.iter().map(entry).collect()
    }
}

#[cfg(test)]
mod tests {
    use quoit_protocol::status::{REFILL_RATE, REFILLED_SHARDS, SHARDS};
    use quoit_ring::layout::Staged;

    use super::*;
    use crate::{Proposal, sample};

    fn reported(entries: [&[(&str, u64)]; 3]) -> Durability {
        let status = |(id, entries): (u64, &[(&str, u64)])| {
            let counters =
                entries.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect();
            (NodeId(id), NodeStatus { counters, ..sample::status(id, &[]) })
        };
        Durability { answers: (1..).zip(entries).map(status).collect(), ..Durability::default() }
    }

    #[test]
    fn a_member_without_a_measurement_gets_that_of_a_peer_but_never_more_than_its_limit() {
        let measured =
            [(REFILL_RATE_MAX, 900), (REFILL_RATE, 100), (REFILLED_SHARDS, 1), (SHARDS, 4)];
        let durability =
            reported([&measured, &[(REFILL_RATE_MAX, 900)], &[(REFILL_RATE_MAX, 300)]]);
        let rates = [1, 2, 3].map(|id| durability.rate(NodeId(id)));
        assert_eq!(
            rates,
            [(400, RateSource::Measured), (400, RateSource::Peer), (300, RateSource::Limit)]
        );
    }

    #[test]
    fn a_member_that_is_being_refilled_counts_with_the_data_that_it_will_have() {
        let mut durability = reported([&[]; 3]);
        let whole = durability.exposures(&sample::record());
        let emptied = durability.answers.get_mut(&NodeId(2)).expect("it has answered");
        (emptied.tables, emptied.recovering_vnodes) = (Vec::new(), 3);
        assert_eq!(durability.exposures(&sample::record()), whole);
        assert_eq!(durability.incomplete(&sample::record()), [NodeId(2)]);
    }

    #[test]
    fn a_further_member_adds_fatal_sets_and_the_replacement_of_a_removed_one_restores_the_nines() {
        let text = |changes| {
            let proposal = Proposal::of(&sample::staged(changes)).expect("a possible plan");
            proposal.risk_changes(&reported([&[]; 3])).render()
        };
        let joined = text(vec![sample::join_of(4)]);
        assert!(
            joined.ends_with("given key stay at 8.8, those of all keys go from 8.8 to 8.2.\n"),
            "{joined}"
        );
        let replaced = text(vec![Staged::Remove(NodeId(2)), sample::join_of(4)]);
        assert!(replaced.contains("given key go from 5.0 to 8.8"), "{replaced}");
    }
}
