//! `quoit jobs`: lists the background jobs of all nodes.

use clap::Args;
use quoit_admin::{ClusterView, nodes_json, safe_text};
use quoit_client::Client;
use serde_json::json;

use crate::failure::CommandError;
use crate::output::{Output, note_silent};
use crate::render::Grid;
use crate::status::AnswerTimeout;

/// List the background jobs, with node, progress and last error.
#[derive(Debug, Args)]
pub struct JobsArguments {
    #[command(flatten)]
    timeout: AnswerTimeout,
}

pub(crate) async fn run(
    client: &Client,
    arguments: &JobsArguments,
    output: Output,
) -> Result<(), CommandError> {
    let view = arguments.timeout.ask_members(client).await?;
    if output.is_json() {
        let silent = nodes_json(view.silent.keys());
        return output.json(&json!({ "jobs": view.jobs_json(), "silent": silent }));
    }
    note_silent(&view.silent_nodes());
    output.text(&render(&view))
}

fn render(view: &ClusterView) -> String {
    let jobs = view.jobs();
    if jobs.is_empty() {
        return "no node reports a background job\n".to_owned();
    }
    let mut grid = Grid::new(&["JOB", "TABLE", "NODE", "STATE", "PROGRESS"], &[]);
    // Errors are too long for a column.
    let mut errors = String::new();
    for (node, it) in jobs {
        let state = match it.failures_in_a_row {
            0 => "ok",
            _ if it.keeps_failing => "failing",
            _ => "retrying",
        };
        grid.row(
            [&it.job, it.table.as_deref().unwrap_or("-"), &node.to_string(), state, &it.progress]
                .map(str::to_owned),
        );
        if let Some(error) = &it.last_error {
            let table = it.table.as_ref().map_or(String::new(), |name| format!(" of {name}"));
            errors += &format!("last error in {}{table} on {node}: {}\n", it.job, safe_text(error));
        }
    }
    grid.render() + &errors
}

#[cfg(test)]
mod tests {
    use quoit_admin::sample;
    use quoit_protocol::status::JobStatus;

    use super::*;

    #[test]
    fn a_job_that_keeps_failing_comes_first_and_its_error_stays_text() {
        let mut status = sample::status(1, &[]);
        let job = |name: &str| JobStatus {
            job: name.into(),
            progress: "half".into(),
            ..JobStatus::default()
        };
        let last_error = Some("no key \x1b[2J".to_owned());
        status.jobs = vec![
            job("sizes"),
            JobStatus {
                table: Some("logs".into()),
                failures_in_a_row: 3,
                keeps_failing: true,
                last_error,
                ..job("tidying")
            },
        ];
        let text = render(&sample::view(vec![status], &[]));
        let lines = Vec::from_iter(text.lines());
        assert_eq!(
            lines[1..3],
            ["tidying  logs   n1    failing  half", "sizes    -      n1    ok       half"]
        );
        assert!(
            lines[3].starts_with("last error in tidying of logs on n1: no key")
                && !text.contains('\x1b')
        );
    }
}
