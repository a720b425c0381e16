"""Writes the results into the page, between its markers, and draws the plot."""

import html
import re
from collections.abc import Callable
from pathlib import Path

from results import Part, Results, Row
from transactions import ACCOUNTS

PLOT = "pictures/peers.svg"
PROFILES = {
    "release": "`release`, the default",
    "symbols": "`symbols`, for the Debian package",
}
# For each store: its name, whether it syncs before it acknowledges, and its reads.
STORES = {
    "quoit": ("Quoit, W=2, R=2", True, "asks 2 of 3"),
    "quoit-register": ("Quoit, `register` table", True, "is linearizable"),
    "etcd": ("etcd {}", True, "is linearizable"),
    "garage": ("Garage {} K2V, `metadata_fsync`", True, "asks 2 of 3"),
    "garage-no-fsync": ("Garage {} K2V, defaults", False, "asks 2 of 3"),
    "redis-wait": ("Redis {}, `WAIT 1`, `everysec`", False, "asks the primary"),
}
API_TARGETS = {
    "native": "Quoit, `register` table, native",
    "endpoint": "Quoit, DynamoDB API",
}
INK, BLUE, GREY = "#1f2937", "#2563eb", "#6b7280"


def rate(per_second: float) -> str:
    """Three significant digits: more would show only noise."""
    return f"{float(f'{per_second:.3g}'):,.0f}"


def milliseconds(microseconds: float) -> str:
    return f"{float(f'{microseconds / 1000:.2g}'):,g} ms"


def table(headings: str, rows: list[list[str]]) -> str:
    lines = [f"| {headings} |", "|---" * (headings.count("|") + 1) + "|"]
    return "\n".join(lines + [f"| {' | '.join(row)} |" for row in rows])


def failures(rows: list[Row]) -> str:
    count = sum(row["errors"] for row in rows)
    return f"Failed operations: {count:,}." if count else "No operation failed."


def conditions(results: Results) -> str:
    """Names all commits, dates and hosts, so that a mixture cannot go unnoticed."""
    parts = results.values()
    commits = " and ".join(sorted({f"`{part['commit']}`" for part in parts}))
    dates = " and ".join(sorted({part["date"] for part in parts}))
    hosts = "; and ".join(sorted({part["host"] for part in parts}))
    return f"Commit {commits}, measured on {dates}. Host: {hosts}."


def quoit(part: Part, _: Results) -> str:
    sizes = part["sizes"]
    rows = [
        [
            row["name"],
            f"{row['in_flight']:,}",
            rate(row["per_second"]),
            milliseconds(row["p50_us"]),
            milliseconds(row["p99_us"]),
            f"{row['errors']:,}",
        ]
        for row in part["rows"]
    ]
    return (
        f"Profile `release`, {sizes['keys']:,} keys. Each workload runs for "
        f"{sizes['warm_up']} s, and is then measured for {sizes['seconds']} s, "
        "or longer in the join.\n\n"
    ) + table("workload | in flight | operations/s | p50 | p99 | failed", rows)


def growth(part: Part, _: Results) -> str:
    sizes = part["sizes"]
    rows = [
        [
            f"{row['keys']:,}",
            f"{row['load_seconds']:.0f} s",
            rate(row["puts_per_second"]),
            rate(row["gets_per_second"]),
            f"{row['memory_mib']:,} MiB",
            f"{row['join_seconds']:.0f} s",
        ]
        for row in part["rows"]
    ]
    headings = "keys | load | puts/s | gets/s | peak memory of a node | join"
    return (
        f"Profile `release`, 128 in flight, {sizes['warm_up']} s of warm-up, "
        f"{sizes['seconds']} s measured. {failures(part['rows'])}\n\n"
    ) + table(headings, rows)


def profiles(part: Part, results: Results) -> str:
    builds = results["builds"]["rows"] if "builds" in results else []
    times = {row["name"]: f"{row['seconds'] / 60:.1f} min" for row in builds}
    measured = {row["name"]: row for row in part["rows"]}
    rows = []
    for name, title in PROFILES.items():
        if row := measured.get(name):
            ratio = f"{row['ratio_to_release']:.2f} ± {row['standard_error']:.2f}"
            rows.append(
                [
                    title,
                    times.get(name, "not measured"),
                    rate(row["per_second"]),
                    "1" if name == "release" else ratio,
                ]
            )
    sizes = part["sizes"]
    shown = [row for row in part["rows"] if row["name"] in PROFILES]
    headings = "profile | processor time of a clean build | puts/s | ratio"
    return (
        f"{sizes['keys']:,} keys, 128 in flight, {part['rows'][0]['turns']} turns of "
        f"{sizes['turn']} s for each program. {failures(shown)}\n\n"
    ) + table(headings, rows)


def stores(part: Part) -> list[tuple[str, bool, str, Row]]:
    """The stores that were measured, in the order of the page."""
    measured = {row["store"]: row for row in part["rows"]}
    return [
        (name.format(row["version"]), is_synced, reads, row)
        for store, (name, is_synced, reads) in STORES.items()
        if (row := measured.get(store))
    ]


def peers(part: Part, _: Results) -> str:
    sizes = part["sizes"]
    rows = [
        [
            name,
            "yes" if is_synced else "no",
            reads,
            rate(row["per_second"]),
            milliseconds(row["read_p99_us"]),
            milliseconds(row["write_p99_us"]),
        ]
        for name, is_synced, reads, row in stores(part)
    ]
    headings = "store | synced | a read | operations/s | p99, reads | p99, writes"
    return (
        f"Quoit's profile `release`, {sizes['peer_keys']:,} keys, "
        f"{sizes['peer_warm_up']} s of warm-up, {sizes['peer_seconds']} s measured. "
        f"{failures(part['rows'])}\n\n{table(headings, rows)}\n\n"
        f"![The operations per second of the table, as bars]({PLOT})"
    )


def api_rates(part: Part, _: Results) -> str:
    sizes = part["sizes"]
    native = {row["workload"]: row for row in part["rows"] if row["name"] == "native"}
    rows = [
        [
            API_TARGETS.get(row["name"]) or row["name"],
            row["workload"],
            rate(row["per_second"]),
            f"{row['per_second'] / native[row['workload']]['per_second']:.2f}",
            milliseconds(row["p99_us"]),
        ]
        for row in sorted(part["rows"], key=lambda row: row["workload"] == "get")
    ]
    return (
        f"Profile `release`, {sizes['keys']:,} keys, 128 in flight, "
        f"{sizes['warm_up']} s of warm-up, {sizes['seconds']} s measured. "
        f"{failures(part['rows'])}\n\n"
    ) + table("store | workload | operations/s | ratio | p99", rows)


def api_calls(part: Part, _: Results) -> str:
    rows = [[row["name"], milliseconds(row["p50_us"])] for row in part["rows"]]
    return table("call | median", rows)


def tracked_rates(part: Part, _: Results) -> str:
    sizes, untracked = part["sizes"], part["rows"][0]
    rows = [
        [
            row["name"],
            rate(row["per_second"]),
            f"{row['per_second'] / untracked['per_second']:.2f}",
            milliseconds(row["p99_us"]),
            *(
                f"{row['lag'][name]:,} ms" if row["lag"] else ""
                for name in ("max_ms", "last_ms")
            ),
        ]
        for row in part["rows"]
    ]
    headings = "the table has | puts/s | ratio | p99 | greatest lag | lag in the end"
    return (
        f"Profile `release`, {sizes['keys']:,} keys, 128 in flight, "
        f"{sizes['warm_up']} s of warm-up, {sizes['seconds']} s measured. "
        f"{failures(part['rows'])}\n\n"
    ) + table(headings, rows)


def watch(part: Part, _: Results) -> str:
    names = {"put": "a put", "event": "from its acknowledgement to its event"}
    rows = [
        [
            names[row["name"]],
            milliseconds(row["p50_us"]),
            milliseconds(row["p99_us"]),
            f"{row['p50_us'] / part['rows'][0]['p50_us']:.1f}",
        ]
        for row in part["rows"]
    ]
    return (
        f"Profile `release`, {part['sizes']['watch_puts']:,} puts into a `register` "
        "table with a feed, one at a time.\n\n"
    ) + table("time | p50 | p99 | ratio of p50", rows)


def backfill(part: Part, _: Results) -> str:
    rows = [
        [
            f"{row['keys']:,}",
            f"{row['seconds']:.1f} s",
            f"{row['memory_before_mib']:,} MiB",
            f"{row['memory_mib']:,} MiB",
        ]
        for row in part["rows"]
    ]
    limit = part["sizes"]["backfill_memory_mib"]
    headings = "items | until the index is active | memory of a node before | its peak"
    return (
        f"Profile `release`, one global index, `limits.memory_mib = {limit}`.\n\n"
    ) + table(headings, rows)


def transactions(part: Part, _: Results) -> str:
    sizes = part["sizes"]
    names = {
        "cas": f"conditional puts, {sizes['keys']:,} keys",
        "spread": f"transactions, {sizes['keys']:,} keys",
        "busy": f"transactions, {ACCOUNTS} keys",
    }
    own = [row for row in part["rows"] if "name" in row]
    rows = [
        [
            names[row["name"]],
            str(clients["count"]) if (clients := row["clients"]) else "",
            rate(row["per_second"]),
            f"{row['per_second'] / own[0]['per_second']:.2f}",
            milliseconds(row["p99_us"]),
            f"{clients['least_done']:,} to {clients['most_done']:,}" if clients else "",
        ]
        for row in own
    ]
    headings = "operation | clients | per second | ratio | p99 | done by one client"
    compared = [row for row in part["rows"] if "store" in row]
    beside = [
        [
            STORES[row["store"]][0].format(row["version"]),
            rate(row["per_second"]),
            f"{row['per_second'] / compared[0]['per_second']:.2f}",
            milliseconds(row["write_p99_us"]),
        ]
        for row in compared
    ]
    alone = (
        f"Profile `release`, {sizes['warm_up']} s of warm-up, "
        f"{sizes['seconds']} s measured. {failures(own)}\n\n{table(headings, rows)}"
    )
    if not compared:
        return f"{alone}\n\nThe rates beside etcd are not measured."
    return (
        f"{alone}\n\nBeside etcd, without conflicts: {sizes['peer_keys']:,} keys, "
        f"{sizes['peer_warm_up']} s of warm-up, {sizes['peer_seconds']} s measured. "
        f"{failures(compared)}\n\n"
    ) + table("store | transactions/s | ratio | p99", beside)


def tenants(part: Part, _: Results) -> str:
    alone = part["rows"][0]["p99_us"]
    rows = [
        [
            f"{row['offered']:,}",
            f"{row['done']:,.0f}",
            milliseconds(row["p99_us"]),
            f"{row['p99_us'] / alone:.2f}",
            str(row["errors"]),
        ]
        for row in part["rows"]
    ]
    return table("offered/s | done/s | p99 of the other table | ratio | failed", rows)


def volumes(part: Part, _: Results) -> str:
    rows = [
        [
            row["name"],
            rate(row["quoit"]),
            rate(row["qemu"]),
            f"{row['quoit'] / row['qemu']:.2f}",
        ]
        for row in part["rows"]
    ]
    sizes, peak = part["sizes"], part["rows"][-1]["peak_mib"]
    return (
        f"Profile `release`, {sizes['volume_mib']:,} MiB, random requests for up to "
        f"{sizes['seconds']} s. The server took at most {peak} MiB.\n\n"
    ) + table("requests a second | Quoit | `qemu-nbd` | ratio", rows)


def refill(part: Part, _: Results) -> str:
    rows = [
        [
            f"{row['bytes_per_second'] / 2**20:.0f} MiB/s",
            f"{int(10 * row['nines']) / 10}",
            milliseconds(row["p99_us"]),
            str(row["errors"]),
        ]
        for row in part["rows"]
    ]
    return table("refill rate | nines of a key | p99 of the clients | failed", rows)


def plot(part: Part) -> str:
    """A bar for each store, grouped by whether the store syncs its writes."""
    left, width, step = 300, 400, 28
    greatest = max(row["per_second"] for row in part["rows"]) or 1

    def text(x: float, y: int, words: str, more: str = "") -> str:
        words = html.escape(words.replace("`", ""))
        return f'<text x="{x:.0f}" y="{y}" fill="{INK}"{more}>{words}</text>'

    y = 30
    shapes = [text(20, y, "Operations per second, half reads and half writes")]
    for group, title in [(True, "Writes are synced"), (False, "Writes are not synced")]:
        y += step + 8
        shapes.append(text(20, y, title, ' font-weight="bold"'))
        for name, is_synced, _, row in stores(part):
            if is_synced != group:
                continue
            y += step
            length = width * row["per_second"] / greatest
            colour = BLUE if row["store"].startswith("quoit") else GREY
            shapes += [
                text(20, y, name),
                (
                    f'<rect x="{left}" y="{y - 14}" width="{length:.1f}" height="18" '
                    f'fill="{colour}"/>'
                ),
                text(left + length + 8, y, rate(row["per_second"])),
            ]
    size = f'width="780" height="{y + 24}"'
    return "\n".join(
        [
            (
                f'<svg xmlns="http://www.w3.org/2000/svg" {size} '
                f'viewBox="0 0 780 {y + 24}" font-family="sans-serif" font-size="14">'
            ),
            f'<rect {size} rx="8" fill="white"/>',
            *shapes,
            "</svg>\n",
        ]
    )


TABLES: dict[str, Callable[[Part, Results], str]] = {
    "quoit": quoit,
    "growth": growth,
    "profiles": profiles,
    "peers": peers,
    "api-rates": api_rates,
    "api-calls": api_calls,
    "tracked-rates": tracked_rates,
    "watch": watch,
    "backfill": backfill,
    "transactions": transactions,
    "tenants": tenants,
    "volumes": volumes,
    "refill": refill,
}


def replace_block(page: str, name: str, text: str) -> str:
    begin, end = f"<!-- measured: {name} -->", "<!-- end -->"
    block = re.compile(f"{begin}.*?{end}", re.DOTALL)
    page, count = block.subn(lambda _: f"{begin}\n\n{text}\n\n{end}", page)
    if count != 1:
        raise SystemExit(f"the page must have {begin} once, and {end} after it")
    return page


def write(results: Results, source: Path, folder: Path) -> None:
    """Writes the page `source` with the results, and the plot, into `folder`."""
    missing = "Not measured."
    page = source.read_text()
    page = replace_block(
        page, "conditions", conditions(results) if results else missing
    )
    for name, render in TABLES.items():
        part = results.get(name)
        text = render(part, results) if part else missing
        if part and not part["complete"]:
            text += "\n\nThis measurement is incomplete."
        page = replace_block(page, name, text)
    (folder / source.name).write_text(page)
    if "peers" in results:
        (folder / PLOT).parent.mkdir(exist_ok=True)
        (folder / PLOT).write_text(plot(results["peers"]))
