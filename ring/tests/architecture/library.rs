//! The client library and the jobs can run in virtual time.

use super::{read, rust_files, source, top};

/// The ways in which a source gets time, tasks or randomness past the `Runtime`.
fn bypasses(text: &str) -> Vec<&'static str> {
    let banned = "tokio::time tokio::task tokio::spawn tokio::runtime select! Instant::now SystemTime thread:: HashMap HashSet \
                  getrandom::fill getrandom::u32 getrandom::u64";
    source::phrases_in(
        text.split("mod tests {").next().unwrap_or_default(),
        banned.split(' ').collect(),
    )
}

#[test]
fn the_library_gets_time_tasks_and_randomness_from_its_runtime() {
    const DRIVERS: [&str; 3] = ["transport", "builder", "blocking"];
    let library = top().join("client/src");
    for path in rust_files(&library) {
        let is_driver =
            DRIVERS.iter().any(|it| path.with_extension("").starts_with(library.join(it)));
        let found = bypasses(&read(&path));
        assert!(is_driver || found.is_empty(), "{} has {found:?}", path.display());
    }
    assert_eq!(bypasses("use tokio::time::{Instant, sleep};"), ["tokio::time"]);
}

#[test]
fn only_the_supervisor_pauses_jobs_and_no_endpoint_runs_one() {
    for path in rust_files(&top().join("node/workers/src")) {
        let text = read(&path);
        let mut found = bypasses(&text);
        if !path.ends_with("supervisor.rs") {
            found.extend(source::phrases_in(&text, vec!["sleep", "spawn"]));
        }
        assert!(found.is_empty(), "{} has {found:?}", path.display());
    }
    for endpoint in ["node/http/src", "node/dynamodb/src", "node/s3/src"] {
        for path in rust_files(&top().join(endpoint)) {
            let found =
                source::phrases_in(&read(&path), vec!["settle_expiry", "ExpiryPass", "ObjectWalk"]);
            assert!(found.is_empty(), "{} has {found:?}", path.display());
        }
    }
}

#[test]
fn planted_bugs_edit_the_product_and_never_the_simulator() {
    for bug in std::fs::read_dir(top().join("simulations/planted/bugs")).expect("the folder exists")
    {
        let path = bug.expect("an entry").path();
        assert!(!read(&path).contains("file = \"simulations"), "{}", path.display());
    }
}
