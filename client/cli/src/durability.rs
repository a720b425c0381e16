//! `quoit durability`: the nines of each table and bucket, with their inputs.

use clap::Args;
use futures_util::future::join;
use quoit_admin::{
    Assumptions, ClusterView, Durability, LEFT_OUT, RateSource, bytes_text, list_text, nines_text,
    parse_duration,
};
use quoit_client::Client;
use quoit_ring::ClusterRecord;
use quoit_ring::durability::{FAILURE_RATE, REPLACE_HOURS, YEAR_HOURS, probability};

use crate::failure::CommandError;
use crate::members::newest_record;
use crate::output::Output;
use crate::render::Grid;
use crate::size::parse_size;

/// Calculate how likely each table is to lose data within a year, in nines.
///
/// The calculation uses the real placement of the replicas, the size of each member, and the rate of its last refill. It covers disks
/// that fail independently, and nothing else.
#[derive(Debug, Args)]
pub struct DurabilityArguments {
    /// Share of the disks that fail in a year, such as 2% or 0.02.
    #[arg(long, value_name = "SHARE", default_value_t = FAILURE_RATE, value_parser = parse_share, allow_hyphen_values = true)]
    failure_rate: f64,
    /// Time until a failed disk is replaced and its refill begins.
    #[arg(long, value_name = "HOURS", default_value_t = REPLACE_HOURS, value_parser = parse_hours, allow_hyphen_values = true)]
    replace_hours: f64,
    /// Calculate with this much data on each member, such as 4TB.
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    member_size: Option<u64>,
    /// Calculate with a refill of this much each second, such as 100M.
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| parse_size(text.trim_end_matches("/s")))]
    refill_rate: Option<u64>,
}

fn parse_share(text: &str) -> Result<f64, String> {
    let (number, whole) = text.strip_suffix('%').map_or((text, 1.0), |number| (number, 100.0));
    let share = number.trim().parse().ok().map(|number: f64| number / whole);
    share
        .filter(|it| *it > 0.0 && *it < 1.0)
        .ok_or_else(|| "write a share above 0 and below 100%, such as 4% or 0.04".to_owned())
}

fn parse_hours(text: &str) -> Result<f64, String> {
    let hours = text.parse().or_else(|_| parse_duration(text).map(|it| it.as_secs_f64() / 3_600.0));
    hours
        .ok()
        .filter(|it| (0.01..=YEAR_HOURS).contains(it))
        .ok_or_else(|| format!("write a number of hours from 0.01 to {YEAR_HOURS}"))
}

pub(crate) async fn show(
    client: &Client,
    arguments: &DurabilityArguments,
    output: Output,
) -> Result<(), CommandError> {
    let &DurabilityArguments { failure_rate, replace_hours, member_size, refill_rate } = arguments;
    let assumptions = Assumptions {
        failure_rate,
        replace_hours,
        member_bytes: member_size,
        refill_bytes_per_second: refill_rate,
    };
    let (record, (view, _)) = join(newest_record(client), ClusterView::ask_reachable(client)).await;
    let (record, durability) = (record?, Durability::ask(client, &view, assumptions).await);
    if output.is_json() {
        return output.json(&durability.json(&record));
    }
    if record.visible_tables().next().is_none() {
        return output.text("the cluster has no tables, so it has nothing to lose\n");
    }
    output.text(&[tables, members, notes].map(|part| part(&durability, &record)).join("\n"))
}

fn tables(durability: &Durability, record: &ClusterRecord) -> String {
    let headings =
        ["TABLE", "N", "CODE", "NINES OF A KEY", "NINES OF ALL KEYS", "RISK OF ANY LOSS"];
    let mut grid = Grid::new(&headings, &[3, 4, 5]).expendable(&[5]);
    for (table, risk) in durability.risks(record) {
        grid.row([
            table.name.clone(),
            table.replicas_text(),
            table.code().map_or_else(|| "-".to_owned(), |code| code.to_string()),
            nines_text(risk.of_key),
            nines_text(risk.of_any),
            format!("{:.1e} a year", probability(risk.of_any)),
        ]);
    }
    grid.render()
}

fn members(durability: &Durability, record: &ClusterRecord) -> String {
    let mut grid =
        Grid::new(&["NODE", "DATA", "TIME WITHOUT IT", "REFILL RATE", "THIS RATE IS"], &[1, 2, 3]);
    for it in durability.exposures(record) {
        let source = match it.source {
            RateSource::Measured => "measured",
            RateSource::Peer => "assumed: as another member's",
            RateSource::Limit => "assumed: the limit under load",
            RateSource::Given => "given",
        };
        let rate = format!("{}/s", bytes_text(it.refill_bytes_per_second));
        grid.row([
            it.node.to_string(),
            bytes_text(it.bytes),
            format!("{:.1} h", it.hours),
            rate,
            source.to_owned(),
        ]);
    }
    grid.render()
}

fn notes(durability: &Durability, record: &ClusterRecord) -> String {
    let Assumptions { failure_rate, replace_hours, .. } = durability.assumptions;
    let percent = (100.0 * failure_rate) as f32;
    let mut text = format!(
        "Assumed: {percent} % of the disks fail in a year, and each is replaced after {replace_hours} h.\n"
    );
    if durability.exposures(record).iter().all(|it| it.source == RateSource::Limit) {
        text += "Real refills may be slower than the limit. A node measures its rate in each refill of more than 1 GiB.\n";
    }
    if record.buckets().next().is_some() {
        text += "An object of many chunks has between the nines of a key and those of all keys.\n";
    }
    let incomplete = durability.incomplete(record);
    if !incomplete.is_empty() {
        text += &format!(
            "Down or being refilled: {}. Meanwhile the risk is far above the yearly mean.\n",
            list_text(&incomplete)
        );
    }
    text + &format!("Left out: {}. Keep backups for these.\n", LEFT_OUT.join(", "))
}
