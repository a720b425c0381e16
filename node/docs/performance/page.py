"""Writes the results into the page, between its markers."""

import re
from collections.abc import Callable
from pathlib import Path

import plots
from results import Part, Results
from texts import MIXES, failures, milliseconds, rate, stores, table
from transactions import ACCOUNTS, CLIENTS

API_TARGETS = {"native": "Quoit, Rust library", "endpoint": "Quoit, DynamoDB API"}


def conditions(results: Results) -> str:
    """Names the commit and the host. Refuses figures that cannot be compared."""
    if missing := [name for name in TABLES if name not in results]:
        raise SystemExit(f"The page is unchanged, and lacks {', '.join(missing)}.")
    origins = {(part["commit"], part["host"]) for part in results.values()}
    if len(origins) > 1:
        lines = (
            f"{name}: {it['commit']}, {it['host']}" for name, it in results.items()
        )
        reason = "The page is unchanged, because it would mix commits or hosts:"
        raise SystemExit("\n".join([reason, *lines]))
    [(commit, host)] = origins
    date = max(part["date"] for part in results.values())
    return f"Commit `{commit}`, measured on {date}. Host: {host}."


def ycsb(part: Part) -> str:
    sizes = part["sizes"]
    mixes = [row[mix] for row in part["rows"] for mix in MIXES if mix in row]
    paced = [mix["paced"] for mix in mixes if "paced" in mix]
    costs = [
        [
            name,
            rate(row["A"]["per_second"]),
            f"{rate(row['A']['processor_us'])} µs",
            f"{rate(row['A']['memory_mib'])} MiB",
            milliseconds(row["A"]["paced"]["p99_us"]),
        ]
        for name, row in stores(part)
    ]
    kills = [
        [
            name,
            *(milliseconds(row["kill"][it]["p99_us"]) for it in ("before", "after")),
            f"{sum(it['errors'] for it in row['kill']['by_second']):,}",
        ]
        for name, row in stores(part)
    ]
    return "\n\n".join(
        [
            "![Operations a second of each store in each mix](pictures/peers.svg)",
            (
                f"{sizes['peer_keys']:,} keys, 64 in flight, {sizes['peer_seconds']} s "
                f"measured. The warm-up takes {sizes['cassandra_warm_up']} s with "
                f"`batch`, half as long with `periodic`, and {sizes['peer_warm_up']} s "
                f"otherwise. {failures(mixes + paced)} In the table, processor time "
                "and memory are sums over the nodes, and the p99 is that at "
                f"{sizes['paced_rate']:,} operations a second."
            ),
            table("mix A | operations/s | processor time | memory | p99", costs),
            "Mix A at that rate, in the 10 s before and after a node is killed:",
            table("store | p99 before | p99 after | failed in 30 s", kills),
            "![The p99 of each second around the kill](pictures/ycsb.svg)",
        ]
    )


def load(part: Part) -> str:
    sizes = part["sizes"]
    return (
        f"{sizes['keys']:,} keys, 128 in flight, {sizes['seconds']} s measured. "
        f"{failures(part['rows'])}"
    )


def api_rates(part: Part) -> str:
    cells: dict[str, list[str]] = {}
    # Each store's puts are measured before its gets.
    for row in part["rows"]:
        own = cells.setdefault(API_TARGETS.get(row["name"]) or row["name"], [])
        own += [rate(row["per_second"]), milliseconds(row["p99_us"])]
    rows = [[name, *own] for name, own in cells.items()]
    return f"{load(part)}\n\n" + table("store | puts/s | p99 | gets/s | p99", rows)


def api_items(part: Part) -> str:
    sizes, calls = part["sizes"], part["rows"]
    names = {"quoit": "Quoit", "peer": calls[0]["peer_name"]}
    rows = [[name, *(rate(it[store]) for it in calls)] for store, name in names.items()]
    headings = " | ".join(["calls/s", *(it["name"] for it in calls)])
    return (
        f"{sizes['peer_keys']:,} items, {sizes['seconds']} s measured.\n\n"
    ) + table(headings, rows)


def tracked_rates(part: Part) -> str:
    rows = [
        [
            row["name"],
            rate(row["per_second"]),
            milliseconds(row["p99_us"]),
            f"{row['lag']['max_ms']:,} ms" if row["lag"] else "",
        ]
        for row in part["rows"]
    ]
    headings = "the table has | puts/s | p99 | greatest lag"
    return f"{load(part)}\n\n{table(headings, rows)}"


def transactions(part: Part) -> str:
    sizes = part["sizes"]
    names = {
        "cas": "compare-and-set of one key",
        "spread": "transaction",
        "busy": f"transaction: {CLIENTS} in flight, {ACCOUNTS} keys",
    }
    rows = [
        [names[row["name"]], rate(row["per_second"]), milliseconds(row["p99_us"])]
        for row in part["rows"]
        if "name" in row
    ]
    beside = [
        [name, rate(row["per_second"]), milliseconds(row["write_p99_us"])]
        for name, row in stores(part)
    ]
    return "\n\n".join(
        [
            load(part),
            table("operation | operations/s | p99", rows),
            f"Beside etcd by gRPC, with {sizes['peer_keys']:,} keys and no conflicts:",
            table("store | transactions/s | p99", beside),
        ]
    )


TABLES: dict[str, Callable[[Part], str]] = {
    "ycsb": ycsb,
    "api-rates": api_rates,
    "api-items": api_items,
    "tracked-rates": tracked_rates,
    "transactions": transactions,
}


def replace_block(page: str, name: str, text: str) -> str:
    begin, end = f"<!-- measured: {name} -->", "<!-- end -->"
    block = re.compile(f"{begin}.*?{end}", re.DOTALL)
    page, count = block.subn(lambda _: f"{begin}\n\n{text}\n\n{end}", page)
    if count != 1:
        raise SystemExit(f"the page must have {begin} once, and {end} after it")
    return page


def write(results: Results, source: Path, folder: Path) -> None:
    """Writes the page `source` with the results, and the plots, into `folder`."""
    page = replace_block(source.read_text(), "conditions", conditions(results))
    for name, render in TABLES.items():
        page = replace_block(page, name, render(results[name]))
    (folder / source.name).write_text(page)
    pictures = folder / "pictures"
    pictures.mkdir(exist_ok=True)
    (pictures / "peers.svg").write_text(plots.bars(results["ycsb"]))
    (pictures / "ycsb.svg").write_text(plots.kill(results["ycsb"]))
