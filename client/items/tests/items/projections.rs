//! What projections select, and which paths may stand together.

use proptest::prelude::*;
use quoit_items::{ExpressionKind, Path, PathsError, Projection, Step};

use crate::examples::{item, parse};
use crate::generators::{self, seeded};

#[test]
fn a_projection_keeps_the_way_to_each_value() {
    let whole = item(
        r#"{"a": 1, "m": {"x": 1, "y": {"z": 2}, "e": {}}, "l": [0, {"x": 1, "y": 2}, 2, 3]}"#,
    );
    for (text, part) in [
        ("a, gone", r#"{"a": 1}"#),
        ("m.y.z, #a, m.e", r#"{"a": 1, "m": {"y": {"z": 2}, "e": {}}}"#),
        ("l[3], l[10], l[1].y, l[0]", r#"{"l": [0, {"y": 2}, 3]}"#),
        ("m.gone, l[4], l[1].gone, a.x", "{}"),
        ("m[0], l.x", "{}"),
    ] {
        let projection = parse(ExpressionKind::Projection, text).projection.unwrap();
        assert_eq!(projection.apply(&whole), item(part), "{text}");
    }
}

/// Compares all pairs, unlike the product.
fn first_clash(paths: &[Path]) -> Option<PathsError> {
    let pairs = || (0..paths.len()).flat_map(|two| (0..two).map(move |one| (one, two)));
    let fork = |one: usize, two: usize| {
        paths[one].steps().iter().zip(paths[two].steps()).find(|(left, right)| left != right)
    };
    let is_name = |step: &Step| matches!(step, Step::Name(_));
    if let Some((one, two)) = pairs().find(|&(one, two)| fork(one, two).is_none()) {
        return Some(PathsError::Overlap(paths[one].clone(), paths[two].clone()));
    }
    let conflicts = |&(one, two): &_| fork(one, two).is_some_and(|(a, b)| is_name(a) != is_name(b));
    pairs()
        .find(conflicts)
        .map(|(one, two)| PathsError::Conflict(paths[one].clone(), paths[two].clone()))
}

proptest! {
    #![proptest_config(seeded(3000))]

    #[test]
    fn the_first_overlap_or_else_the_first_conflict_is_reported(
        paths in prop::collection::vec(generators::path(), 1..6),
    ) {
        prop_assert_eq!(Projection::new(paths.clone()).err(), first_clash(&paths));
    }
}
