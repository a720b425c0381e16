//! Random numbers, values and paths for the property tests.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use quoit_items::{AttributeValue, Item, Number, Path, Set};

/// Every run tries the same cases.
pub(crate) fn seeded(cases: u32) -> ProptestConfig {
    let rng_seed = RngSeed::Fixed(1);
    ProptestConfig { cases, rng_seed, failure_persistence: None, ..ProptestConfig::default() }
}

/// Decimal texts, some of which are out of range. Runs of 0 and 9 cause long carries, and close exponents cause sums
/// that just fit or just do not.
pub(crate) fn decimal() -> impl Strategy<Value = String> {
    let digits = prop_oneof![
        vec(0..10u8, 1..4),
        vec(0..10u8, 1..41),
        vec(prop_oneof![1 => Just(0), 9 => Just(9)], 36..40),
        vec(prop_oneof![9 => Just(0), 1 => Just(1)], 36..42),
    ];
    let exponent = prop_oneof![4 => -2..3, 2 => -40..40, 1 => -170..-125, 1 => 85..128];
    (any::<bool>(), digits, 0..3usize, exponent).prop_map(
        |(is_negative, digits, places, exponent)| {
            let digits: String = digits.into_iter().map(|digit| char::from(b'0' + digit)).collect();
            let (whole, fraction) = digits.split_at(digits.len().saturating_sub(places).max(1));
            let point = if fraction.is_empty() { "" } else { "." };
            format!("{}{whole}{point}{fraction}E{exponent}", if is_negative { "-" } else { "" })
        },
    )
}

pub(crate) fn number() -> impl Strategy<Value = Number> {
    decimal().prop_map(|text| text.parse().unwrap_or(Number::ZERO))
}

/// Few different characters, so that equal strings and prefixes are common.
pub(crate) fn string() -> impl Strategy<Value = String> {
    let letters = vec(prop::sample::select(&['\0', 'a', '"', '\u{ffff}', '\u{10000}'][..]), 0..4);
    letters.prop_map(String::from_iter)
}

pub(crate) fn bytes() -> impl Strategy<Value = Vec<u8>> {
    vec(prop::sample::select(&[0, 1, 254, 255][..]), 0..4)
}

fn name() -> impl Strategy<Value = &'static str> {
    prop::sample::select(&["a", "b", "c"][..])
}

fn set<T: Ord + std::fmt::Debug>(
    element: impl Strategy<Value = T>,
) -> impl Strategy<Value = Set<T>> {
    vec(element, 1..4).prop_map(|elements| Set::new(elements).expect("at least one element"))
}

pub(crate) fn value() -> impl Strategy<Value = AttributeValue> {
    let leaf = prop_oneof![
        string().prop_map_into(),
        number().prop_map_into(),
        bytes().prop_map_into(),
        any::<bool>().prop_map_into(),
        Just(AttributeValue::Null),
        set(string()).prop_map_into(),
        set(number()).prop_map_into(),
        set(bytes()).prop_map_into(),
    ];
    leaf.prop_recursive(3, 24, 3, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map_into(),
            vec((name(), inner), 0..4).prop_map(|members| Item::from_iter(members).into()),
        ]
    })
}

pub(crate) fn item() -> impl Strategy<Value = Item> {
    vec((name(), value()), 0..5).prop_map(Item::from_iter)
}

pub(crate) fn path() -> impl Strategy<Value = Path> {
    (name(), vec((any::<bool>(), name(), 0..3u32), 0..3)).prop_map(|(attribute, steps)| {
        steps.into_iter().fold(Path::new(attribute), |path, (is_member, name, index)| {
            if is_member { path.member(name) } else { path.element(index) }
        })
    })
}
