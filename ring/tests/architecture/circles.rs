//! The top modules of the consistency suite do not import each other in a circle, and the core has layers.

use std::collections::{BTreeMap, BTreeSet};

use super::{read, rust_files, top};

/// For each top module, the others that it names.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// The top modules that a source names after `crate::`. Comments and unit tests do not count.
fn imported(source: &str) -> BTreeSet<String> {
    let product = source.split("mod tests {").next().unwrap_or_default();
    let code: String =
        product.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let paths = code.split("crate::").skip(1).flat_map(|rest| match rest.strip_prefix('{') {
        Some(list) => list.split(';').next().unwrap_or_default().split(',').collect(),
        None => vec![rest],
    });
    let first_name =
        |path: &str| path.trim().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
    paths.map(first_name).collect()
}

/// The modules that are in a circle or import one: those left when modules without imports are removed again and again.
fn tangled(mut imports: Imports) -> Imports {
    loop {
        let left: BTreeSet<String> = imports.keys().cloned().collect();
        imports.retain(|module, named| {
            named.retain(|other| other != module && left.contains(other));
            !named.is_empty()
        });
        if imports.len() == left.len() {
            return imports;
        }
    }
}

#[test]
fn the_top_modules_of_the_suite_form_no_circle() {
    let (folder, mut imports) = (top().join("jepsen/src"), Imports::new());
    for path in rust_files(&folder) {
        let name = path.strip_prefix(&folder).expect("it was found there").to_string_lossy();
        let module = name.split(['/', '.']).next().unwrap_or_default().to_owned();
        imports.entry(module).or_default().extend(imported(&read(&path)));
    }
    assert!(imports["cli"].contains("runner"), "the imports were found");
    assert_eq!(tangled(imports), Imports::new());
}

#[test]
fn a_circle_is_found_in_every_form_of_import() {
    let sources = [
        ("a", "use crate::b::B;"),
        ("b", "use crate::{d,\n c};"),
        ("c", "crate::a::f()"),
        ("d", "// crate::a"),
    ];
    let imports = sources.map(|(module, source)| (module.to_owned(), imported(source)));
    assert_eq!(Vec::from_iter(tangled(imports.into()).into_keys()), ["a", "b", "c"]);
}

#[test]
fn the_lower_layer_of_the_core_imports_no_protocol() {
    // `event` only names the types of the others again.
    const LOWER: [&str; 5] = ["messages", "storage", "cluster", "turn", "event"];
    const UPPER: [&str; 4] = ["coordinator", "feed", "index", "transaction"];
    let folder = top().join("node/core/src");
    for path in rust_files(&folder) {
        let name = path.strip_prefix(&folder).expect("it was found there").to_string_lossy();
        let module = name.split(['/', '.']).next().unwrap_or_default();
        // The fuzz target knows every format.
        if LOWER.contains(&module) && name != "messages/decoding.rs" {
            let upper = imported(&read(&path)).into_iter().find(|it| UPPER.contains(&it.as_str()));
            assert_eq!(upper, None, "{name}: move what both need into `messages`");
        }
    }
}
