//! `quoit scrub`: shows the progress of the scrub on each node, and the damage that it found, or starts a pass.

mod pass;

use clap::{Args, Subcommand};
use quoit_admin::{ClusterView, bytes_text, count_text, list_text, nodes_json, uptime_text};
use quoit_client::Client;
use quoit_protocol::status::ScrubStatus;
use serde_json::{Value, json};

use crate::clock;
use crate::failure::CommandError;
use crate::output::{Output, note_silent};
use crate::render::Grid;
use crate::status::AnswerTimeout;

/// Show scrub progress and the damage found, or verify all data now.
#[derive(Debug, Args)]
pub struct ScrubArguments {
    #[command(subcommand)]
    action: ScrubAction,
}

#[derive(Debug, Subcommand)]
enum ScrubAction {
    /// Show each node's progress, the damage found, and what was rebuilt from other replicas.
    Status(AnswerTimeout),
    /// Verify all files and keys now, and repair what is damaged.
    Run(pass::RunArguments),
}

pub(crate) async fn run(
    client: &Client,
    arguments: &ScrubArguments,
    output: Output,
) -> Result<(), CommandError> {
    match &arguments.action {
        ScrubAction::Status(timeout) => show(&timeout.ask_members(client).await?, output),
        ScrubAction::Run(arguments) => pass::run(client, arguments, output.of_change()).await,
    }
}

fn show(view: &ClusterView, output: Output) -> Result<(), CommandError> {
    if output.is_json() {
        return output.json(&scrub_json(view));
    }
    note_silent(&view.silent_nodes());
    output.text(&render(view, clock::now_ms()))
}

fn render(view: &ClusterView, now_ms: u64) -> String {
    let headings = [
        "NODE",
        "PASS",
        "BEGAN",
        "LAST ENDED",
        "READ",
        "DAMAGED KEYS",
        "REBUILT",
        "LEFT",
        "BAD BLOCKS",
        "OF DROPPED TABLES",
    ];
    // On a narrow terminal, the columns about damage are the last to be left out.
    let mut grid = Grid::new(&headings, &[1, 4, 5, 6, 7, 8, 9]).expendable(&[9, 4, 2]);
    let ago = |at_ms: u64| match at_ms {
        0 => "-".to_owned(),
        _ => format!("{} ago", uptime_text(now_ms.saturating_sub(at_ms))),
    };
    for (node, status) in &view.answers {
        let scrub = &status.scrub;
        grid.row([
            node.to_string(),
            pass_text(scrub),
            ago(scrub.began_ms),
            ago(scrub.ended_ms),
            bytes_text(scrub.bytes),
            count_text(scrub.damaged),
            count_text(scrub.mended),
            count_text(scrub.waiting),
            count_text(scrub.hidden.into()),
            count_text(scrub.dropped),
        ]);
    }
    let mut text = grid.render();
    let hidden = view.answers.iter().filter(|(_, status)| status.scrub.hidden > 0);
    let hidden: Vec<_> = hidden.map(|(node, _)| *node).collect();
    if !hidden.is_empty() {
        text.push_str(&format!(
            "{} cannot read some blocks of its table files: other replicas answer for the keys in them. A \
             compaction that reaches such a block gives it up, and what it held is refilled from the others\n",
            list_text(&hidden)
        ));
    }
    text
}

/// Returns how much of the current pass is done.
fn pass_text(scrub: &ScrubStatus) -> String {
    match scrub.began_ms > scrub.ended_ms {
        true => format!("{}.{} %", scrub.permille / 10, scrub.permille % 10),
        false if scrub.began_ms == 0 => "-".to_owned(),
        false => "done".to_owned(),
    }
}

fn scrub_json(view: &ClusterView) -> Value {
    let nodes = view.answers.iter().map(|(node, status)| {
        let scrub = &status.scrub;
        json!({
            "node": node.to_string(),
            "began_ms": scrub.began_ms,
            "ended_ms": scrub.ended_ms,
            "is_under_way": scrub.began_ms > scrub.ended_ms,
            "permille": scrub.permille,
            "bytes": scrub.bytes,
            "total_bytes": scrub.total_bytes,
            "damaged_keys": scrub.damaged,
            "mended_keys": scrub.mended,
            "damaged_keys_left": scrub.waiting,
            "unreadable_blocks": scrub.hidden,
            "dropped_keys_taken_out": scrub.dropped,
        })
    });
    json!({ "nodes": nodes.collect::<Vec<_>>(), "silent": nodes_json(view.silent.keys()) })
}

#[cfg(test)]
mod tests {
    use quoit_admin::sample;

    use super::*;

    #[test]
    fn the_table_of_progress_and_damage_is_golden() {
        let mut statuses = [sample::status(1, &[]), sample::status(2, &[])];
        statuses[0].scrub = ScrubStatus {
            began_ms: 90_000,
            ended_ms: 60_000,
            permille: 505,
            bytes: 3 << 20,
            damaged: 3,
            mended: 2,
            waiting: 1,
            hidden: 1,
            dropped: 360,
            ..ScrubStatus::default()
        };
        let view = sample::view(statuses.into(), &[3]);
        let text = render(&view, 100_000);
        assert!(
            text.contains("n1    50.5 %  10s ago  40s ago     3.0 MiB             3        2"),
            "{text}"
        );
        assert!(text.contains("n2         -  -        -"), "{text}");
        // The keys of dropped tables were deleted on purpose: they must not look like damage.
        let lines: Vec<&str> = text.lines().collect();
        assert!(lines[0].ends_with("  OF DROPPED TABLES") && lines[1].ends_with(" 360"), "{text}");
        assert!(text.ends_with("from the others\n"), "{text}");
        assert_eq!(scrub_json(&view)["nodes"][0]["damaged_keys_left"], 1);
    }
}
