//! What conditions mean.

use crate::examples::{condition, item};

const ITEM: &str = r#"{"n": 2, "s": "abc", "u": "é😀", "b": {"B": "AP8="}, "t": true, "z": null, "name": "a",
    "l": [1, "a", [7], {"k": 1}], "m": {"k": 1}, "ss": {"SS": ["b", "a"]},
    "ns": {"NS": ["1.0", "2"]}, "bs": {"BS": ["AA=="]}}"#;

#[track_caller]
fn check(holding: &[&str], failing: &[&str]) {
    for text in holding {
        assert!(condition(text).holds(&item(ITEM)), "{text} holds");
    }
    for text in failing {
        assert!(!condition(text).holds(&item(ITEM)), "{text} does not hold");
    }
}

#[test]
fn equality_applies_to_all_types() {
    check(
        &[
            "n = :2",
            "#name = :a",
            "t = :true",
            "z = :null",
            "l[2] = :list",
            "m = :map",
            "l[3] = m",
            "ss = :ss",
            "ns = :ns",
        ],
        &["n = :1", "n <> :2", "ss = :ns", "l = :list", "n = :a", "gone = :null", "gone = lost"],
    );
}

#[test]
fn only_inequality_holds_for_missing_attributes_and_different_types() {
    check(
        &["gone <> :1", "gone <> lost", "n <> :a", "size(n) <> :1", "NOT gone < :1"],
        &[
            "gone < :1",
            "gone >= :1",
            "n < :a",
            "n >= :a",
            "m <= l[3]",
            "gone IN (:1, lost)",
            "size(t) >= :0",
        ],
    );
}

#[test]
fn numbers_strings_and_binary_values_have_an_order() {
    check(
        &[
            "n < :10",
            "n <= :2",
            ":3 > n",
            "s > :ab",
            "b > :x00",
            "b < :xff",
            "n BETWEEN :2 AND :2",
            "s between :a and :b",
        ],
        &[
            "n < :2",
            "n > :2",
            "n BETWEEN :3 AND :10",
            "n BETWEEN :0 AND :1",
            "n BETWEEN :1 AND s",
            "n BETWEEN gone AND :3",
        ],
    );
}

#[test]
fn paths_lead_through_maps_and_lists() {
    check(
        &[
            "m.k = :1",
            "l[3].#k = :1",
            "l [2] [0] > :1",
            "(m).k = :1",
            ":1 = (m).k",
            "attribute_exists(z)",
        ],
        &[
            "attribute_exists(l[4])",
            "attribute_exists(m[0])",
            "attribute_exists(l.k)",
            "attribute_exists(ss[0])",
        ],
    );
}

#[test]
fn functions_test_types_prefixes_and_parts() {
    check(
        &[
            "attribute_not_exists(m.gone)",
            "attribute_type(ss, :SS)",
            "begins_with(s, :ab)",
            "begins_with(s, #name)",
            "begins_with(b, :x00)",
            "contains(s, :bc)",
            "contains(s, :empty)",
            "contains(b, :xff)",
            "contains(ss, :a)",
            "contains(ns, :1)",
            "contains(bs, :x00)",
            "contains(l, :map)",
            "n IN (:a, :1, :2)",
        ],
        &[
            "attribute_not_exists(z)",
            "attribute_type(ns, :N)",
            "attribute_type(gone, :N)",
            "begins_with(s, :bc)",
            "begins_with(b, :a)",
            "contains(ss, :ab)",
            "contains(ss, :ss)",
            "contains(m, :1)",
            "contains(gone, :a)",
            "n IN (:1, :ns)",
        ],
    );
}

#[test]
fn size_counts_code_units_bytes_and_elements() {
    check(
        &[
            "size(s) = :3",
            "size(u) = :3",
            "size(b) = n",
            "size(l) > :3",
            "size(m) = :1",
            "size(ss) = size(ns)",
            "size(:ab) = n",
        ],
        &["size(gone) = :0"],
    );
}

#[test]
fn not_binds_tighter_than_and_and_and_tighter_than_or() {
    check(
        &[
            "n = :2 OR n = :1 AND n = :0",
            "NOT n = :2 OR n = :2",
            "not not n = :2",
            "((n) = (:2) AND (n > :1))",
        ],
        &[
            "(n = :2 OR n = :1) AND n = :0",
            "NOT n = :1 AND n = :0",
            "NOT (n = :1 OR n = :2)",
            "n BETWEEN :1 AND :3 AND n = :0",
        ],
    );
}
