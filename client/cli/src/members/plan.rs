//! `quoit plan`: shows which virtual nodes would move, and what that means for each member.

use clap::Args;
use futures_util::future::join;
use quoit_admin::{
    Assumptions, Changes, ClusterView, CopyRates, Disks, Durability, Proposal, RackChanges,
    ReplicaPlan, bytes_text,
};
use quoit_client::Client;
use quoit_ring::layout::Rejected;
use serde_json::json;

use super::answers::Answers;
use super::rescale;
use crate::failure::CommandError;
use crate::output::Output;
use crate::render::Grid;

/// Show which data would move, and how long that takes, before `quoit apply` starts it.
///
/// If no change of members is staged, the plan changes the N of tables as staged, or else balances the ring.
#[derive(Debug, Args)]
pub struct PlanArguments {}

pub(crate) async fn show(
    client: &Client,
    _: &PlanArguments,
    output: Output,
) -> Result<(), CommandError> {
    let answers = Answers::ask_until(client, Answers::have_newest);
    let (answers, (view, _)) = join(answers, ClusterView::ask_reachable(client)).await;
    let rates = CopyRates::lowest(&answers.members);
    let record = answers.into_present()?.record;
    if let Some(plan) = ReplicaPlan::of(&record)? {
        return rescale::show(client, &plan, output).await;
    }
    let proposal = match Proposal::of(&record) {
        Ok(proposal) => proposal,
        Err(Rejected::NothingToDo) if output.is_json() => {
            let racks = RackChanges::of(&record, &record).json();
            let json =
                json!({ "plan": null, "staged": [], "moves": 0, "nodes": [], "racks": racks });
            return output.json(&json);
        }
        Err(Rejected::NothingToDo) => {
            let racks = RackChanges::of(&record, &record).render();
            let running = Changes::of(&record).render();
            return output.text(&format!(
                "no change of members is staged, and the ring is balanced\n{racks}{running}"
            ));
        }
        Err(rejected) => return Err(rejected.into()),
    };
    super::addresses::check_addresses(&proposal)?;
    let durability = Durability::ask(client, &view, Assumptions::default());
    let (disks, durability) = join(Disks::ask_in(client, &view), durability).await;
    let risks = proposal.risk_changes(&durability);
    if output.is_json() {
        let mut json = proposal.json(&disks, rates);
        json["durability"] = risks.json();
        return output.json(&json);
    }
    output.text(&render(&proposal, &disks, rates, &risks.render()))
}

fn render(proposal: &Proposal, disks: &Disks, rates: Option<CopyRates>, risks: &str) -> String {
    let headings = ["NODE", "ZONE", "CAPACITY", "VNODES", "AFTER", "TO COPY", "FREE DISK"];
    let mut grid = Grid::new(&headings, &[2, 3, 4, 5, 6]).expendable(&[1, 2]);
    let bytes = |bytes: Option<u64>| bytes.map_or_else(|| "-".to_owned(), bytes_text);
    for row in proposal.rows(disks) {
        grid.row([
            row.member.id.to_string(),
            row.member.zone.to_string(),
            row.member.capacity.to_string(),
            row.vnodes_before.to_string(),
            row.vnodes_after.to_string(),
            if row.moves == 0 { String::new() } else { bytes(row.to_copy) },
            bytes(row.free_bytes),
        ]);
    }
    format!("{}\n{}{risks}{}", proposal.title(), grid.render(), proposal.summary(disks, rates))
}

#[cfg(test)]
mod tests {
    use quoit_admin::sample::{disks, join_of, staged};
    use quoit_ring::NodeId;
    use quoit_ring::layout::Staged;

    use super::*;

    #[test]
    fn a_replacement_moves_all_seats_of_the_member_that_leaves() {
        let record = staged(vec![Staged::Leave(NodeId(2)), join_of(4)]);
        let proposal = Proposal::of(&record).expect("a possible plan");
        assert_eq!(
            render(&proposal, &disks(), None, ""),
            format!(
                "plan {name}: n4 joins, n2 leaves\n\
                 NODE  ZONE         CAPACITY  VNODES  AFTER  TO COPY  FREE DISK\n\
                 n1    local/rack1         1       4      4             3.0 GiB\n\
                 n2    local/rack2         1       4      0             3.0 GiB\n\
                 n3    local/rack3         1       4      4             3.0 GiB\n\
                 n4    local/rack4         1       0      4    400 B          -\n\
                 4 moves, 400 B to copy. Each key keeps 3 replicas throughout.\n\
                 To start this plan: quoit apply {name}\n",
                name = proposal.name
            )
        );
        let json = proposal.json(&disks(), None);
        assert_eq!((&json["moves"], &json["bytes_to_copy_estimate"]), (&4.into(), &400.into()));
        assert_eq!(json["nodes"][3]["vnodes_after"], 4);
        assert_eq!(json["tables_at_risk"], json!([]));
    }
}
