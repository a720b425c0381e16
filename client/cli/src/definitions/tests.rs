use proptest::prelude::*;
use quoit_admin::sample::{record, tracked_record};
use quoit_ring::tracking::{IndexField, IndexProjection};
use quoit_ring::{SchemaKey, SchemaKeyType};

use super::*;

fn orders(is_filling: bool) -> Table {
    tracked_record(is_filling).table("orders").expect("the sample has it").clone()
}

#[test]
fn the_line_of_an_export_does_not_change() {
    let line = concat!(
        r#"{"quoit_definitions":{"feed":{"retention_ms":86400000,"lanes":16},"indexes":["#,
        r#"{"name":"by-user","partition":{"pointer":"/user"},"projection":"all"},"#,
        r#"{"name":"by-day","sort":{"pointer":"/day"},"projection":"all"}]}}"#
    );
    let definitions = Definitions::of(&orders(true));
    assert_eq!(definitions.line(), line);
    assert_eq!(Definitions::of_line(format!("{line}\r\n").as_bytes()), Ok(definitions));
    assert!(
        (0..line.len()).all(|length| Definitions::of_line(&line.as_bytes()[..length]).is_err())
    );
}

#[test]
fn all_options_of_a_table_are_written_and_read_back() {
    let text = concat!(
        r#"{"options":{"policy":"siblings","n":3,"datacenters":{"a":3,"b":2},"r":"local-one","w":"4","#,
        r#""sloppy":true,"ttl_ms":5,"max_rate":6,"max_bytes":7,"#,
        r#""schema":{"key":"id:S","sort":"day:N","ttl_attribute":"until","settings":"tags"}}}"#
    );
    let table = text.parse::<Definitions>().expect("valid").table("t").expect("it has options");
    assert_eq!(Definitions::default().with_options_of(&table).to_string(), text);
    for (right, wrong, reason) in
        [("siblings", "x", "not a conflict policy"), ("id:S", "id", "no key attribute")]
    {
        let why = text.replace(right, wrong).parse::<Definitions>().expect_err("it is wrong");
        assert!(why.contains(reason), "{why}");
    }
}

#[test]
fn wrong_definitions_are_refused_with_the_reason() {
    let index = |rest: &str| format!(r#"{{"indexes":[{{"name":"i"{rest}}}]}}"#);
    for (text, reason) in [
        (r#"{"feed":{"lanes":3}}"#.to_owned(), "256 lanes, not 3"),
        (r#"{"feed":{"retention_ms":5}}"#.to_owned(), "1 hour to 30 days"),
        (r#"{"\u001b[2J":1}"#.to_owned(), r"unknown field `\u001b[2J`"),
        (index(""), "a local index needs a field"),
        (index(r#","sort":{"pointer":"day"}"#), "is no JSON pointer"),
        (index(r#","sort":{"attribute":"day"}"#), "is no key attribute"),
        (index(r#","sort":{"attribute":"day:N"}"#), "has no schema"),
        (index(r#","sort":{"pointer":"/d"},"projection":{"fields":[]}"#), "1 to 100 fields"),
    ] {
        let checked = text.parse::<Definitions>().and_then(|definitions| {
            definitions.check(&record(), orders(false)).map_err(|error| error.to_string())
        });
        assert!(checked.as_ref().is_err_and(|why| why.contains(reason)), "{text}: {checked:?}");
    }
    assert_eq!(Definitions::of(&orders(true)).check(&record(), orders(false)), Ok(()));
}

#[test]
fn a_table_gets_only_the_parts_that_it_lacks_and_can_have() {
    let mut wanted = Definitions::of(&orders(true));
    assert_eq!(wanted.missing_in(&orders(true)), (Definitions::default(), Vec::new()));
    assert_eq!(wanted.missing_in(&orders(false)).0.parts_text(), "the index by-day");
    let (missing, left_out) = wanted.missing_in(&record().tables[0]);
    assert_eq!((missing.parts_text().as_str(), left_out.len()), ("a feed", 2));
    wanted.indexes[0].projection = IndexProjection::Keys;
    let (missing, left_out) = wanted.missing_in(&orders(true));
    assert!(
        missing.is_empty() && left_out[0].contains("another index with this name"),
        "{left_out:?}"
    );
}

#[test]
fn a_feed_that_was_turned_off_is_not_kept() {
    let mut record = tracked_record(false);
    record
        .change_tracking(TableId(3), &[TrackingChange::DisableFeed], false, WallTime(0))
        .expect("it is on");
    assert_eq!(Definitions::of(&record.tables[2]).parts_text(), "the index by-user");
}

fn index() -> impl Strategy<Value = IndexDefinition> {
    let attribute =
        |name: String| IndexField::Attribute(SchemaKey::new(name, SchemaKeyType::Binary));
    let field = || {
        prop_oneof!["(?s).{0,9}".prop_map(IndexField::Pointer), "(?s).{1,9}".prop_map(attribute)]
    };
    let projection = prop_oneof![
        Just(IndexProjection::All),
        Just(IndexProjection::Keys),
        prop::collection::vec("(?s).{0,9}", 0..3).prop_map(IndexProjection::Fields),
    ];
    let fields = || prop::collection::vec(field(), 0..4);
    ("(?s).{0,9}", fields(), fields(), projection).prop_map(
        |(name, partition, sort, projection)| {
            let mut index = IndexDefinition::with_fields(name, partition, sort);
            index.projection = projection;
            index
        },
    )
}

proptest! {
    #[test]
    fn any_definitions_are_one_line_that_reads_back(
        label in prop::option::of("(?s).{0,9}"),
        indexes in prop::collection::vec(index(), 0..3),
    ) {
        let feed = label.map(|label| {
            let mut options = FeedOptions::default();
            options.label = label;
            options
        });
        let definitions = Definitions { is_ordered: indexes.len() == 1, recovery_ms: (indexes.len() == 2).then_some(3_600_000), feed, indexes, options: None };
        let line = definitions.line();
        prop_assert!(!line.contains(char::is_control));
        prop_assert_eq!(Definitions::of_line(line.as_bytes()), Ok(definitions));
    }
}
