//! `[telemetry]`: the collector to which the spans of traced requests are sent.

use quoit_server::telemetry::TelemetrySettings;

use super::document::Section;

pub(super) fn read(section: &mut Section<'_>) -> TelemetrySettings {
    let text = section.text("otlp_endpoint").filter(|text| !text.is_empty());
    TelemetrySettings { otlp_endpoint: section.parse("otlp_endpoint", text) }
}
