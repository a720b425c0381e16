//! `quoit status`: shows the problems first, then every node.
//!
//! All members are asked at the same time, with a short timeout. If a member does not answer, the output says
//! how the other members see it. That distinguishes a node that is down from a network failure that affects
//! only this host.

mod tracking;
mod watch;

use std::time::Duration;

use clap::Args;
use quoit_admin::{ClusterView, KnownChanges, Problem, bytes_text, uptime_text};
use quoit_client::Client;
use quoit_protocol::status::NodeStatus;

use crate::failure::CommandError;
use crate::output::Output;
use crate::render::Grid;

/// Show the state of every node, and problems with what to do about them.
#[derive(Debug, Args)]
pub struct StatusArguments {
    #[command(flatten)]
    timeout: AnswerTimeout,
    /// Repeat the output every 2 seconds, or every SECONDS, until Ctrl-C. With --json each document is a line.
    #[arg(
        short,
        long,
        value_name = "SECONDS",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "2",
        value_parser = watch::parse_seconds
    )]
    watch: Option<Duration>,
}

/// The option that limits how long a command waits for the nodes.
#[derive(Debug, Args)]
pub(crate) struct AnswerTimeout {
    /// How long each node may take to answer, in milliseconds.
    #[arg(long, default_value_t = 1_500, value_parser = clap::value_parser!(u64).range(1..=600_000))]
    patience_ms: u64,
}

impl AnswerTimeout {
    /// Asks all members for their status, and returns the answers that arrive in time.
    ///
    /// # Errors
    /// [`CommandError::Forbidden`], if no member answers and this client's role does not allow the request.
    pub(crate) async fn ask_members(&self, client: &Client) -> Result<ClusterView, CommandError> {
        let timeout = Duration::from_millis(self.patience_ms);
        let (view, forbidden) = ClusterView::ask(client, timeout).await;
        match forbidden {
            Some(why) if view.answers.is_empty() => Err(CommandError::Forbidden(why)),
            _ => Ok(view),
        }
    }

    /// Like [`Self::ask_members`], with the changes of members. `known` are those of an earlier call.
    async fn ask_members_and_changes(
        &self,
        client: &Client,
        known: &mut KnownChanges,
    ) -> Result<ClusterView, CommandError> {
        let view = self.ask_members(client).await?;
        Ok(known.add_to(view, client, Duration::from_millis(self.patience_ms)).await)
    }
}

pub(crate) async fn show(
    client: &Client,
    arguments: &StatusArguments,
    output: Output,
) -> Result<(), CommandError> {
    if let Some(every) = arguments.watch {
        return watch::run(client, &arguments.timeout, every, output).await;
    }
    let mut changes = KnownChanges::default();
    let view = arguments.timeout.ask_members_and_changes(client, &mut changes).await?;
    if output.is_json() { output.json(&view.json()) } else { output.text(&render(&view)) }
}

/// Returns the problems, the changes of members, the feeds and indexes, and the table of nodes.
fn render(view: &ClusterView) -> String {
    let mut text = problems_text(view) + "\n";
    if let Some(explanation) = view.shared_datacenters() {
        text.push_str(&format!("{explanation}\n\n"));
    }
    if let Some(shards) = view.shards_text() {
        text.push_str(&format!("shards: {shards}\n\n"));
    }
    if let Some(backups) = view.backups() {
        text.push_str(&format!("backups: {}\n\n", backups.text()));
    }
    let changes = view.changes.render();
    if !changes.is_empty() {
        text.push_str(&changes);
        text.push('\n');
    }
    text.push_str(&tracking::render(view));
    let headings = [
        "NODE", "ADDRESS", "ZONE", "VNODES", "STATE", "RECORD", "UPTIME", "DISK", "MEMORY", "FREE",
        "VERSION",
    ];
    let mut grid = Grid::new(&headings, &[3, 5, 6, 7, 8, 9]).expendable(&[5, 3, 8, 2, 6, 10]);
    for member in &view.record.members {
        let status = view.answers.get(&member.id);
        let figure =
            |figure: fn(&NodeStatus) -> String| status.map_or_else(|| "-".to_owned(), figure);
        grid.row([
            match view.changes.names.name_of(member.id) {
                Some(name) if name.as_str() != member.id.to_string() => {
                    format!("{} {name}", member.id)
                }
                _ => member.id.to_string(),
            },
            member.address.to_string(),
            member.zone.to_string(),
            view.record.owned_vnodes(member.id).to_string(),
            view.state(member.id),
            figure(|status| status.epoch.to_string()),
            figure(|status| uptime_text(status.uptime_ms)),
            figure(|status| bytes_text(status.storage.disk_bytes)),
            figure(|status| bytes_text(status.storage.memory_bytes)),
            figure(|status| status.disk_free_bytes().map_or_else(|| "-".to_owned(), bytes_text)),
            figure(|status| status.version.clone()),
        ]);
    }
    text.push_str(&grid.render());
    text
}

/// Returns each problem with its advice, or a line that says that there is none.
pub(crate) fn problems_text(view: &ClusterView) -> String {
    match &view.problems()[..] {
        [] => "no problems\n".to_owned(),
        problems => problems.iter().map(Problem::render).collect(),
    }
}

#[cfg(test)]
mod tests {
    use quoit_admin::sample::{self, view};

    use super::*;

    #[test]
    fn a_healthy_cluster_has_no_problems() {
        let view = view((1..=3).map(|id| sample::status(id, &[])).collect(), &[]);
        assert_eq!(
            render(&view),
            "no problems\n\
             \n\
             NODE  ADDRESS         ZONE         VNODES  STATE    RECORD  UPTIME     DISK  MEMORY  FREE  VERSION\n\
             n1    127.0.0.1:7401  local/rack1       3  serving       7    1m5s  3.0 MiB   512 B     -  0.1.0\n\
             n2    127.0.0.1:7402  local/rack2       3  serving       7    1m5s  3.0 MiB   512 B     -  0.1.0\n\
             n3    127.0.0.1:7403  local/rack3       2  serving       7    1m5s  3.0 MiB   512 B     -  0.1.0\n"
        );
    }

    #[test]
    fn a_dead_node_is_a_problem_and_the_view_of_the_others_is_shown() {
        let view = view(vec![sample::status(1, &[2]), sample::status(3, &[2])], &[2]);
        let text = render(&view);
        let problem = "PROBLEM  n2 is down: no answer within 9 ms, and n1 and n3 cannot reach it\n         \
                       -> if it has stopped, its log says why; start it again, with `systemctl start quoit@2` \
                       on its host or with the command that `quoit up` printed; it then receives what it \
                       missed; if it runs, check that UDP reaches its address\n";
        // Only the table that cannot be written comes before the dead node.
        let first =
            "PROBLEM  table carts cannot be written at its level (all) in 4 of 4 virtual nodes";
        assert!(text.starts_with(first) && text.contains(problem), "{text}");
        assert!(
            text.contains("n2    127.0.0.1:7402  local/rack2       3  down          -"),
            "{text}"
        );
        let json = view.json();
        assert_eq!(json["nodes"][1]["up"], false);
        assert_eq!(json["nodes"][1]["seen_down_by"], serde_json::json!(["n1", "n3"]));
    }

    #[test]
    fn the_status_says_that_datacenters_count_as_one() {
        let mut record = sample::record();
        record.members[2].zone.datacenter = "dc2".to_owned();
        let healthy = view((1..=3).map(|id| sample::status(id, &[])).collect(), &[]);
        let text = render(&ClusterView { record: record.into(), ..healthy });
        assert!(text.contains("The datacenters dc2 and local count as one: "), "{text}");
    }

    #[test]
    fn the_status_names_a_member_with_fewer_shards() {
        let split = |id| sample::sharded_status(id, &[0; 4]);
        let view = view(vec![split(1), sample::status(2, &[]), split(3)], &[]);
        let text = render(&view);
        assert!(text.contains("\nshards: 4, but only 1 on n2\n"), "{text}");
        assert_eq!(view.json()["nodes"][0]["shards"], 4);
    }

    #[derive(Debug, clap::Parser)]
    struct Line {
        #[command(flatten)]
        status: StatusArguments,
    }

    #[test]
    fn watch_has_an_optional_interval() {
        let watch = |words: &[&str]| {
            let words = ["status"].into_iter().chain(words.iter().copied());
            let line = <Line as clap::Parser>::try_parse_from(words);
            line.map(|line| line.status.watch).map_err(|error| error.kind())
        };
        assert_eq!(watch(&[]), Ok(None));
        assert_eq!(watch(&["--watch"]), Ok(Some(Duration::from_secs(2))));
        assert_eq!(watch(&["-w"]), Ok(Some(Duration::from_secs(2))));
        assert_eq!(watch(&["--watch=5", "--patience-ms", "9"]), Ok(Some(Duration::from_secs(5))));
        assert_eq!(watch(&["--watch=500ms"]), Ok(Some(Duration::from_millis(500))));
        assert!(watch(&["--watch=often"]).is_err());
    }
}
