//! Runs all decoder checks on the inputs that fuzzing has kept (`node/fuzz/corpus`): inputs that once broke a
//! decoder, and inputs that together reach all of its code.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use quoit_node::decoding::TARGETS;

/// Maximum size of all inputs together, in bytes. Minimise a corpus that grows beyond it.
const CORPUS_BYTES_MAX: u64 = 256 << 10;

#[test]
fn every_kept_input_of_every_fuzz_target_passes() {
    let fuzz = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz");
    let mut bytes_in_all = 0;
    for (name, target) in TARGETS {
        let folder = fuzz.join("corpus").join(name);
        let mut inputs = 0;
        for entry in fs::read_dir(&folder).unwrap_or_else(|error| panic!("{folder:?}: {error}")) {
            let path = entry.unwrap().path();
            let bytes = fs::read(&path).unwrap();
            bytes_in_all += bytes.len() as u64;
            // Print the name first, so that a panic can be traced to its input.
            eprintln!("{}", path.display());
            target(&bytes);
            inputs += 1;
        }
        assert!(inputs > 0, "{name} has kept nothing");
    }
    assert!(bytes_in_all <= CORPUS_BYTES_MAX, "{bytes_in_all} bytes: run cargo fuzz cmin");
    let known: BTreeSet<_> = TARGETS.iter().map(|(name, _)| format!("{name}.rs")).collect();
    let files = fs::read_dir(fuzz.join("fuzz_targets")).unwrap();
    let files = files.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    // `quoit-items` tests its own targets, so that a change of that package needs no build of the node.
    let files = files.filter(|name| !name.starts_with("items_"));
    assert_eq!(files.collect::<BTreeSet<_>>(), known, "each target is fuzzed and tested");
}
