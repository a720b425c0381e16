//! Tests of files with items, as various programs save them, up to the items that would be stored.

use std::fs;
use std::io::{self, Cursor, Read};
use std::path::Path;

use clap::Parser;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use quoit_client::items::AttributeValue;
use serde_json::{Value, json};

use super::splitter::{Content, OBJECT_BYTES_MAX, Piece, Splitter};
use super::*;
use crate::import::form::read_text;
use crate::import::plan::Plan;
use crate::import::reader::FromReader;

const A: &str = r#"{"id":{"S":"a"},"n":{"N":"1"}}"#;
const B: &str = r#"{"id":{"S":"b"}}"#;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    arguments: ImportArguments,
}

/// The items, as JSON, or the faults of an import that creates its table. Warnings follow the items.
fn import(bytes: impl Into<Vec<u8>>, options: &str) -> Result<Vec<String>, String> {
    let line =
        "import --table t --create --on-error count".split(' ').chain(options.split_whitespace());
    let arguments = Line::try_parse_from(line.chain(["file"])).expect("a good line").arguments;
    let text = read_text(Box::new(Cursor::new(bytes.into())), false, &arguments)
        .map_err(|it| it.to_string())?;
    let schema = schema_for(&arguments, None, Some(text.input.sample()), None)
        .map_err(|it| it.to_string())?;
    let schema = schema.ok_or("no schema")?;
    let mut receiver =
        match Plan::of_text(text, &arguments, Some(&schema), 4_096).map_err(|it| it.to_string())? {
            Plan::Records(prepared) => prepared.reader.start(),
            Plan::Items(reader, text) => reader.start(text.input),
            Plan::Export(..) => unreachable!("a text is no folder"),
        };
    let mut found = Vec::new();
    loop {
        match receiver.blocking_recv().expect("the reader says its end") {
            FromReader::Rows(rows) => found.extend(rows.into_iter().map(|row| match row.item {
                Ok((_, values)) => Item::decode(&values[0].bytes).expect("an item").to_json(),
                Err(why) => format!("line {}: {why}", row.line),
            })),
            FromReader::Warnings(warnings) => found.extend(warnings),
            FromReader::End(_) => return Ok(found),
            FromReader::Failed(error) => return Err(error.to_string()),
        }
    }
}

#[track_caller]
fn check(text: &str, options: &str, expected: &[&str]) {
    let found = import(text, options).unwrap_or_else(|refusal| vec![refusal]);
    let is_met = |(found, expected): (&String, &&str)| found.contains(*expected);
    assert!(
        found.len() == expected.len() && found.iter().zip(expected).all(is_met),
        "{text}\n{found:#?}"
    );
}

#[test]
fn items_are_found_in_every_layout() {
    for text in [
        format!("{{\"Item\":{A}}}\n{{\"Item\":{B}}}\n"),
        format!("\u{feff}{A}\r\n\r\n\u{feff}{B}\u{1a}"),
        format!("{A}\r{B}\r"),
        format!("[{A},\n{B}]"),
        format!("{{\"Count\": 2, \"Items\" : [\n{A},\n{B}\n], \"ConsumedCapacity\": null}}"),
        format!("{{\"Items\":[{A}],\"NextToken\":\"x\"}}{{\"Items\":[]}}{{\"Items\":[{B}]}}"),
        format!(
            "{{\"item\":{A},\"key\":\"a\",\"written_ms\":5}}\n{{\"Item\":{B},\"ConsumedCapacity\":{{}}}}"
        ),
    ] {
        check(&text, "--key id:S", &[A, B]);
    }
    check("", "--key id:S", &[]);
    check(
        &format!("{{\"Items\":[{A}],\"LastEvaluatedKey\":{B}}}"),
        "--key id:S",
        &[A, "more items"],
    );
}

#[test]
fn attributes_may_have_the_names_of_wrappers() {
    let item = r#"{"Item":{"S":"x"},"Items":{"L":[{"S":"y"}]},"id":{"S":"a"}}"#;
    for options in ["--key id:S", "--key Item:S"] {
        check(&format!("{item}\n{{\"Item\":{item}}}"), options, &[item, item]);
    }
}

#[test]
fn a_broken_object_is_named_by_its_line_and_the_next_one_is_read() {
    for (broken, why) in [
        (r#"{"id":{"S":"x"#, "line 2: it is not a JSON object: a quote or a bracket"),
        (r#"{"id":{"S":"x"},"#, "line 2: it is not a JSON object: a quote or a bracket"),
        ("total: 2", "line 2: it is not a JSON object: it begins with 't'"),
        (
            "{\n \"id\": {\n  \"S\": x\n }\n}",
            "line 2: it is not a JSON object: in line 4, expected value",
        ),
        (r#"{"id":{"N":"1"}}"#, "line 2: it does not fit the table's key id:S"),
        (r#"{"id":"x"}"#, "ordinary JSON with --format jsonl"),
        (r#"{"id":{"S":"x"},"n":{"N":"1E+999999999"}}"#, "line 2: the item is invalid"),
        (
            r#"{"Metadata":{"WriteTimestampMicros":{"N":"1"}},"Keys":{"id":{"S":"x"}}}"#,
            "incremental export",
        ),
    ] {
        check(&format!("{A}\n{broken}\n{B}\n"), "--key id:S", &[A, why, B]);
    }
    check(&format!("{{\"Items\":[\n{A},\n"), "--key id:S", &[A, "line 3: the file ends"]);
    check(&format!("{A}\n{{\"id\""), "--key id:S", &[A, "line 2: the file ends"]);
}

#[test]
fn a_file_that_cannot_become_a_table_is_refused_with_the_remedy() {
    check("$ion_1_0 {Item:{id:\"a\"}}\n", "--key id:S", &["Amazon Ion"]);
    check(A, "", &["--create needs --key"]);
    check(A, "--key id", &["such as id:S"]);
    check(A, "--key id:S --policy latest", &["leave out --policy"]);
    check("a,1\n", "--key id:S", &["--header"]);
    check("id,n,n\na,1,2\n", "--key id:S --header", &["two columns have the name \"n\""]);
}

#[test]
fn imports_of_values_are_not_taken_for_imports_of_items() {
    check(A, "--key id.S", &["no schema"]);
    check("id:S,n\na,1\n", "--key id:S --header", &["no schema"]);
    check(r#"{"id":1,"Items":[{"a":1}]}"#, "--key id", &["no schema"]);
}

#[test]
fn ordinary_json_keeps_its_types_and_all_digits() {
    let digits = "1234567890123456789012345678901234567.5";
    let text = format!(r#"{{"id": 1e1, "Items": [true, null, {{"x": {digits}}}], "t": "é"}}"#);
    let list = format!(r#"[{{"BOOL":true}},{{"NULL":true}},{{"M":{{"x":{{"N":"{digits}"}}}}}}]"#);
    let item = format!(r#"{{"Items":{{"L":{list}}},"id":{{"N":"10"}},"t":{{"S":"é"}}}}"#);
    check(&text, "--key id:N --format jsonl", &[&item]);
    let deep = format!("{{\"id\":1,\"x\":{}{}}}", "[".repeat(1_000), "]".repeat(1_000));
    check(&deep, "--key id:N --format jsonl", &["the item is invalid"]);
}

#[test]
fn columns_are_strings_unless_the_schema_has_their_types() {
    let text = "ID;day;zip;until\r\na;01;007;99\r\nb;2;;\r\nc;x;;\r\nd;4;;;5\r\n";
    let first = r#"{"day":{"N":"1"},"id":{"S":"a"},"until":{"N":"99"},"zip":{"S":"007"}}"#;
    let second = r#"{"day":{"N":"2"},"id":{"S":"b"}}"#;
    let expected = [first, second, "line 4: \"x\" is no value", "line 5: it has another number"];
    let found =
        import(text, "--key id:S --sort day:N --ttl-attribute until --header").expect("it is read");
    assert!(
        found.iter().zip(expected).all(|(found, it)| found.contains(it)) && found.len() >= 4,
        "{found:#?}"
    );
}

#[test]
fn a_space_after_every_comma_is_refused_or_removed() {
    let (text, options) =
        ("id, day, town, note\na, mon, Rome, \n", "--key id:S --sort day:S --header");
    check(text, options, &["spaces around its key"]);
    check(text, &format!("{options} --trim"), &["begin with a space (a): --trim-all"]);
    let trimmed = r#"{"day":{"S":"mon"},"id":{"S":"a"},"town":{"S":"Rome"}}"#;
    check(text, &format!("{options} --trim-all"), &[trimmed]);
    check("id, day\na, \"mon\"\n", options, &[r#""mon""#]);
    check("id,town\na, Rome\n", "--key id:S --header", &[r#"" Rome""#]);
}

#[test]
fn columns_get_names_and_types() {
    let item = r#"{"id":{"N":"7"},"is":{"BOOL":true},"key":{"B":"/w=="},"tags":{"L":[{"N":"1"},{"S":"a"}]},"zip":{"S":"007"}}"#;
    let row = "07,True,/w==,\"[1, \"\"a\"\"]\",007\n";
    check(row, "--columns id:N,is:bool,key:B,tags:JSON,zip --key id", &[item]);
    let text = format!("id,Is,key,tags,zip\n{row}");
    check(
        &text,
        "--header --key id:N --columns is:BOOL,key:B,tags:JSON",
        &[&item.replace(
            r#""id":{"N":"7"},"is":{"BOOL":true}"#,
            r#""Is":{"BOOL":true},"id":{"N":"7"}"#,
        )],
    );
    check(&text, "--skip-lines 1 --key id:N --columns id,is:BOOL,key:B,tags:JSON,zip", &[item]);
    for (text, options, why) in [
        ("a,maybe\n", "--columns id:S,is:BOOL", "\"is\" is neither true nor false"),
        ("a,\"1,5\"\n", "--columns id:S,n:N", "\"1,5\" is no value for n:N"),
        ("a,{1}\n", "--columns id:S,set:JSON", "in its column \"set\", the JSON is broken"),
        (r#"a,[{"S":"x"}]"#, "--columns id:S,list:JSON", "as DynamoDB JSON does"),
        ("1.001;x\n", "--columns id:N,v --delimiter ;", "separators between its thousands"),
        ("a, x, y\n", "--columns id:S,u,v", "--trim-all"),
        ("a,1,2\n", "--columns id:S,n:N", "another number of columns"),
        ("1.23457E+12\n", "--columns id:N", "a spreadsheet has changed"),
        ("id\na\n", "--header --columns id:S,other:N", "the header has no column \"other\""),
    ] {
        let header = if options.contains("--header") { "" } else { "--no-header" };
        check(text, &format!("{options} --key id {header}"), &[why]);
    }
    check("7\n", "--columns id:N --key id:S", &["the table has the key id:S"]);
}

#[test]
fn a_number_that_may_mean_another_one_is_stored_only_if_that_is_allowed() {
    const OPTIONS: &str = "--header --key id:S --columns n:N";
    for (text, why) in [
        ("id;n\na;1.234\n", "between its thousands"),
        ("id;n\na;-12.500\n", "between its thousands"),
        ("id,n\na,1.23457E+12\n", "a spreadsheet has changed"),
        ("id,n\na,-4E+15\n", "a spreadsheet has changed"),
        ("id,n\na,1.23457e+12\n", "a spreadsheet has changed"),
    ] {
        check(text, OPTIONS, &[why]);
        check(text, &format!("{OPTIONS} --allow odd-text"), &[r#""n":{"N":"#, why]);
        check(text, "--header --key id:S", &[r#""n":{"S":"#]);
    }
    check("id,n\na,1.9E+09\n", "--header --key id:S --ttl-attribute n", &["a spreadsheet"]);
    for number in ["1.234", "7.0", "1e-5", "6.02e23", "6.02E+23", "1.5e+16", "1.234567891E+09"] {
        check(&format!("id,n\na,{number}\n"), OPTIONS, &[r#""n":{"N":"#]);
    }
    check("id;n\na;1.234\nb;0.5\n", OPTIONS, &[r#"{"N":"1.234"}"#, r#"{"N":"0.5"}"#]);
}

#[test]
fn an_object_with_a_name_twice_is_no_item() {
    let put = format!(r#"[{{"PutRequest":{{"Item":{A}}}}}]"#);
    for (text, options) in [
        (r#"{"id":"a","id":"b"}"#, "--format jsonl"),
        (r#"{"id":"a","list":[{"x":1,"x":2}]}"#, "--format jsonl"),
        (r#"{"id":{"S":"a"},"x":{"S":"1"},"x":{"S":"2"}}"#, ""),
        (r#"{"Items":[{"id":{"S":"a","S":"b"}}]}"#, ""),
        (&format!(r#"{{"t":{put},"t":{put}}}"#), ""),
        ("id\tm\na\t{\"x\":1,\"x\":2}\n", "--header --columns m:JSON"),
    ] {
        check(text, &format!("--key id:S {options}"), &["twice"]);
    }
}

#[test]
fn backslash_escapes_are_read_if_the_file_proves_them_and_are_otherwise_asked_for() {
    const OPTIONS: &str = "--key id:S --header";
    let bio = |text: &str| json!({ "bio": { "S": text }, "id": { "S": "a" } }).to_string();
    for (field, meant) in [
        (r#""says \"hi\", then leaves""#, r#"says "hi", then leaves"#),
        (r#""say ""\""hi\""""""#, r#"say "\"hi\"""#),
        (r#""C:\dir\""#, r"C:\dir\"),
        (r"C:\temp\new", r"C:\temp\new"),
        (r#""d:\temp""#, r"d:\temp"),
        (r"\\server\share", r"\\server\share"),
    ] {
        check(&format!("id,bio,phone\r\na,{field},\r\n"), OPTIONS, &[&bio(meant)]);
    }
    for (text, meant) in [
        ("id,bio\na,x\\\\y\n", "x\\y"),
        ("id\tbio\na\tx\\ny\n", "x\ny"),
        ("id,bio\na,Ingredients:\\nflour\n", "Ingredients:\nflour"),
        ("id,bio\na,Plan B:\\tgo\n", "Plan B:\tgo"),
        ("id,bio\na,Q:\\nwhy\\nA:\\nso\n", "Q:\nwhy\nA:\nso"),
        ("id,bio\na,x\\ny\\b\n", "x\ny\x08"),
        ("id,bio\na,a 6\\\" nail\n", "a 6\" nail"),
        ("id\tbio\tn\na\tx\t\\N\n", "x"),
    ] {
        check(text, OPTIONS, &["line 2: its backslashes may be escapes"]);
        check(text, &format!("{OPTIONS} --escapes backslash"), &[&bio(meant)]);
    }
    check("id,bio\na,x\\\\y\n", &format!("{OPTIONS} --escapes none"), &[&bio(r"x\\y")]);
    check(
        "id,bio\na,x\\y\n",
        &format!("{OPTIONS} --escapes backslash"),
        &["before 'y' is no escape"],
    );
    // The first quote with a backslash lies beyond the lines that decide.
    let rows = String::from_iter((0..200).map(|number| format!("k{number},x\n")));
    let found = import(format!("id,bio\n{rows}a,6\\\" nail\n"), OPTIONS).expect("it is read");
    assert!(found[200].contains("line 202: its backslashes may be escapes"), "{}", found[200]);
}

#[test]
fn the_files_of_other_tools_of_aws_are_read() {
    let put = |item| format!(r#"{{"PutRequest": {{"Item": {item}}}}}"#);
    let batch = format!("[\n{},\n{}]", put(A), put(B));
    let facets =
        format!(r#""TableFacets": [{{"TableData": [{A}, {B}]}}, {{"FacetName": "none"}}]"#);
    for text in [
        format!(r#"{{"fruit": {batch}}}"#),
        format!(r#"{{"Items": {batch}}}"#),
        format!(r#"{{"RequestItems": {{"fruit": {batch}}}, "ReturnConsumedCapacity": "NONE"}}"#),
        format!(
            r#"{{"ModelName": "shop", "DataModel": [{{"TableName": "fruit", "TableData": [{A}], {facets}}}]}}"#
        ),
        format!("{A}\n{B}\n").replace('S', "s").replace('N', "n"),
    ] {
        check(&text, "--key id:S", &[A, B]);
        check(&text, "--key id", &["such as id:S"]);
    }
    let two = |name: &str| format!(r#"{{"other": [{}], "{name}": {batch}}}"#, put(B));
    check(&two("t"), "--key id:S", &[A, B, "other tables are left out: other"]);
    check(&two("u"), "--key id:S", &["has the tables [other, u]: name one with --table"]);
    let deletion = format!("{{\"t\": [{},\n{{\"DeleteRequest\": {{\"Key\": {B}}}}}]}}", put(A));
    check(&deletion, "--key id:S", &[A, "line 2: it is a DeleteRequest"]);

    let all = r#"{"id":{"s":"a"},"m":{"m":{"s":{"l":[{"bOOL":true},{"nULLValue":true},{"b":"/w=="}]}}},"x":{"sS":["a"]},"y":{"nS":["1"]},"z":{"bS":["/w=="]}}"#;
    let meant = r#"{"id":{"S":"a"},"m":{"M":{"s":{"L":[{"BOOL":true},{"NULL":true},{"B":"/w=="}]}}},"x":{"SS":["a"]},"y":{"NS":["1"]},"z":{"BS":["/w=="]}}"#;
    check(all, "--key id:S", &[meant]);
}

#[test]
fn an_endless_object_is_reported_once_and_not_kept() {
    let mut splitter = Splitter::new(1, true);
    let mut text = Vec::new();
    let endless = io::repeat(b'x').take(OBJECT_BYTES_MAX as u64 + 9);
    Cursor::new("{\"id\":\"").chain(endless).read_to_end(&mut text).expect("memory");
    let too_long = Content::Malformed(Malformed::TooLong { limit: OBJECT_BYTES_MAX });
    let contents =
        |pieces: Vec<Piece>| pieces.into_iter().map(|piece| piece.content).collect::<Vec<_>>();
    assert_eq!(contents(splitter.take(&text)), [too_long]);
    assert_eq!(contents(splitter.take(format!("\"}}{B}").as_bytes())), [Content::Object(B.into())]);
}

fn write_export(folder: &Path, summary: &Value, keys: &[&str]) {
    fs::create_dir_all(folder.join("data")).expect("it is ours");
    let line = |key| format!("{}\n", json!({ "itemCount": 1, "dataFileS3Key": key }));
    fs::write(folder.join("manifest-files.json"), keys.iter().map(line).collect::<String>())
        .expect("writes");
    fs::write(folder.join("manifest-summary.json"), summary.to_string()).expect("writes");
    fs::write(folder.join("data/a.json.gz"), "").expect("writes");
}

#[test]
fn an_export_is_found_below_a_folder_and_stays_inside_its_own() {
    let top = tempfile::tempdir().expect("a directory");
    let export = top.path().join("prefix/AWSDynamoDB/01");
    let full = json!({ "itemCount": 1, "outputFormat": "DYNAMODB_JSON" });
    let files = || folder::data_files(top.path());
    assert!(files().is_err_and(|why| why.contains("no manifest-summary.json")));
    write_export(&export, &full, &["other/AWSDynamoDB/01/data/a.json.gz"]);
    assert_eq!(
        files(),
        Ok(vec![folder::DataFile { path: export.join("data/a.json.gz"), item_count: 1 }])
    );
    fs::write(top.path().join("secret"), "").expect("writes");
    std::os::unix::fs::symlink(top.path().join("secret"), export.join("data/link")).expect("links");
    let incremental =
        json!({ "itemCount": 1, "outputFormat": "ION", "exportType": "INCREMENTAL_EXPORT" });
    for (summary, keys, why) in [
        (&full, &["../../../../secret"][..], "data/secret cannot be read"),
        (&full, &["data/link"], "no file inside"),
        (&full, &["data/.."], "no name of a further data file"),
        (&full, &["a.json.gz", "a.json.gz"], "no name of a further data file"),
        (&full, &[], "counts 1 item, and the files"),
        (&json!({ "itemCount": 1, "outputFormat": "ION" }), &["a.json.gz"], "Amazon Ion"),
        (&incremental, &["a.json.gz"], "incremental export"),
        (&json!({}), &[], "is not a manifest"),
    ] {
        write_export(&export, summary, keys);
        assert!(files().is_err_and(|refusal| refusal.contains(why)), "{why}: {:?}", files());
    }
    write_export(&export.with_file_name("02"), &full, &[]);
    assert!(files().is_err_and(|why| why.contains("2 exports")));
}

fn items() -> impl Strategy<Value = Vec<Item>> {
    let text = || "[a\"\\\\{}\\[\\],:\n é]{1,6}|Items?";
    let leaf = prop_oneof![
        text().prop_map(AttributeValue::from),
        any::<i64>().prop_map(|number| AttributeValue::Number(
            number.to_string().parse().expect("it fits")
        )),
        any::<Vec<u8>>().prop_map(AttributeValue::from),
        Just(AttributeValue::Null),
    ];
    let value = leaf.prop_recursive(3, 12, 3, move |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(AttributeValue::List),
            prop::collection::vec((text(), inner), 0..3).prop_map(|it| Item::from_iter(it).into()),
        ]
    });
    let item = (text(), prop::collection::vec((text(), value), 0..4));
    let with_key = |(id, mut rest): (String, Vec<_>)| {
        rest.push(("id".to_owned(), id.into()));
        Item::from_iter(rest)
    };
    prop::collection::vec(item.prop_map(with_key), 0..5)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(7), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_items_are_read_back_from_any_layout(items in items(), layout in 0..6, is_pretty: bool, is_windows: bool) {
        let print = |value: Value| if is_pretty { format!("{value:#}\n") } else { format!("{value}\n") };
        let text: String = match layout {
            0 => items.iter().map(|item| print(json!({ "Item": item }))).collect(),
            1 => items.iter().map(|item| print(json!(item))).collect(),
            2 => print(json!(items)),
            3 => print(json!({ "RequestItems": { "t": Vec::from_iter(items.iter().map(|it| json!({ "PutRequest": { "Item": it } }))) } })),
            4 => items.iter().map(|item| print(json!({ "DataModel": [{ "TableData": [item] }] }))).collect(),
            _ => print(json!({ "Count": items.len(), "Items": items, "ScannedCount": 9 })),
        };
        crate::decoding::imported_items(&[b"\x07", text.as_bytes()].concat());
        // PowerShell redirects the output of programs in this form.
        let utf16 = || format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect();
        let bytes = if is_windows { utf16() } else { text.clone().into_bytes() };
        prop_assert_eq!(import(bytes, "--key id:S"), Ok(items.iter().map(Item::to_json).collect()));
    }

    #[test]
    fn no_text_breaks_the_readers(text in r#".([\[\]{}",:\\ \n\r1]|"Items":|"Item":|"PutRequest":|"DataModel":|"TableData":|"s":|"id":|\{"S":"a"\}){0,40}"#) {
        crate::decoding::imported_items(text.as_bytes());
    }
}
