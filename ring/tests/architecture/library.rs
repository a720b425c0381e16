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
