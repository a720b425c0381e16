//! Tests of the command line, and of files that are imported and exported again.

use clap::{CommandFactory, Parser};
use proptest::prelude::*;

use super::*;
use crate::export::sorter::{Line, Sorter};
use crate::import::columns::KeyFinder;
use crate::import::reader::{FromReader, Reader};
use crate::import::records::RecordCutter;
use crate::import::syntax::Syntax;

#[derive(Debug, Parser)]
#[command(name = "quoit")]
struct Program {
    #[command(flatten)]
    connection: ConnectionOptions,
    #[command(subcommand)]
    command: ProgramCommand,
}

#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "a process has only one value of this type")]
enum ProgramCommand {
    /// Runs a node.
    Serve,
    #[command(flatten)]
    Data(DataCommand),
    #[command(flatten)]
    Cluster(ClusterCommand),
}

fn parse(line: &str) -> Result<Program, clap::Error> {
    Program::try_parse_from(line.split_whitespace())
}

#[test]
fn the_command_line_is_consistent() {
    Program::command().debug_assert();
}

#[test]
fn valid_lines_parse() {
    for line in [
        "quoit access grant shop --role read-only --table t --table u --add",
        "quoit access forget --serial 0a",
        "quoit access import --node n1",
        "quoit token create shop --role admin --table t",
        "quoit token delete shop --id 0a0b0c0d",
        "quoit put t k v",
        "quoit put t k",
        "quoit put t k -",
        "quoit put t k --file path --ttl 1h30m --w 2 --r all",
        "quoit put t k v --sort s --level quorum --context 00ff --json",
        "quoit put t k v --blind --timeout-ms 100",
        "quoit --json --client dir get t k --r one",
        "quoit get t k --level each-quorum",
        "quoit delete t k --sort s --w 3",
        "quoit put t k v --if-absent --ttl 10s --json",
        "quoit put t k v --if-value -5 --sort s",
        "quoit put t k v --if-context 00ff",
        "quoit put t k v --if-absent --repeats 00112233445566778899aabbccddeeff0011223344556677",
        "quoit delete t k --if-value v",
        "quoit delete t k --if-context 00ff --json",
        "quoit add t k",
        "quoit add t k -5 --sort s --json",
        "quoit add t k 5 --repeats 00112233445566778899aabbccddeeff0011223344556677",
        "quoit watch t --partition -1 --sort s --from oldest --limit 0 --cursor-file f",
        "quoit tables alter t --feed on --retention 7d --lanes 4",
        "quoit scan t k --from a --to b --limit 10",
        "quoit edit t -1 --sort -2.5 --delete --condition x --return both",
        "quoit tables create t --key id:S --sort-key day:N --ttl-attribute until",
        "quoit keys t",
        "quoit keys t --prefix a --limit 10 --json",
        "quoit tables",
        "quoit tables list --json",
        "quoit tables create t --n 3 --r one --w all --policy siblings --ttl 90s",
        "quoit tables create t --policy register",
        "quoit tables create t --n dc1=3,dc2=2",
        "quoit tables alter t --r one --w all --ttl 90s",
        "quoit tables alter t --ttl none",
        "quoit tables drop t --yes",
        "quoit tables drop t --purge --yes",
        "quoit tables truncate t --yes",
        "quoit tables rename t u --replace --yes",
        "quoit import --table unicode --format csv --delimiter ; --key 1 UnicodeData.txt",
        "quoit import --table t --key id --on-error count --in-flight 64 --create lines.jsonl",
        "quoit import --table t --key name --header --sort 2 --no-quote -",
        "quoit import --table t --restore export.jsonl",
        "quoit import --table t --key name --trim --encoding latin1 people.csv",
        "quoit export t",
        "quoit export --table t --format jsonl --output out --order key --memory-mib 64",
        "quoit status --json",
        "quoit get t k --r local-quorum --datacenter dc1",
        "quoit --datacenter dc1 put t k v",
        "quoit ring --vnodes",
        "quoit ring k",
        "quoit ring k --table t --json",
        "quoit join n4",
        "quoit join n4 --capacity 2 --zone dc1/r4 --json",
        "quoit leave n2 n3",
        "quoit replace n2 n5",
        "quoit alter n3 --capacity 2 --zone dc1/r2",
        "quoit remove n3",
        "quoit plan --json",
        "quoit apply",
        "quoit apply 7c41 --wait --yes",
        "quoit cancel",
        "quoit shards --json",
        "quoit disks",
        "quoit disks replace n2 /mnt/b --yes",
        "quoit disks balance n2",
        "quoit shards 16 --yes",
        "quoit recover --lost n2,n3 --yes",
        "quoit serve",
    ] {
        if let Err(error) = parse(line) {
            panic!("{line}: {error}");
        }
    }
}

#[test]
fn habits_of_other_programs_find_their_command() {
    for (line, name) in [
        ("quoit set t k v", "put"),
        ("quoit del t k", "delete"),
        ("quoit incr t k", "add"),
        ("quoit rm t k", "delete"),
        ("quoit ls", "tables"),
        ("quoit table ls", "tables"),
        ("quoit nodes", "status"),
        ("quoit members", "status"),
        ("quoit decommission n2", "leave"),
        ("quoit removenode n2", "remove"),
    ] {
        let program = Program::command();
        let found = program.try_get_matches_from(line.split_whitespace()).expect("it parses");
        assert_eq!(found.subcommand_name(), Some(name), "{line}");
    }
}

#[test]
fn wrong_lines_are_refused_with_a_reason() {
    for (line, reason) in [
        ("quoit staus", "'status'"),
        ("quoit export", "required"),
        ("quoit export t --table t", "cannot be used with"),
        ("quoit put t k v --ttl 90", "numbers with the units"),
        ("quoit put t k v --ttl 5M", "minutes or months"),
        ("quoit put t k v --ttl 500us", "at least 1ms"),
        ("quoit put t k v --ttl 18446744073709551615s", "too long"),
        ("quoit put t k v --ttl 0s", "at least 1ms"),
        ("quoit put t k v --file path", "cannot be used with"),
        ("quoit put t k v --blind --context 00", "cannot be used with"),
        ("quoit put t k v --context 0g", "hexadecimal"),
        ("quoit put t k v --if-absent --if-value w", "cannot be used with"),
        ("quoit put t k v --if-value w --if-context 00", "cannot be used with"),
        ("quoit put t k v --if-absent --blind", "cannot be used with"),
        ("quoit delete t k --if-value v --context 00", "cannot be used with"),
        ("quoit delete t k --if-absent", "unexpected argument"),
        ("quoit add t k much", "invalid digit"),
        ("quoit add t k 9223372036854775808", "too large"),
        ("quoit add t k --repeats 7", "48 hexadecimal digits"),
        ("quoit get t k --r most", "is not a level"),
        ("quoit get t k --w 2", "unexpected argument"),
        ("quoit put t k v --level one --w 2", "cannot be used with"),
        ("quoit tables create t --policy last", "is not a conflict policy"),
        ("quoit tables create t --n 0", "0 is not in 1.."),
        ("quoit tables create t --n 3x", "invalid digit"),
        ("quoit tables create t --n dc1=3,dc2", "such as dc1=3,dc2=2"),
        ("quoit tables create t --n dc1=3,dc2=0", "write at least 1"),
        ("quoit tables create t --n dc1=3,dc1=2", "dc1 has several numbers"),
        ("quoit tables alter t --ttl never", "is not a duration"),
        ("quoit tables create t --key id", "such as id:S"),
        ("quoit tables create t --sort day:N", "--key"),
        ("quoit edit t k", "--update"),
        ("quoit edit t k --delete --put {}", "cannot be used with"),
        ("quoit import --table t --key 1 --delimiter ;; file", "cannot delimit columns"),
        ("quoit import --table t --key 1 --restore file", "cannot be used with"),
        ("quoit import --table t --key 1 --encoding klingon file", "iconv"),
        ("quoit status --timeout-ms 0", "0 is not in 1.."),
        ("quoit ring --table t", "required"),
        ("quoit ring k --vnodes", "cannot be used with"),
        ("quoit join", "required"),
        ("quoit leave n/2", "such as n2, or its name"),
        ("quoit alter n3 --zone r2", "such as dc1/r2"),
        ("quoit alter n3 --capacity 0", "0 is not in 1.."),
        ("quoit recover", "--lost"),
        ("quoit shards 0", "a power of two from 1 to 64"),
        ("quoit shards 3", "a power of two from 1 to 64"),
        ("quoit shards 128", "a power of two from 1 to 64"),
        ("quoit shards many", "a power of two from 1 to 64"),
        ("quoit shards --yes", "required"),
        ("quoit disks replace n2", "<DIRECTORY>"),
    ] {
        let error = parse(line).expect_err(line).to_string();
        assert!(error.contains(reason), "{line}: {error}");
    }
}

#[test]
fn every_command_says_what_it_does() {
    let program = Program::command();
    for (name, about) in [
        ("put", "Write a value"),
        ("get", "Read a value"),
        ("delete", "Delete a key"),
        ("add", "Add a number"),
        ("edit", "Update, write or delete an item"),
        ("transact", "Change or read up to 100 keys"),
        ("scan", "List the items of one key"),
        ("watch", "Print the changes of a table"),
        ("tables", "List, create, alter, rename, truncate and drop tables"),
        ("import", "Import a CSV or JSON Lines file"),
        ("export", "Write all values of a table"),
        ("status", "Show the state of every node"),
        ("ring", "Show how much of the ring each node owns"),
        ("join", "Check that a new node is waiting to join"),
        ("leave", "Let members give their data to others"),
        ("replace", "Let a new node take the place of a member"),
        ("alter", "Change the capacity or the zone of a member"),
        ("remove", "Remove members that are dead"),
        ("plan", "Show which data would move"),
        ("apply", "Start the plan"),
        ("cancel", "Discard the staged changes"),
        ("shards", "Show the shards of each member"),
        ("disks", "Show the data directories"),
        ("recover", "Continue a cluster"),
        ("access", "Give roles to clients"),
        ("token", "Create, list and delete access tokens"),
        ("serve", "Runs a node"),
    ] {
        let command = program.find_subcommand(name).expect("it is a subcommand");
        let found = command.get_about().expect("it says what it does").to_string();
        assert!(found.starts_with(about), "{name}: {found}");
    }
}

#[test]
fn a_missing_directory_is_bad_input_that_names_the_file() {
    let program = parse("quoit --client no/such/directory status").expect("a good line");
    let ProgramCommand::Cluster(command) = &program.command else { panic!("a client's command") };
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    let error = runtime.block_on(command.execute(&program.connection)).expect_err("it is missing");
    assert!(matches!(error, CommandError::BadInput(_)));
    let text = error.to_string();
    let begins = "no cluster is known here, for no/such/directory/client.toml does not exist; start \
                  one with `quoit up`";
    assert!(text.starts_with(begins) && text.contains("--client"), "{text}");
    assert!(text.contains("QUOIT_SECRET_FILE"), "{text}");
}

/// Imports a file, and exports what was stored in the order that the import recommends. Returns `None` if the
/// import recommends no order.
fn there_and_back(file: &[u8]) -> Option<Vec<u8>> {
    let input: Box<dyn std::io::Read + Send> = Box::new(std::io::Cursor::new(file.to_vec()));
    let cutter = RecordCutter::new(input, Some(Syntax::SEMICOLONS), 1 << 20);
    let finder = KeyFinder::Csv { syntax: Syntax::SEMICOLONS, key: 0, sort: None };
    let mut receiver = Reader::new(cutter, finder, 4_096).start();
    let (mut stored, mut end) = (Vec::new(), None);
    while let Some(message) = receiver.blocking_recv() {
        match message {
            FromReader::Rows(rows) => stored.extend(rows),
            FromReader::Warnings(_) => {}
            FromReader::End(found) => end = Some(found),
            FromReader::Failed(error) => panic!("memory reads: {error}"),
        }
    }
    let end = end.expect("the file ends");
    let mut sorter = Sorter::new(end.restoring?, 4_096);
    // The ring scatters the keys. Reversing them changes the order just as well.
    for row in stored.into_iter().rev() {
        let (key, value) = row.item.expect("good lines");
        let (partition, sort) = (key.partition.to_vec(), key.sort.to_vec());
        sorter
            .push(Line { partition, sort, text: value[0].bytes.to_vec() })
            .expect("temporary files work");
    }
    let mut exported = Vec::new();
    for line in sorter.finish().expect("temporary files work") {
        exported.extend(line.expect("temporary files work").text);
        exported.push(b'\n');
    }
    if end.last_line_is_open {
        exported.pop();
    }
    Some(exported)
}

#[test]
fn a_file_like_unicode_data_comes_back_byte_for_byte() {
    let code_points = (0..0x11_0000u32).step_by(97);
    let file: String =
        code_points.map(|code| format!("{code:04X};NAME OF {code};Lu;0;;\n")).collect();
    assert_eq!(there_and_back(file.as_bytes()).as_deref(), Some(file.as_bytes()));
}

proptest! {
    #[test]
    fn a_file_of_ascending_keys_comes_back_byte_for_byte(
        keys in prop::collection::btree_set("k[a-c1-3]{0,3}", 1..40),
        rest in "[a \\r\u{e9}]{0,3}",
        quoted in "(|\"x\n;y\"\r?)",
        is_open: bool,
    ) {
        let lines: Vec<_> = keys.iter().map(|key| format!("{key};{rest};{quoted}")).collect();
        let mut file = lines.join("\n");
        if !is_open {
            file.push('\n');
        }
        let back = there_and_back(file.as_bytes());
        prop_assert_eq!(back.as_deref(), Some(file.as_bytes()));
    }
}
