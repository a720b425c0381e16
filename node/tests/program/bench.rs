//! `quoit bench` against a real cluster: all workloads, several processes, an open loop, the comparison of results,
//! and interruptions.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use quoit_sandbox::{Process, Signal, Up, fails, signal, succeeds, until, wanted};
use serde_json::Value;

use crate::{assert_names_the_build, cluster, shared_cluster};

/// `quoit bench` with arguments that are separated by spaces.
fn bench(up: &Up, arguments: &str) -> Command {
    let mut command = up.command(&["bench"]);
    command.args(arguments.split_whitespace());
    command.envs(
        ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"].map(|name| (name, "")),
    );
    command
}

#[track_caller]
fn run(up: &Up, arguments: &str) -> String {
    succeeds(&mut bench(up, arguments))
}

fn done(results: &Value, kind: &str) -> u64 {
    results["operations"][kind]["done"].as_u64().unwrap_or(0)
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn every_workload_measures_its_kinds_of_operations() {
    let up = cluster().start();
    // With --idempotent, no write ends with an unknown outcome, which may happen shortly after a cluster has started.
    measure(&up, |_| true, 600, "--keys 300 --idempotent");
    let report = run(&up, "--workload put --policy register --operations 9 --idempotent --json");
    assert!(report.contains("bench-register"), "{report}");
    fails(
        &mut bench(&up, "--workload put --policy register --table bench"),
        2,
        "has the policy latest",
    );
    fails(&mut bench(&up, "--workload f --table bench"), 2, "--policy siblings");
    fails(&mut bench(&up, "--workload cas --table bench-siblings"), 2, "--policy register");
    fails(&mut bench(&up, "--workload a --in-flight 1 --processes 2"), 2, "--processes 2");
    fails(
        &mut bench(&up, "--workload a --output /proc/nowhere"),
        3,
        "/proc/nowhere cannot be written",
    );

    let tracked = "--workload put --keys 20 --operations 40 --idempotent --feed --index --json";
    let report: Value = serde_json::from_str(&run(&up, tracked)).expect("JSON");
    assert_eq!(report["table"], "bench-register-feed-index");
    assert_eq!(done(&report["results"], "put"), 40, "{report}");
    let report = run(&up, "watch --operations 5 --pause-ms 0 --json");
    assert_eq!(serde_json::from_str::<Value>(&report).expect("JSON")["done"], 5, "{report}");

    // The DynamoDB API needs no client directory.
    fs::remove_dir_all(up.client_directory()).expect("ours");
    let [first, second] = [0, 1].map(|node| format!("http://{}", up.http_address(node)));
    let api = format!("--api dynamodb --endpoint {first},{second}");
    // These workloads make all kinds of calls.
    measure(
        &up,
        |name| ["a", "e", "add", "cas", "update"].contains(&name),
        200,
        &format!("--keys 100 {api}"),
    );
    let report = run(
        &up,
        &format!(
            "--workload get --keys 100 --value-bytes 64 --operations 50 --processes 2 {api} --json"
        ),
    );
    assert_eq!(done(&serde_json::from_str::<Value>(&report).expect("JSON")["results"], "get"), 50);
    fails(&mut bench(&up, &format!("--workload e --table bench-items {api}")), 2, "has other keys");
    fails(
        &mut bench(&up, &format!("--workload get --keys 1 --value-bytes 500000 {api}")),
        3,
        "ValidationException",
    );
    fails(&mut bench(&up, "--workload get --api dynamodb"), 2, "needs --endpoint");
}

/// Runs the workloads whose names are chosen, and checks their results.
fn measure(up: &Up, is_chosen: fn(&str) -> bool, operations: u64, arguments: &str) {
    let few = format!(
        "--value-bytes 64 --in-flight 8 --operations {operations} --partition-items 50 {arguments}"
    );
    for (workload, kinds) in [
        ("put", &["put"][..]),
        ("get", &["get"]),
        ("a", &["get", "put"]),
        ("b", &["get", "put"]),
        ("c", &["get"]),
        ("d", &["get", "insert"]),
        ("e", &["scan", "insert"]),
        ("f", &["get", "read-modify-write"]),
        ("add", &["add"]),
        ("cas", &["cas"]),
        ("update", &["read-modify-write"]),
        ("transact", &["transaction"]),
    ] {
        if !is_chosen(workload) {
            continue;
        }
        let text = run(up, &format!("--workload {workload} {few} --json"));
        let report: Value = serde_json::from_str(&text).expect("JSON");
        let results = &report["results"];
        let counts: Vec<u64> = kinds.iter().map(|kind| done(results, kind)).collect();
        assert!(counts.iter().all(|count| *count > 0), "{workload}: {report}");
        let errors = results["errors"].as_object().expect("an object");
        let errors: u64 = errors.values().filter_map(Value::as_u64).sum();
        assert_eq!(counts.iter().sum::<u64>() + errors, operations, "{workload}: {report}");
        // In workload f, updates of popular keys may fail because of too many concurrent ones. So may transactions on a busy machine.
        assert!(errors == 0 || ["f", "transact"].contains(&workload), "{workload}: {report}");
        assert_eq!(results["gets_absent"], 0, "{workload}: {report}");
        assert_eq!(results["clients"]["count"], 8, "{workload}: {report}");
        let scanned = results["items_scanned"].as_u64().expect("a number");
        assert_eq!(scanned > 500, workload == "e", "{workload}: {report}");
    }
}

#[test]
#[ignore = "slow: .ci/deep stories"]
fn results_of_an_open_loop_with_two_processes_can_be_compared() {
    let up = cluster().start();
    let directory = |name: &str| up.path(name).display().to_string();
    let b = directory("b");
    let common = "--keys 300 --value-bytes 64 --in-flight 8 --seconds 4";
    // What a warm-up leaves in the backlog would count too.
    let open =
        "--warm-up 0 --rate 400 --arrivals uniform --processes 2 --interval-ms 250 --repeat 2";
    // Half of the operations are puts, so even a run on a busy machine has some.
    let text = run(&up, &format!("--workload a {common} {open} --output {b}"));
    assert_eq!(text.matches("from the intended to the actual start").count(), 2, "{text}");

    let result: Value =
        serde_json::from_slice(&fs::read(up.path("b/result.json")).expect("it was written"))
            .expect("JSON");
    let runs = result["runs"].as_array().expect("a list");
    assert_eq!(runs.len(), 2);
    for run in runs {
        let results = &run["results"];
        let open = &results["open_loop"];
        let number = |value: &Value| value.as_u64().unwrap_or(0);
        let started = done(results, "get")
            + done(results, "put")
            + number(&open["not_started_backlog_full"])
            + number(&open["not_started_at_end"]);
        // Four seconds at 400 starts per second. Each start must be counted somewhere.
        assert_eq!(started, 1_600, "{results}");
        assert!(run["series"].as_array().expect("a list").len() >= 4, "{run}");
    }
    for name in ["get.hgrm", "put.hgrm", "all.hgrm", "intervals.hlog", "latency.svg"] {
        let path = up.path("b/run-2").join(name);
        assert!(fs::metadata(&path).is_ok_and(|it| it.len() > 100), "{}", path.display());
    }

    let c = directory("c");
    run(&up, &format!("--workload c {common} --warm-up 1 --output {c}"));
    let compared = run(&up, &format!("compare {b}/result.json {b}/result.json"));
    assert!(compared.contains("per second") && compared.contains("1.00"), "{compared}");
    fails(&mut bench(&up, &format!("compare {b}/result.json {c}/result.json")), 2, "of workload c");
    fails(
        &mut bench(&up, &format!("compare {b}/result.json {b}/run-1/all.hgrm")),
        2,
        "it is not JSON",
    );
    fails(
        &mut bench(&up, &format!("--workload c {common} --warm-up 1 --output {c}")),
        2,
        "choose another --output",
    );
}

/// For a test at full size, run `QUOIT_MEMORY_KEYS=1000000 QUOIT_MEMORY_MIB=256 cargo test --release -p quoit-node
/// --test program memory_limit -- --ignored`.
#[test]
#[ignore = "slow: .ci/deep stories"]
fn a_node_keeps_to_its_memory_limit() {
    let setting = |name: &str, usual: u64| {
        std::env::var(name).map_or(usual, |text| text.parse().expect("a number"))
    };
    let (keys, mib) = (setting("QUOIT_MEMORY_KEYS", 20_000), setting("QUOIT_MEMORY_MIB", 256));
    let up = cluster().env("QUOIT_LIMITS_MEMORY_MIB", &mib.to_string()).start();
    let common = format!("--keys {keys} --value-bytes 1024 --idempotent --in-flight 64");
    run(&up, &format!("--workload a --distribution uniform --operations {keys} {common}"));
    for (_, id) in &up.nodes {
        let status = fs::read_to_string(format!("/proc/{id}/status")).expect("it runs");
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let peak = peak.and_then(|text| text.trim().strip_suffix(" kB")?.trim().parse().ok());
        let peak_mib: u64 = peak.unwrap_or(u64::MAX) >> 10;
        println!("{peak_mib} MiB at most with {keys} keys of 1 KiB");
        assert!(peak_mib <= mib, "{peak_mib} MiB, and {mib} are set");
        assert!(mib >= 1_024 || !status.contains("THP_enabled:\t1"), "huge pages are in use");
    }
}

#[test]
fn after_ctrl_c_a_benchmark_reports_its_results() {
    let up = cluster().start();
    for processes in [1, 2] {
        let arguments = format!(
            "--workload put --keys 100 --value-bytes 64 --in-flight 4 --warm-up 0 --seconds 600 \
             --processes {processes} --json"
        );
        let mut bench =
            Process::spawn(bench(&up, &arguments).stdout(Stdio::piped()).stderr(Stdio::piped()));
        let notes = BufReader::new(bench.stderr.take().expect("piped"));
        let mut notes = notes.lines().map_while(Result::ok);
        let mut earlier = String::new();
        let told = notes
            .by_ref()
            .inspect(|line| earlier += &format!("{line}\n"))
            .find(|line| line.contains("/s now, "))
            .expect("it tells the rate");
        assert_names_the_build(&earlier);
        assert!(told.starts_with("bench: ") && told.contains(" errors, "), "{told}");
        signal(Signal::INT, bench.id());
        assert!(notes.any(|line| line.starts_with("stopped: these are the results")));
        let report: Value =
            serde_json::from_reader(bench.stdout.take().expect("piped")).expect("JSON");
        assert_eq!(bench.exit_code(), Some(0));
        assert!(done(&report["results"], "put") > 0, "{report}");
    }
}

#[test]
fn worker_processes_end_when_their_benchmark_is_killed() {
    let up = shared_cluster();
    let bench = Process::spawn(
        bench(
            &up,
            "--workload put --table killed --processes 2 --keys 100 --in-flight 4 --seconds 600",
        )
        .stdout(Stdio::null())
        .stderr(Stdio::null()),
    );
    let children = format!("/proc/{0}/task/{0}/children", bench.id());
    let workers = until("there are two workers", || {
        let text = fs::read_to_string(&children).unwrap_or_default();
        let ids: Vec<u32> = text.split_whitespace().filter_map(|id| id.parse().ok()).collect();
        wanted(ids, |ids| ids.len() == 2)
    });
    bench.kill();
    // A zombie has ended too: only the process that adopted it has not noticed yet.
    let runs = |id: &u32| {
        let stat = fs::read_to_string(format!("/proc/{id}/stat")).unwrap_or_default();
        let state = stat.rsplit(") ").next().and_then(|rest| rest.chars().next());
        state.is_some_and(|state| state != 'Z')
    };
    until("the workers end", || !workers.iter().any(runs));
}
