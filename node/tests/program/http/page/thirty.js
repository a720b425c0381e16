// Makes the page's document describe 30 nodes in three datacenters, which are copies of the first real node. n7 is down, n12
// has a nearly full disk, n13 is slow, and n30 runs an earlier release. n1 has only a host name.
// The other names are long, and look like markup. The backup is late, and so is a table whose second index is being filled.
{
  window.realFetch = window.fetch;
  window.fetch = async (...request) => {
    const overview = await (await window.realFetch(...request)).json();
    const model = overview.nodes[0];
    const copy = (_, at) => ({
      ...model,
      node: `n${at + 1}`,
      name: `<img src=x>${"long".repeat(12)}-${at}`,
      datacenter: ["west", "<b>east</b>", "constructor"][at % 3],
      rack: ["r10", "r2", `<i>${"rack".repeat(15)}`][Math.floor(at / 10)],
      operations: [{ name: "get", per_second: 100, failed_per_second: 0, p50_us: 500, p99_us: at === 12 ? 90_000 : 11_000, max_us: 90_000 }],
      busy_permille: 100,
      disk_size_bytes: 100 * 2 ** 30,
      disk_free_bytes: (at === 11 ? 5 : 60) * 2 ** 30,
    });
    overview.nodes = Array.from({ length: 30 }, copy);
    Object.assign(overview.nodes[6], { state: "down", up: false, silence: "no answer", operations: null });
    Object.assign(overview.nodes[0], { name: null, host: "db1.example.com:7101" });
    Object.assign(overview.nodes[29], { version: "0.0.1", disk_size_bytes: null, disk_free_bytes: null });
    overview.problems = Array.from({ length: 6 }, (_, at) => ({ nodes: ["n12"], what: `problem ${at}`, remedy: null }));
    overview.backups = { interval_seconds: 6 * 3_600, age_seconds: 13 * 3_600 + 300, late: true, uploading: [] };
    const indexes = [{ name: "<i>by-user", phase: "active" }, { name: "by-day", phase: "filling" }];
    const failure = { failures_in_a_row: 9, keeps_failing: true, last_error: "no <i>key</i>" };
    overview.jobs = [{ job: "expiry", table: "orders", node: "n2", progress: "7 items read", ...failure }];
    overview.tracked_tables = [
      { table: "orders", lag_ms: 125_000, sweep_permille: 425, feed: { phase: "active" }, indexes, bytes_estimate: 3_072 },
      { table: "long".repeat(16), lag_ms: null, sweep_permille: null, feed: null, indexes, bytes_estimate: null },
    ];
    overview.hints = [{ for: "n7", as: "data", kept_by: "n12", keys: 12_345, bytes: 3_072, keys_per_second: 0, oldest_ms: 125_000 }];
    return Response.json(overview);
  };
}
