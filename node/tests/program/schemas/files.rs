//! Exports and imports of items.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::*;

/// An item with all ten types, as an export writes it.
const ALL_TYPES: &str = concat!(
    r#"{"Item":{"b":{"B":"AP8="},"bs":{"BS":["AA==","/w=="]},"day":{"N":"-0.001"},"id":{"S":"é\n"},"#,
    r#""l":{"L":[{"NULL":true},{"BOOL":false}]},"m":{"M":{"Item":{"S":""}}},"#,
    r#""ns":{"NS":["1","99999999999999999999999999999999999999"]},"ss":{"SS":["a","b"]}}}"#,
);

pub(super) fn check_round_trips(up: &Up, scratch: &Path) {
    let said = piped(up, "import - --table orders", ALL_TYPES.as_bytes());
    assert!(said.contains("1 item read, 1 written"), "{said}");
    let exported = run(up, "export orders");
    assert_eq!(exported.lines().nth(1), Some(ALL_TYPES), "{exported}");
    let flags = "--create --key id:S --sort day:N --ttl-attribute until";
    let file = scratch.join("orders").display().to_string();
    for format in ["dynamodb-json", "jsonl", "raw"] {
        ends(up, &format!("export orders --format {format} --output {file}"), 0, flags);
        run(up, &format!("import {file} --table copy-{format} {flags}"));
        assert_eq!(run(up, &format!("export copy-{format}")), exported, "{format}");
    }
    let expiry = &json_of(up, "get copy-raw cy --sort 1")["siblings"][0]["expires_ms"];
    assert_eq!(expiry, LATE * 1_000);

    ends(up, "export plain --format dynamodb-json", 2, "has no schema");
    ends(up, &format!("import {file} --table plain --key id"), 2, "has no schema");
    ends(up, &format!("import {file} --table orders --key day"), 2, "has the key id:S, day:N");
    ends(
        up,
        &format!("import {file} --table wrong --create --key name:S"),
        2,
        "line 1: it does not fit",
    );
    ends(up, "keys wrong", 2, "no table");

    let said = piped(
        up,
        "import - --table codes --create --key id:N --header --allow repeated-keys",
        b"id,v\n7,a\n007,b\n",
    );
    assert!(said.contains("line 3"), "the repeated key is named: {said}");
    piped(
        up,
        "import - --table noted --create --key id:S --format jsonl",
        br#"{"id":"a","note":"id:S is the key"}"#,
    );
    piped(up, "import - --table copy-raw --header", b"id,day,zip\ncsv,2,007\n");
    piped(up, "import - --table copy-raw --format jsonl", br#"{"id": "csv", "day": 3, "zip": 7}"#);
    let scanned = run(up, "scan copy-raw csv");
    assert!(
        scanned.contains(r#""zip":{"S":"007"}"#) && scanned.contains(r#""zip":{"N":"7"}"#),
        "{scanned}"
    );
}

/// Imports a folder as `aws s3 sync` leaves it. Its second file has two members of gzip, and its third is empty.
pub(super) fn check_export_of_aws(up: &Up, scratch: &Path) {
    let (top, place) = (scratch.join("bucket"), "prefix/AWSDynamoDB/0123-abcd");
    let folder = top.join(place);
    fs::create_dir_all(folder.join("data")).expect("it is ours");
    let packed = |ids: &[u32]| {
        let line = |id| format!("{{\"Item\":{{\"id\":{{\"N\":\"{id}\"}}}}}}\n");
        let plain = scratch.join("plain");
        fs::write(&plain, ids.iter().map(line).collect::<String>()).expect("writes");
        Command::new("gzip").arg("-c").arg(plain).output().expect("gzip is there").stdout
    };
    let files = [
        ("a", 2, packed(&[1, 20])),
        ("b", 2, [packed(&[3]), packed(&[100])].concat()),
        ("c", 0, packed(&[])),
    ];
    let mut listed = String::new();
    for (name, count, bytes) in &files {
        let key = format!("{place}/data/{name}.json.gz");
        fs::write(top.join(&key), bytes).expect("writes");
        listed.push_str(&format!("{}\n", json!({ "itemCount": count, "dataFileS3Key": key })));
    }
    let summary =
        json!({ "itemCount": 4, "outputFormat": "DYNAMODB_JSON", "exportType": "FULL_EXPORT" });
    fs::write(folder.join("manifest-summary.json"), summary.to_string()).expect("writes");
    fs::write(folder.join("manifest-files.json"), listed).expect("writes");

    let import = format!("import {} --table moved --create", top.display());
    ends(up, &import, 2, "--create needs --key");
    assert_eq!(json_of(up, &format!("{import} --key id:N"))["written"], 4);
    let ids: Vec<_> = run(up, "export moved")
        .lines()
        .map(|line| line.replace(|it: char| !it.is_ascii_digit(), ""))
        .collect();
    assert_eq!(ids, ["1", "3", "20", "100"]);

    let second = folder.join("data/b.json.gz");
    fs::write(&second, packed(&[3])).expect("writes");
    ends(up, &import, 2, "b.json.gz has 1 item, and the manifest says 2");
    let mut damaged = packed(&[3, 100]);
    let checksum_at = damaged.len() - 8;
    damaged[checksum_at] ^= 1;
    fs::write(&second, damaged).expect("writes");
    ends(up, &import, 2, "checksum");
}
