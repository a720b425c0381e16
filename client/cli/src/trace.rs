//! `--trace`: shows how long each stage of a request took.

use clap::Args;
use quoit_admin::count_of;
use quoit_client::{Profile, Service, Table, TraceId, new_trace_id};
use serde_json::{Map, Value as Json, json};

use crate::output::note;
use crate::render::Grid;

/// The option that traces a request.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct TraceArguments {
    /// Show how long each stage of the request took, on each node. The nodes' logs have the same id; to choose it
    /// yourself, write 32 hexadecimal digits (`--trace=ID`).
    #[arg(long, value_name = "ID", num_args = 0..=1, require_equals = true)]
    #[expect(clippy::option_option, reason = "clap's way to say: a flag that may have a value")]
    trace: Option<Option<TraceId>>,
}

impl TraceArguments {
    /// Returns the trace id if the request is traced. Without an id on the command line, each call draws a new
    /// one.
    pub(crate) fn id(self) -> Option<TraceId> {
        self.trace.map(|id| id.unwrap_or_else(new_trace_id))
    }
}

/// Returns the table with tracing enabled for its requests, if there is a trace id.
pub(crate) fn apply(table: Table, trace: Option<TraceId>) -> Table {
    match trace {
        Some(id) => table.with_profile(&Profile::new().trace(id)),
        None => table,
    }
}

/// Prints how long each stage of a traced request took, to standard error.
pub(crate) fn print_stages(what: &str, trace: Option<TraceId>, service: &Service) {
    let Some(id) = trace else { return };
    note(&format!(
        "{what}: trace {id}, {} ms, coordinator {}, {}\n{}",
        milliseconds(u64::try_from(service.took.as_micros()).unwrap_or(u64::MAX)),
        service.coordinator,
        count_of(service.trail.attempts.into(), "attempt"),
        render(service)
    ));
}

/// Returns the stages as a table, without a line end after the last row.
fn render(service: &Service) -> String {
    let mut table = Grid::new(&["NODE", "STAGE", "FROM", "TOOK ms"], &[2, 3]);
    for stage in &service.stages {
        table.row([
            stage.node.to_string(),
            stage.kind.name().to_owned(),
            milliseconds(stage.began_us),
            milliseconds(stage.took_us),
        ]);
    }
    table.render().trim_end().to_owned()
}

fn milliseconds(microseconds: u64) -> String {
    format!("{}.{:03}", microseconds / 1_000, microseconds % 1_000)
}

/// Adds the stages of a traced request to a JSON object, under `trace`.
pub(crate) fn add_stages(
    object: &mut Map<String, Json>,
    trace: Option<TraceId>,
    service: &Service,
) {
    let Some(id) = trace else { return };
    let stages = service.stages.iter().map(|stage| {
        json!({
            "node": stage.node.0,
            "stage": stage.kind.name(),
            "from_us": stage.began_us,
            "took_us": stage.took_us,
        })
    });
    let trace_json = json!({
        "id": id.to_string(),
        "coordinator": service.coordinator.0,
        "took_us": u64::try_from(service.took.as_micros()).unwrap_or(u64::MAX),
        "stages": stages.collect::<Vec<_>>(),
    });
    object.insert("trace".into(), trace_json);
}
