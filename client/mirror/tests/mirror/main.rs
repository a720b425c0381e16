//! Runs mirrors between scripted servers that behave as AWS documents it. All tests but those in `http` use virtual time.

mod copies;
mod http;
mod kills;
mod parsers;
mod proofs;
mod refusals;
mod server;
mod streams;
mod verify;
mod world;

use std::cell::RefCell;
use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use quoit_cli::CommandError;
use quoit_items::Item;
use quoit_mirror::{Difference, MirrorArguments, Observer, Progress};
use serde_json::{Value, json};
use tempfile::TempDir;

use server::{Fault, Server};
use world::World;

/// Virtual time after which a mirror counts as stuck.
const LIMIT: Duration = Duration::from_secs(3_600);

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    arguments: MirrorArguments,
}

/// Two servers, and a folder for the state file.
struct Pair {
    source: Server,
    target: Server,
    reports: Reports,
    folder: TempDir,
}

#[derive(Default)]
struct Reports {
    notes: RefCell<Vec<String>>,
    progress: RefCell<Vec<Progress>>,
    differences: RefCell<Vec<(Difference, String)>>,
}

impl Pair {
    /// A source with a stream and the items `k0`, `k1` and so on, and a target without a table.
    fn new(item_count: u32) -> Self {
        let source = Server::new("source");
        source.world().create(definition(Some("NEW_IMAGE")));
        for number in 0..item_count {
            source.world().put(item(&format!("k{number}"), 0));
        }
        // Syncs to a disk would take most of the time of these tests.
        let folder = TempDir::new_in("/dev/shm").or_else(|_| TempDir::new()).expect("a folder");
        Self { source, target: Server::new("target"), reports: Reports::default(), folder }
    }

    fn state_path(&self) -> PathBuf {
        self.folder.path().join("state")
    }

    /// Runs a mirror with these options. `None` if a script has killed it.
    async fn run(&self, options: &str) -> Option<Result<(), CommandError>> {
        let state = format!("--state {}", self.state_path().display());
        let state = if options.contains("--verify") { "" } else { &state };
        let arguments = arguments(&format!("--from from --to to {state} {options}"));
        tokio::select! {
            biased;
            () = self.source.killed.notified() => None,
            () = self.target.killed.notified() => None,
            result = quoit_mirror::mirror(&arguments, &self.source, &self.target, &self.reports) => Some(result),
            () = tokio::time::sleep(LIMIT) => panic!("stuck at {:?}", self.progress()),
        }
    }

    /// Runs a mirror until its lag is zero, and checks that the tables are equal then.
    async fn converges(&self, options: &str) {
        assert_eq!(self.run(&format!("--until-caught-up {options}")).await, Some(Ok(())));
        assert_eq!(self.target.world().items, self.source.world().items);
    }

    /// Runs a mirror that must end with exit code 2 and this text.
    async fn is_refused(&self, options: &str, because: &str) {
        match self.run(options).await {
            Some(Err(CommandError::BadInput(text))) => assert!(text.contains(because), "{text}"),
            other => panic!("{other:?} instead of {because:?}"),
        }
    }

    fn has_noted(&self, text: &str) -> bool {
        self.reports.notes.borrow().iter().any(|note| note.contains(text))
    }

    fn progress(&self) -> Progress {
        self.reports.progress.borrow().last().cloned().unwrap_or_default()
    }
}

impl Observer for Reports {
    fn note(&self, text: &str) {
        self.notes.borrow_mut().push(text.to_owned());
    }

    fn progress(&self, progress: &Progress) {
        self.progress.borrow_mut().push(progress.clone());
    }

    fn difference(&self, difference: Difference, key: &Item) -> Result<(), CommandError> {
        self.differences.borrow_mut().push((difference, key.to_json()));
        Ok(())
    }
}

fn arguments(options: &str) -> MirrorArguments {
    let line = format!("mirror --table orders {options}");
    Line::try_parse_from(line.split_whitespace()).expect("a valid line").arguments
}

/// The input of CreateTable for a table with the key `id`.
fn definition(view: Option<&str>) -> Value {
    let mut definition = json!({
        "TableName": "orders",
        "KeySchema": [{ "AttributeName": "id", "KeyType": "HASH" }],
        "AttributeDefinitions": [{ "AttributeName": "id", "AttributeType": "S" }],
    });
    if let Some(view) = view {
        definition["StreamSpecification"] =
            json!({ "StreamEnabled": true, "StreamViewType": view });
    }
    definition
}

fn item(id: &str, version: u64) -> Value {
    json!({ "id": { "S": id }, "version": { "N": version.to_string() } })
}
