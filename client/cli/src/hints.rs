//! `quoit hints`: shows the hints that are stored for nodes that missed writes, and how fast they are
//! delivered.

use clap::Args;
use quoit_admin::{
    ClusterView, bytes_text, count_text, hint_json, hint_kind_text, hint_seconds_left, list_text,
    nodes_json, uptime_text,
};
use quoit_client::Client;
use quoit_protocol::status::NodeStatus;
use serde_json::{Value, json};

use crate::command;
use crate::failure::CommandError;
use crate::output::{Output, note};
use crate::render::Grid;
use crate::status::AnswerTimeout;

/// Show how many writes wait for nodes that missed them, and how fast they are delivered.
#[derive(Debug, Args)]
pub struct HintsArguments {
    #[command(flatten)]
    timeout: AnswerTimeout,
}

pub(crate) async fn show(
    client: &Client,
    arguments: &HintsArguments,
    output: Output,
) -> Result<(), CommandError> {
    let view = arguments.timeout.ask_members(client).await?;
    if output.is_json() {
        return output.json(&hints_json(&view));
    }
    if !view.silent.is_empty() {
        let silent = list_text(&view.silent_nodes());
        note(&format!("{silent} did not answer: hints that are stored there are not shown"));
    }
    output.text(&render(&view))
}

fn render(view: &ClusterView) -> String {
    let mut grid = Grid::new(
        &["FOR", "KEPT BY", "AS", "KEYS", "BYTES", "OLDEST", "KEYS/S", "LEFT"],
        &[3, 4, 5, 6, 7],
    );
    let mut is_empty = true;
    for (holder, status) in &view.answers {
        for hints in &status.hints {
            is_empty = false;
            grid.row([
                hints.target.to_string(),
                holder.to_string(),
                hint_kind_text(hints).to_owned(),
                count_text(hints.number),
                bytes_text(hints.bytes),
                uptime_text(hints.oldest_ms),
                count_text(hints.per_second),
                hint_seconds_left(hints)
                    .map_or_else(|| "-".to_owned(), |seconds| uptime_text(seconds * 1_000)),
            ]);
        }
    }
    let dropped: u64 = view.answers.values().map(dropped).sum();
    let mut text = if is_empty { "no hints wait\n".to_owned() } else { grid.render() };
    if dropped > 0 {
        text.push_str(&format!(
            "{} hints were dropped since the nodes were started (`{quoit} hints --json` says why): \
             the regular comparison of replicas delivers these writes\n",
            count_text(dropped),
            quoit = command::client()
        ));
    }
    text
}

/// Returns a node's counters about hints. Their names lose the prefix `hints_`.
fn counters(status: &NodeStatus) -> impl Iterator<Item = (&str, u64)> {
    status.counters.iter().filter_map(|(name, count)| Some((name.strip_prefix("hints_")?, *count)))
}

/// Returns how many hints a node has dropped although their target still needs the writes.
fn dropped(status: &NodeStatus) -> u64 {
    // The writes to a dropped table are not needed any more.
    let is_drop = |name: &str| !matches!(name, "noted" | "delivered" | "table_dropped");
    counters(status).filter(|(name, _)| is_drop(name)).map(|(_, count)| count).sum()
}

fn hints_json(view: &ClusterView) -> Value {
    let nodes = view.answers.iter().map(|(holder, status)| {
        let hints = status.hints.iter().map(hint_json);
        json!({
            "node": holder.to_string(),
            "hints": hints.collect::<Vec<_>>(),
            "counters": counters(status).collect::<std::collections::BTreeMap<_, _>>(),
        })
    });
    json!({ "nodes": nodes.collect::<Vec<_>>(), "silent": nodes_json(view.silent.keys()) })
}

#[cfg(test)]
mod tests {
    use quoit_admin::sample;
    use quoit_protocol::status::HintStatus;
    use quoit_ring::NodeId;

    use super::*;

    fn view(hints: Vec<HintStatus>) -> ClusterView {
        let mut status = sample::status(1, &[]);
        status.hints = hints;
        status.counters = vec![
            ("hints_noted".to_owned(), 7),
            ("hints_expired".to_owned(), 2),
            ("hints_table_dropped".to_owned(), 176),
            ("writes".to_owned(), 9),
        ];
        sample::view(vec![status], &[3])
    }

    #[test]
    fn the_table_of_waiting_hints_is_golden() {
        let hints = HintStatus {
            target: NodeId(2),
            is_data: false,
            number: 12_000,
            bytes: 600_000,
            oldest_ms: 61_000,
            per_second: 5_000,
        };
        assert_eq!(
            render(&view(vec![
                HintStatus { is_data: true, per_second: 0, ..hints.clone() },
                hints
            ])),
            "FOR  KEPT BY  AS           KEYS      BYTES  OLDEST  KEYS/S  LEFT\n\
             n2   n1       data       12,000  585.9 KiB    1m1s       0     -\n\
             n2   n1       reference  12,000  585.9 KiB    1m1s   5,000    3s\n\
             2 hints were dropped since the nodes were started (`quoit hints --json` says why): \
             the regular comparison of replicas delivers these writes\n"
        );
    }

    #[test]
    fn the_counters_are_shown_even_if_no_hints_wait() {
        let view = view(Vec::new());
        assert!(render(&view).starts_with("no hints wait\n"));
        let json = hints_json(&view);
        assert_eq!(json["nodes"][0]["counters"]["expired"], 2);
        assert_eq!(json["nodes"][0]["counters"].as_object().map(|it| it.len()), Some(3));
        assert_eq!(json["silent"][0], "n3");
    }
}
