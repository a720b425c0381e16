//! Tests of whole files, as various programs save them, up to the rows that would be stored.

use std::io::{Cursor, Write};

use clap::Parser;
use quoit_client::Expiry;

use super::reader::{FileEnd, FromReader};
use super::*;
use crate::restoration::StoredValue;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    arguments: ImportArguments,
}

fn parse(line: &[&str]) -> ImportArguments {
    let line = ["import", "--table", "t"].iter().chain(line);
    Line::try_parse_from(line).expect("a good line").arguments
}

/// The rows that an import would store, and its messages.
#[derive(Debug)]
struct Imported {
    rows: Vec<(quoit_client::Key, Vec<StoredValue>)>,
    notes: Vec<String>,
    left_out: Vec<String>,
    end: FileEnd,
}

impl Imported {
    fn keys(&self) -> Vec<String> {
        let text = |key: &quoit_client::Key| String::from_utf8_lossy(&key.partition).into_owned();
        self.rows.iter().map(|(key, _)| text(key)).collect()
    }

    fn values(&self) -> Vec<String> {
        let text = |values: &[StoredValue]| String::from_utf8_lossy(&values[0].bytes).into_owned();
        self.rows.iter().map(|(_, values)| text(values)).collect()
    }
}

/// Reads a file with this name. The error is the one with which the import would stop.
fn import(name: &str, bytes: &[u8], options: &str) -> Result<Imported, String> {
    let line: Vec<_> = options.split(' ').chain([name]).collect();
    let arguments = parse(&line);
    let prepared = form::read_text(Box::new(Cursor::new(bytes.to_vec())), false, &arguments)
        .and_then(|text| form::prepare(text, &arguments, None, 4_096))
        .map_err(|error| error.to_string())?;
    let mut receiver = prepared.reader.start();
    let mut rows = Vec::new();
    loop {
        match receiver.blocking_recv().expect("the reader says its end") {
            FromReader::Rows(more) => {
                for row in more {
                    rows.push(row.item.map_err(|why| format!("line {}: {why}", row.line))?);
                }
            }
            FromReader::Warnings(_) => {}
            FromReader::End(end) => {
                let (notes, left_out) = (prepared.notes, prepared.left_out);
                return Ok(Imported { rows, notes, left_out, end });
            }
            FromReader::Failed(error) => return Err(error.to_string()),
        }
    }
}

#[track_caller]
fn check_keys(name: &str, text: &str, options: &str, keys: &[&str]) -> Imported {
    let imported = import(name, text.as_bytes(), options).expect("it can be read");
    assert_eq!(imported.keys(), keys, "{text:?}");
    imported
}

#[track_caller]
fn check_refused(name: &str, bytes: &[u8], options: &str, why: &str) {
    let error = import(name, bytes, options).expect_err("it cannot be read right");
    assert!(error.contains(why), "{error}");
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

const BOTH: [&str; 2] = ["1001", "1002"];

#[test]
fn carriage_returns_alone_end_lines() {
    let text = "id,name\r1001,Zoe\r1002,Anna\r";
    let imported = check_keys("a.csv", text, "--header --key id", &BOTH);
    assert_eq!(imported.values(), ["1001,Zoe", "1002,Anna"]);
    check_keys("a.csv", text, "--key 1", &["id", "1001", "1002"]);
    let imported = check_keys("a.jsonl", "{\"id\":1}\r{\"id\":2}\r", "--key id", &["1", "2"]);
    assert_eq!(imported.left_out, ["the line ends"]);
    let mixed = b"id,name\n1001,Zoe\r1002,Anna\r\n";
    check_refused("a.csv", mixed, "--header --key id", "tr '\\r' '\\n'");
    let mixed = b"id,name\r1001,Zoe\n1002,Anna\n";
    check_refused("a.csv", mixed, "--header --key id", "the header: it holds several lines");
}

#[test]
fn carriage_returns_inside_quotes_end_no_lines() {
    let text = "id,address\n1001,\"Main Street 5\rBonn, Germany\"\n1002,Ulm\n";
    check_keys("a.csv", text, "--header --key id", &BOTH);
    check_keys("a.csv", "\"id\rnumber\",name\n1001,Zoe\n", "--header --key 1", &["1001"]);
}

#[test]
fn a_name_that_several_columns_have_is_refused() {
    let text = "id,name,id\n1001,Zoe,7\n1002,Anna,8\n";
    let why = "the header has 2 columns with the name \"id\"";
    check_refused("a.csv", text.as_bytes(), "--header --key id", why);
    check_refused("a.csv", text.as_bytes(), "--header --key name --sort id", why);
    check_keys("a.csv", text, "--header --key 3", &["7", "8"]);
    check_keys("a.csv", text, "--header --key name", &["Zoe", "Anna"]);
}

#[test]
fn other_delimiters_than_commas_are_found_and_reported() {
    let imported = check_keys("a.csv", "1001;Zoe;12,50\r\n1002;Anna;3,00\r\n", "--key 1", &BOTH);
    assert!(imported.notes[0].contains("by ';'"), "{:?}", imported.notes);
    for name in ["a.tsv", "a.TSV", "a.tsv.gz", "-"] {
        check_keys(name, "1001\tZoe\n1002\tAnna\n", "--key 1", &BOTH);
    }
    check_refused(
        "a.csv",
        b"1001;Lee, Bob\n1002;Ray, Ann\n",
        "--key 1",
        "say which with --delimiter",
    );
}

#[test]
fn a_rare_delimiter_is_pointed_out_if_each_line_is_one_column() {
    let notes = |text: &str, options| {
        import("a.txt", text.as_bytes(), options).expect("it can be read").notes
    };
    for (text, rare) in [
        ("1001:Zoe\n1002:Anna\n", "':'"),
        ("1001^Zoe\n1002^Anna\n", "'^'"),
        ("1001 Zoe\n1002 Anna\n", "' '"),
    ] {
        let notes = notes(text, "--key 1");
        assert!(notes[0].ends_with(&format!("use --delimiter {rare}")), "{notes:?}");
    }
    for text in ["NAME    AGE\nweb-1   5d\nweb-22  12h\n", "  1  Zoe\n 10  Anna\n"] {
        let notes = notes(text, "--key 1");
        assert!(notes[0].contains("if spaces align several columns, use `awk"), "{notes:?}");
    }
    for (text, options) in [
        ("1001\n1002\n", "--key 1"),
        ("12:30,Zoe\n12:45,Anna\n", "--key 1"),
        ("name\nZoe Lee\nAnna Ray\n", "--header --key name"),
    ] {
        assert!(notes(text, options).is_empty(), "{text}");
    }
}

#[test]
fn utf_16_is_converted_to_utf_8() {
    let text = "id,name\r\n1001,Zoë\r\n1002,Anna\r\n";
    for mark in [&b"\xff\xfe"[..], b""] {
        let bytes = [mark, &utf16(text)].concat();
        let imported = import("a.csv", &bytes, "--header --key id").expect("it can be read");
        assert_eq!(imported.keys(), BOTH);
        assert_eq!(imported.values()[0], "1001,Zoë\r");
    }
}

#[test]
fn keys_in_another_encoding_get_a_warning_or_are_converted() {
    let bytes = b"name,city\nZo\xeb,K\xf6ln\nAnna,Bonn\n";
    let imported = import("a.csv", bytes, "--header --key name").expect("it can be read");
    let warnings = imported.end.warnings.sentences();
    assert!(warnings[0].starts_with("warning: 1 key is not UTF-8 (first: line 2"), "{warnings:?}");
    let options = "--header --key name --encoding latin1";
    let imported = import("a.csv", bytes, options).expect("it can be read");
    assert_eq!(imported.keys(), ["Zoë", "Anna"]);
    assert!(imported.end.warnings.sentences().is_empty());
}

#[test]
fn packed_files_are_unpacked_and_workbooks_are_refused() {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(b"1001,Zoe\n1002,Anna\n").expect("memory");
    let packed = encoder.finish().expect("memory");
    let imported = import("people.csv.gz", &packed, "--key 1").expect("it can be read");
    assert_eq!(imported.keys(), BOTH);
    assert_eq!(imported.left_out, ["the packing by gzip"]);
    let book = b"PK\x03\x04\x14\0\0\0\x08\0[Content_Types].xml";
    check_refused("a.xlsx", book, "--key 1", "an Excel workbook: save it as 'CSV UTF-8'");
}

#[test]
fn binary_files_are_refused_without_an_explicit_format() {
    let image = b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR\0\0\0\x01\x02\x03\x04\n";
    let numbers: Vec<u8> = (5..2_000_u16).flat_map(u16::to_le_bytes).collect();
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(image).expect("memory");
    let packed = encoder.finish().expect("memory");
    for (name, bytes, what) in [
        ("a.png", &image[..], "a.png: it is a PNG image and has no lines of text"),
        ("a.csv", image, "`quoit put t KEY --file a.csv`"),
        ("a.jsonl", image, "it is a PNG image"),
        ("-", image, "`quoit put t KEY --file FILE`"),
        ("a.gz", &packed, "it is a PNG image"),
        ("a.bin", &numbers, "it is a binary file"),
    ] {
        check_refused(name, bytes, "--key 1", what);
    }
    check_refused("a.png", image, "--key 1", "use --format csv; nothing was imported");
    let lines = b"\x01\x02,\x03\n\x04\x05,\x06\n";
    check_refused("a.bin", lines, "--key 1", "it is a binary file");
    let imported = import("a.bin", lines, "--key 1 --format csv").expect("its format is said");
    assert_eq!(imported.values(), ["\x01\x02,\x03", "\x04\x05,\x06"]);
}

#[test]
fn json_objects_may_be_in_an_array_or_on_several_lines() {
    let array = "[{\"id\":\"1001\",\"name\":\"Zoe\"},\n {\"id\":\"1002\",\"name\":\"An na\"}]\n";
    for (name, options) in
        [("a.json", "--key id"), ("-", "--format jsonl --key id"), ("-", "--key id")]
    {
        let imported = check_keys(name, array, options, &BOTH);
        assert_eq!(imported.values()[1], r#"{"id":"1002","name":"An na"}"#);
    }
    check_keys("a.json", "{\n  \"id\": \"1001\",\n  \"name\": \"Zoe\"\n}\n", "--key id", &["1001"]);
    check_keys("a.jsonl", "{\"user\":{\"id\":1001}}\n", "--key user.id", &["1001"]);
    check_refused("a.jsonl", b"{\"id\":1}\n{\n\"id\":2}\n", "--key id", "jq -c . FILE");
    check_refused("a.json", b"[{\"id\":1},\n{\"id\":2},\n", "--key id", "cut off");
}

#[test]
fn whole_json_numbers_are_keys_without_a_fraction_and_null_is_refused() {
    check_keys("a.jsonl", "{\"id\":1001}\n{\"id\":1002.0}\n", "--key id", &BOTH);
    check_refused("a.jsonl", b"{\"id\":null}\n", "--key id", "neither a string nor a number");
}

#[test]
fn blank_lines_are_skipped() {
    let text = "\nid,name\n1001,Zoe\n  \n1002,Anna\n,\n\"\",\n\n\x1a";
    let imported = check_keys("a.csv", text, "--header --key id", &BOTH);
    assert_eq!(imported.end.blank_lines, 5);
    check_keys("a.csv", "id,name\n1001,Zoe\n1002,Anna\x1a", "--header --key id", &BOTH);
    check_keys("a.jsonl", "{\"id\":1001}\n\n{\"id\":1002}\n \r\n", "--key id", &BOTH);
}

#[test]
fn spaces_around_keys_get_a_warning_or_are_removed() {
    let text = "id,name\n1001,Zoe\n 1002,Anna\n1003 ,Bob\n";
    let imported = check_keys("a.csv", text, "--header --key id", &["1001", " 1002", "1003 "]);
    let warnings = imported.end.warnings.sentences();
    assert!(warnings[0].contains("2 keys have spaces around them (first: line 3"), "{warnings:?}");
    let imported = check_keys("a.csv", text, "--header --key id --trim", &["1001", "1002", "1003"]);
    assert_eq!(imported.values()[1], " 1002,Anna");
    check_refused("a.csv", b"1001,Zoe\n \" \",Anna\n", "--key 1 --trim", "its key is empty");
    check_refused("a.csv", text.as_bytes(), "--header --key id --trim-all", "without a schema");
}

#[test]
fn the_first_value_has_no_byte_order_mark() {
    let imported =
        check_keys("a.jsonl", "\u{feff}{\"id\":1001}\n{\"id\":1002}\n", "--key id", &BOTH);
    assert_eq!(imported.values()[0], "{\"id\":1001}");
    let imported = check_keys("a.csv", "\u{feff}1001,Zoe\r\n1002,Anna\r\n", "--key 1", &BOTH);
    assert_eq!(imported.values()[0], "1001,Zoe\r");
    let quoted = "\u{feff}\"Order\nnumber\",Customer\n1001,Ann\n1002,Bob\n";
    check_keys("a.csv", quoted, "--header --key 1", &BOTH);
}

#[test]
fn a_repeated_key_gets_a_warning() {
    let text = "id,name\n1001,Zoe\n1001,Anna\n1002,Bob\n";
    let imported = check_keys("a.csv", text, "--header --key id", &["1001", "1001", "1002"]);
    assert_eq!(
        imported.end.warnings.sentences(),
        ["warning: 1 line replaced an earlier one with its key (first: line 3, 1001)"]
    );
}

#[test]
fn the_first_line_for_excel_sets_the_delimiter() {
    let text = "sep=;\r\nid;name\r\n1001;Zoe\r\n";
    for options in ["--header --key id", "--header --key id --delimiter ;"] {
        check_keys("a.csv", text, options, &["1001"]);
    }
    check_refused("a.csv", text.as_bytes(), "--key 1 --delimiter ,", "names ';' as the delimiter");
}

#[test]
fn a_quote_that_does_not_close_is_refused() {
    let text = b"id,name\n1001,\"Zoe\n1002,Anna\n1003,Bob\n";
    check_refused(
        "a.csv",
        text,
        "--header --key id",
        "line 2: a quote opens and does not close before",
    );
    let text = b"id,name\n1001,\"Zoe\n1002,Anna\n1003,\"Bob\"\n";
    check_refused("a.csv", text, "--header --key id", "line 2: a quote opens, and the next one");
}

#[test]
fn a_header_below_titles_is_taken_if_no_other_line_can_be_the_header() {
    for text in [
        "Report,,\n,,\nid,name,city\n1,Zoe,Bonn\n2,Anna,Rome\n",
        "Report\n\nid;name\n1;Zoe\n2;Anna\n",
        "# Exported: \"today\r\n# by, me\r\nname,ID\r\nZoe,1\r\nAnna,2\r\n",
        "sep=;\nReport\nid;name\n1;Zoe\n2;Anna\n",
    ] {
        let notes = check_keys("a.csv", text, "--header --key id", &["1", "2"]).notes;
        assert!(
            notes.iter().any(|note| note.starts_with("line 3 is taken as the header")),
            "{notes:?}"
        );
    }
    let twice = b"Report\nid,name\n1,Zoe\nid,city\n2,Bonn\n";
    check_refused("a.csv", twice, "--header --key id", "line 2 and 4: --skip-lines 1");
    // A row that holds the number of the key's column is no header.
    check_keys("a.csv", "id,name\n7,Zoe\n1,Anna\n", "--header --key 1", &["7", "1"]);
}

#[test]
fn lines_are_skipped_before_the_format_is_determined_and_still_counted() {
    check_keys("a.csv", "\"a, title\nb\n1;x\n2;y\n", "--skip-lines 2 --key 1", &["1", "2"]);
    check_keys("a.txt", "# note\r{\"id\":1}\r", "--skip-lines 1 --key id", &["1"]);
    check_keys("a.csv", "a\nb\nid,name\n1,x\n", "--skip-lines 1 --header --key id", &["1"]);
    check_refused("a.csv", b"title\n1,x\n,y\n", "--skip-lines 1 --key 1", "line 3");
    check_refused("a.csv", b"1,x\n", "--skip-lines 2 --key 1", "fewer lines");
}

#[test]
fn rows_with_another_number_of_columns_get_a_warning() {
    let text = "name,id\nZoe,1001\nLee, Bob,1002\n";
    let imported = check_keys("a.csv", text, "--header --key id", &["1001", " Bob"]);
    let warnings = imported.end.warnings.sentences();
    assert!(
        warnings[0].starts_with("warning: 1 line has another number of columns"),
        "{warnings:?}"
    );
}

#[test]
fn exported_items_are_restored_and_other_json_is_stored_unchanged() {
    let text = "{\"key\":\"a\",\"value\":\"x\\ny\",\"written_ms\":5}\n\
                {\"key_base64\":\"/w==\",\"sort\":\"s\",\"siblings\":[\
                {\"value\":\"1\",\"written_ms\":5},{\"value_base64\":\"/w==\",\"written_ms\":6,\
                \"expires_ms\":7}]}\n";
    for options in ["--key key", "--restore", "--key key --sort sort"] {
        let imported = import("a.jsonl", text.as_bytes(), options).expect("it can be read");
        assert!(imported.end.is_export && imported.end.warnings == Default::default());
        let [(first, one), (second, siblings)] = &imported.rows[..] else { panic!("two items") };
        assert_eq!((&first.partition[..], &one[0].bytes[..]), (&b"a"[..], &b"x\ny"[..]));
        assert_eq!((&second.partition[..], &second.sort[..]), (&b"\xff"[..], &b"s"[..]));
        let value = |bytes: &'static [u8], expiry| StoredValue { bytes: bytes.into(), expiry };
        assert_eq!(siblings[..], [value(b"1", Expiry::Never), value(b"\xff", Expiry::AtMs(7))]);
    }
    let own = "{\"key\":\"a\",\"value\":\"x\"}\n";
    assert_eq!(check_keys("a.jsonl", own, "--key key", &["a"]).values(), [own.trim_end()]);
    check_refused("a.jsonl", own.as_bytes(), "--restore", "is not a line that");
    // If `--key` names another field, the lines are stored unchanged.
    let line = text.lines().next().expect("a line");
    assert_eq!(check_keys("a.jsonl", line, "--key value", &["x\ny"]).values(), [line]);
}

#[test]
fn the_format_comes_from_the_option_or_the_name_or_the_content() {
    check_keys("a.jsonl", "{\"1\":\"x\"}", "--key 1", &["x"]);
    check_keys("a.NDJSON", "{\"1\":\"x\"}", "--key 1", &["x"]);
    check_keys("a.jsonl", "x,y", "--key 1 --format csv", &["x"]);
    check_keys("-", "x,y", "--key 1", &["x"]);
    check_keys("-", "{\"1\":\"x\"}", "--key 1", &["x"]);
    check_keys("-", "{\"1\":\"x\"}", "--key 1 --format jsonl", &["x"]);
    check_keys("-", "{\"1\":\"x\"}\ta", "--key 2 --delimiter tab", &["a"]);
}

#[test]
fn a_wrong_column_is_refused_before_anything_is_written() {
    for (text, line, why) in [
        ("a;b\n", "--key 1 --delimiter ; --sort code", "needs a header line"),
        ("a,b\n", "--key 1 --header --sort c", "it has a, b"),
        ("", "--key 1 --header", "it has no header"),
        ("", "--key 1 --header --format jsonl", "has no --header"),
    ] {
        let error = import("-", text.as_bytes(), line).expect_err(line);
        assert!(error.contains(why), "{error}");
        assert!(error.ends_with("nothing was imported"), "{error}");
    }
    let input = Box::new(&b"a,b\n1,2\n"[..]);
    let arguments = parse(&["--key", "1", "-", "--header"]);
    let prepared = form::read_text(input, false, &arguments)
        .and_then(|text| form::prepare(text, &arguments, None, 4_096));
    assert_eq!(prepared.expect("fine").header_bytes, 4);
}

#[test]
fn the_definitions_in_an_export_are_no_item_and_count_as_a_line() {
    let (first, item) =
        (r#"{"quoit_definitions":{"feed":{}}}"#, r#"{"key":"k","value":"v","written_ms":5}"#);
    check_keys("a.jsonl", &format!("{first}\n{item}\n"), "--restore", &["k"]);
    check_keys("a", &format!("title\n{first}\r\n{item}"), "--key key --skip-lines 1", &["k"]);
    check_keys("a", first, "--restore", &[]);
    check_refused("a", format!("{first}\n{item}\n{{}}\n").as_bytes(), "--restore", "line 3: ");
    let damaged = format!("{}\n{item}\n", first.replace("feed", "food"));
    check_refused(
        "a",
        damaged.as_bytes(),
        "--restore",
        "line 1 has no valid definition of a table",
    );
    check_keys("a", &damaged, "--restore --skip-lines 1", &["k"]);
    let endless = format!("{}{}}}}}", &first[..first.len() - 2], " ".repeat(5 << 20));
    check_refused(
        "a",
        endless.as_bytes(),
        "--restore",
        "line 1 has no valid definition of a table",
    );
}
