//! Only `ring` and the code that creates tables read the flags from which the kind of a table follows.

use super::{read, rust_files, source, top};

/// The flags that a source reads. Other types have fields with some of these names, so those count only beside a usual name of a table,
/// or as an `Option`.
fn flags(text: &str) -> Vec<String> {
    let mut banned = Vec::from(
        [
            ".has_volumes",
            ".is_bucket(",
            "it.is_ordered",
            "it.bucket.",
            "it.owner?",
            "it.owner.is_some",
            "it.seat.",
        ]
        .map(String::from),
    );
    for table in ["table", "table?", "definition", "definition()", "was", "stored", "owner"] {
        banned.extend(
            ["is_ordered", "bucket", "owner", "seat"].map(|flag| format!("{table}.{flag}")),
        );
    }
    let product = text.split("mod tests {").next().unwrap_or_default();
    let found = source::phrases_in(product, banned.iter().map(String::as_str).collect());
    found.into_iter().map(String::from).collect()
}

#[test]
fn other_packages_ask_for_the_kind_of_a_table() {
    const NEW_TABLE: &str = "node/core/src/cluster/record/tables.rs";
    for path in ["node", "client", "jepsen", "simulations"]
        .iter()
        .flat_map(|it| rust_files(&top().join(it)))
    {
        let name = path.strip_prefix(top()).expect("it was found there").to_string_lossy();
        let text = read(&path);
        let may_have_flags = [".is_ordered", "bucket", ".has_volumes", ".owner", ".seat"]
            .iter()
            .any(|it| text.contains(it));
        if may_have_flags && name != NEW_TABLE && !name.contains("tests") {
            assert_eq!(flags(&text), [""; 0], "{name}: use Table::kind or Table::facts");
        }
    }
    assert_eq!(flags("if table\n.is_ordered {}"), ["table.is_ordered"]);
}
