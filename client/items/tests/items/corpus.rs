//! Runs the checks of `decoding` on the inputs that fuzzing has kept (`node/fuzz/corpus`).

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use quoit_items::decoding::TARGETS;

/// Maximum size of this package's inputs together, in bytes. Minimise a corpus that grows beyond it.
const CORPUS_BYTES_MAX: usize = 128 << 10;

fn files_in(folder: &str) -> impl Iterator<Item = PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../node/fuzz").join(folder);
    let entries = fs::read_dir(&folder).unwrap_or_else(|error| panic!("{folder:?}: {error}"));
    entries.map(|entry| entry.expect("an entry").path())
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the package is pure, but its inputs are files")]
fn every_kept_input_of_every_fuzz_target_passes() {
    let mut bytes_in_all = 0;
    for (name, target) in TARGETS {
        let mut inputs = 0;
        for path in files_in(&format!("corpus/{name}")) {
            let bytes = fs::read(&path).unwrap();
            bytes_in_all += bytes.len();
            // Print the name first, so that a panic can be traced to its input.
            eprintln!("{}", path.display());
            target(&bytes);
            inputs += 1;
        }
        assert!(inputs > 0, "{name} has kept nothing");
    }
    assert!(bytes_in_all <= CORPUS_BYTES_MAX, "{bytes_in_all} bytes: run cargo fuzz cmin");
}

/// The corpus test of `quoit-node` checks the other targets.
#[test]
fn each_target_of_this_package_is_fuzzed_and_tested() {
    let names =
        files_in("fuzz_targets").map(|path| path.file_stem().unwrap().display().to_string());
    let fuzzed: BTreeSet<_> = names.filter(|name| name.starts_with("items_")).collect();
    assert_eq!(fuzzed, TARGETS.iter().map(|(name, _)| name.to_string()).collect());
}
