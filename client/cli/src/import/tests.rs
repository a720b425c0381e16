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
    check_keys("a.csv", text, "--key 1 --no-header", &["id", "1001", "1002"]);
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
fn a_rare_delimiter_must_be_named_if_each_line_is_one_column() {
    for (text, rare) in [
        ("1001:Zoe\n1002:Anna\n", "':'"),
        ("1001^Zoe\n1002^Anna\n", "'^'"),
        ("1001 Zoe\n1002 Anna\n", "' '"),
    ] {
        check_refused("a.txt", text.as_bytes(), "--key 1", &format!("use --delimiter {rare};"));
        check_keys("a.txt", text, "--key 1 --delimiter ,", &Vec::from_iter(text.lines()));
    }
    for text in ["NAME    AGE\nweb-1   5d\nweb-22  12h\n", "  1  Zoe\n 10  Anna\n"] {
        check_refused(
            "a.txt",
            text.as_bytes(),
            "--key 1",
            "if spaces align several columns, use `awk",
        );
    }
    check_keys("a.txt", "1001\n1002\n", "--key 1", &BOTH);
    check_keys("a.txt", "12:30,Zoe\n12:45,Anna\n", "--key 1", &["12:30", "12:45"]);
    check_keys(
        "a.txt",
        "name\nZoe Lee\nAnna Ray\n",
        "--header --key name",
        &["Zoe Lee", "Anna Ray"],
    );
}

#[test]
fn utf_16_is_converted_by_its_mark_or_its_name() {
    let bytes = utf16("id,name\r\n1001,Zoë\r\n1002,Anna\r\n");
    let marked = [b"\xff\xfe", &bytes[..]].concat();
    for (bytes, options) in
        [(&marked, "--header --key id"), (&bytes, "--header --key id --encoding utf-16le")]
    {
        let imported = import("a.csv", bytes, options).expect("it can be read");
        assert_eq!(imported.keys(), BOTH);
        assert_eq!(imported.values()[0], "1001,Zoë\r");
    }
    for options in ["--header --key id", "--key 1"] {
        check_refused("a.csv", &bytes, options, "use --encoding utf-16le");
    }
    check_refused("a.json", &utf16("{\"id\":1}\n"), "--key id", "use --encoding utf-16le");
}

#[test]
fn bytes_that_the_encoding_lacks_are_not_replaced_silently() {
    let lone_half = [&utf16("\u{feff}1,a\n2,")[..], b"\x00\xd8", &utf16("\n")].concat();
    let cut_off = [&utf16("\u{feff}{\"id\":1}\n")[..], b"{"].concat();
    for (bytes, options) in [
        (&lone_half[..], "--key 1"),
        (&cut_off, "--key id"),
        (b"1,a\n\x82,b\n", "--key 1 --encoding shift_jis"),
    ] {
        check_refused(
            "a",
            bytes,
            options,
            "line 2: it has bytes that are not valid in its encoding",
        );
    }
}

#[test]
fn keys_in_another_encoding_are_refused_or_converted_and_values_stay() {
    let bytes = b"name,city\nZo\xeb,K\xf6ln\nAnna,Bonn\n";
    check_refused("a.csv", bytes, "--header --key name", "line 2: it has a key that is not UTF-8");
    let options = "--header --key name --encoding latin1";
    let imported = import("a.csv", bytes, options).expect("it can be read");
    assert_eq!(imported.keys(), ["Zoë", "Anna"]);
    assert!(imported.end.warnings.sentences().is_empty());
    let imported = import("a.csv", b"1,K\xf6ln\n", "--key 1").expect("the key is ASCII");
    assert_eq!(imported.rows[0].1[0].bytes[..], b"1,K\xf6ln"[..]);
    assert!(imported.end.warnings.sentences()[0].starts_with("warning: 1 line is not UTF-8"));
}

#[test]
fn packed_files_are_unpacked() {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(b"1001,Zoe\n1002,Anna\n").expect("memory");
    let packed = encoder.finish().expect("memory");
    let imported = import("people.csv.gz", &packed, "--key 1").expect("it can be read");
    assert_eq!(imported.keys(), BOTH);
    assert_eq!(imported.left_out, ["the packing by gzip"]);
}

#[test]
fn the_first_record_of_a_binary_file_is_malformed() {
    let book = b"PK\x03\x04\x14\0\0\0\x08\0[Content_Types].xml";
    let archive = [&b"people.csv"[..], &[0; 502], b"1,a\n2,b\n"].concat();
    for options in ["--key 1", "--header --key id"] {
        check_refused("a.xlsx", book, options, "has NUL bytes, as archives, workbooks");
        check_refused("a.tar", &archive, options, "has NUL bytes");
    }
    check_refused("a.png", b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR\n", "--key 1", "line 1: ");
    let imported =
        import("a.bin", b"\x01\x02,\0\n", "--key 1 --allow odd-text").expect("it is allowed");
    assert_eq!(imported.values(), ["\x01\x02,\0"]);
}

#[test]
fn a_first_line_that_may_be_a_header_needs_an_answer() {
    for (text, line) in [
        ("fruit,colour\napple,red\n", 1),
        ("email\nann@example.org\n", 1),
        ("col1,col2\na,b\n", 1),
        ("name,2024,sum\nAnn,3,4\nBen,5,6\n", 1),
        ("id,name,\na,x,\nb,y,\n", 1),
        (",id,name\n0,a,x\n1,b,y\n", 1),
        ("country,2023,2024\nDE,1,2\nFR,3,4\n", 1),
        ("sku,address1\nab,1 Main St\ncd,2 Main St\n", 1),
        ("sep=;\r\nid;name\r\n1;Zoe\r\n", 2),
        ("Report,,\n,,\nid,name,city\n1,Zoe,Bonn\n", 3),
    ] {
        let why = format!("line {line} may have the names of the columns: use --header");
        check_refused("a.csv", text.as_bytes(), "--key 1", &why);
    }
    check_keys("a.csv", "apple,red\npear,green\n", "--key 1 --no-header", &["apple", "pear"]);
    for text in ["k1,v1\nk2,v2\n", "ann,3\nben,4\n", "ann,a@example.org\n", "k1\n"] {
        assert!(import("a.csv", text.as_bytes(), "--key 1").is_ok(), "{text}");
    }
}

#[test]
fn signs_and_digits_in_a_first_line_are_data_only_if_the_rows_below_have_the_like() {
    for text in [
        "Name:,City:\nann,Oslo\nbob,Rome\n",
        "Name:,Mail:\nann,a@example.org\n",
        "land,% share\nde,5%\nfr,7%\n",
        "land,2024-01,2024-02\nde,5,6\nfr,7,8\n",
        "land,2024-01\nde,5%\n",
        "land,31.01.2024\nde,5\n",
        "land,0-14,65+\nde,5,6\n",
        "land,2024\nde,5\n",
        "land,2023,2024\nde,1950,7\n",
        "user,2fa\nann,yes\nbob,no\n",
        "code,(note)\nab,x\ncd,y\n",
        "id:ID,name\np1,Ann\np2,Bob\n",
        "@id,[name],$\na,x,y\n",
    ] {
        check_refused("a.csv", text.as_bytes(), "--key 1", "line 1 may have the names");
    }
    for text in [
        "0000;<control>;Cc;0;BN;;\n0020;SPACE;Zs;0;WS;;\n",
        "ann,2024-01-05,2024-02-07\nbob,2024-03-01,2024-04-02\n",
        "ann,5%\nbob,7.5%\n",
        "ann,-3\nbob,\n",
        "ann,2000\nbob,3500\n",
        "ann,12 Main St\nbob,3 Elm St\n",
        "ann,https://example.org\nbob,none\n",
        "user:1,Ann\nuser:2,R2\n",
        "1001,-\n1002,5\n1003,6\n",
    ] {
        assert!(import("a.csv", text.as_bytes(), "--key 1").is_ok(), "{text}");
    }
}

#[test]
fn a_header_is_suspected_although_the_columns_get_other_names() {
    const OPTIONS: &str = "--columns id,age --key id";
    for (text, line) in [
        ("Kunde,Alter\nann,31\nbob,45\n", 1),
        ("Kunde,Stadt\nann,Oslo\nbob,Rome\n", 1),
        ("Liste,\nKunde,Alter\nann,31\nbob,45\n", 2),
    ] {
        let skip = format!("--no-header --skip-lines {line}");
        check_refused("a.csv", text.as_bytes(), OPTIONS, &format!("use {skip} if"));
        check_keys("a.csv", text, &format!("{OPTIONS} {skip}"), &["ann", "bob"]);
    }
    check_keys("a.csv", "ann,31\nbob,45\n", OPTIONS, &["ann", "bob"]);
}

#[test]
fn the_header_of_a_joined_file_is_found_in_any_order() {
    for text in ["id,name\na,Ann\nname,id\n", "id,name,city\na,Ann,Ulm\nName, ID,town\n"] {
        check_refused("a.csv", text.as_bytes(), "--header --key id", "line 3: it has the names");
    }
    check_keys("a.csv", "name,value\nname,Ann\n", "--header --key name", &["name"]);
    check_keys("a.csv", "id,red,blue\na,red,blue\n", "--header --key id", &["a"]);
}

#[test]
fn a_key_that_an_object_names_twice_is_refused() {
    for (text, key) in [
        (r#"{"id":"a","x":1,"\u0069d" :"b"}"#, "id"),
        (r#"{"user":{"id":1,"id":2}}"#, "user.id"),
        (r#"{"user":{"id":1},"user":{"id":2}}"#, "user.id"),
        (r#"{"id":1,"day":1,"day":2}"#, "id --sort day"),
    ] {
        check_refused("a.jsonl", text.as_bytes(), &format!("--key {key}"), "twice");
    }
    // The line is stored whole, so its other fields lose nothing.
    let text = r#"{"id":"id","x":[{"id":1},{"id":2}],"x":"\",\"id\":"}"#;
    assert_eq!(check_keys("a.jsonl", text, "--key id", &["id"]).values(), [text]);
}

#[test]
fn the_advice_about_a_header_leaves_it_out() {
    let text = "Report 2026;;\n;;\nid;name;n\n1001;a;3\n1002;b;4\n";
    for options in ["--key 1", "--key 1 --header"] {
        check_refused("a.csv", text.as_bytes(), options, "use --header --skip-lines 2 if");
    }
    check_keys("a.csv", text, "--key 1 --header --skip-lines 2", &BOTH);
    let text = "ID,Full name\n1001,x\n1002,y\n";
    check_refused(
        "a.csv",
        text.as_bytes(),
        "--columns id,name --key id",
        "--no-header --skip-lines 1 if",
    );
    check_keys("a.csv", text, "--columns id,name --key id --skip-lines 1", &BOTH);
}

#[test]
fn rows_may_end_with_a_delimiter_if_all_of_them_do() {
    check_keys("a.csv", "id,name\n1001,x,\n1002,y,\n", "--header --key id", &BOTH);
    let shifted = b"name,id,note\nAnn,1001,\nLee, Bob,1002,\n";
    check_refused("a.csv", shifted, "--header --key id", "line 3: it has another number");
}

#[test]
fn titles_totals_and_further_headers_are_no_rows() {
    for (text, options, why) in [
        ("Report 7\n1,a\n2,b\n3,c\n", "--key 1", "line 1: it has another number of columns"),
        ("id,sum\n1,5\n2,6\nTotal,11\n", "--header --key id", "line 4: it has a word as its key"),
        (
            "id,n\nann,5\n\u{feff}ID,N\n",
            "--header --key id",
            "line 3: it has the names of the columns",
        ),
        ("Report\nMay\n1;a\n2;b\n3;c\n", "--key 1 --no-header", "line 1: it has another number"),
        ("ann,5\nbob,6\nGrand Total,11\n", "--key 1", "line 3: it has a word as its key"),
        ("name\nann\n(1 row)\n", "--header --key name", "line 3: it has a word as its key"),
        ("A1,5\nA2,6\nTotal,11\n", "--key 1", "line 3: it has a word as its key"),
        ("1,5\n2,6\nTotal 2026,11\n", "--key 1", "line 3: it has a word as its key"),
        ("id,n\n--,----\n1,5\n", "--header --key id", "line 2: it has only dashes"),
        (
            " id | n\n----+---\n 1 | a\n(1 row)\n",
            "--header --key id --trim",
            "line 2: it has only dashes",
        ),
    ] {
        check_refused("a.csv", text.as_bytes(), options, why);
    }
    check_keys("a.csv", "8,x\n9,x\nA,x\nBED,x\n", "--key 1", &["8", "9", "A", "BED"]);
}

#[test]
fn keys_that_a_spreadsheet_has_damaged_are_stored_only_if_that_is_allowed() {
    for key in ["1.23457E+12", "1.23457e+12", "#N/A", "1001.0", "1.001"] {
        let text = format!("id,day\n{key},1\n");
        for keys in ["--key id", "--key day --sort id"] {
            check_refused(
                "a.csv",
                text.as_bytes(),
                &format!("--header {keys}"),
                "--allow odd-text",
            );
        }
        let imported = check_keys("a.csv", &text, "--header --key id --allow odd-text", &[key]);
        assert_eq!(imported.end.warnings.json()[0]["count"], 1);
        check_keys("a.jsonl", &format!(r#"{{"id":"{key}"}}"#), "--key id", &[key]);
    }
}

#[test]
fn backslashes_matter_only_in_keys_and_for_the_ends_of_fields() {
    let text = "bio,id\n\"says \\\"hi\\\", then\nleaves\",1001\na\\\\,1002\n";
    let imported = check_keys("a.csv", text, "--header --key id", &BOTH);
    assert!(imported.notes[0].contains("read as escapes"), "{:?}", imported.notes);
    assert_eq!(imported.values()[1], "a\\\\,1002");
    check_keys("a.csv", "1001,a\\\\b\n1002,C:\\temp\\\n", "--key 1", &BOTH);
    check_refused("a.csv", b"1,a\\\\b\n", "--key 2", "say with --escapes");
    check_refused("a.csv", b"n,id\na\\,b,1\n", "--header --key id", "say with --escapes");
    check_keys("a.csv", "1,a\\\\b\n", "--key 2 --escapes none", &["a\\\\b"]);
    check_keys("a.csv", "1,a\\\\b\n", "--key 2 --escapes backslash", &["a\\b"]);
    check_refused("a.csv", b"1,\"a\"b\n", "--key 2", "text follows a closing quote");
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
fn spaces_around_keys_are_refused_or_removed() {
    let text = "id,name\n1001,Zoe\n 1002,Anna\n1003 ,Bob\n";
    check_refused(
        "a.csv",
        text.as_bytes(),
        "--header --key id",
        "line 3: it has spaces around its key",
    );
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
fn rows_with_another_number_of_columns_are_stored_only_if_that_is_allowed() {
    for row in ["Lee,Bob,1002", "Lee,1002,", "1002"] {
        let text = format!("name,id\nZoe,1001\n{row}\n");
        check_refused(
            "a.csv",
            text.as_bytes(),
            "--header --key 1",
            "line 3: it has another number",
        );
        let imported = import("a.csv", text.as_bytes(), "--header --key 1 --allow uneven-columns");
        assert_eq!(imported.expect("it is allowed").values()[1], row);
    }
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
    check_keys("a.jsonl", "x,7", "--key 1 --format csv", &["x"]);
    check_keys("-", "x,7", "--key 1", &["x"]);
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
