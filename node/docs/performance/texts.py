"""How the page writes numbers, tables and the names of stores."""

from results import Part, Row

STORES = {
    "quoit": "Quoit, `latest`",
    "quoit-register": "Quoit, `register`",
    "cassandra": "Cassandra {}, `batch`",
    "cassandra-periodic": "Cassandra {}, `periodic`",
    "etcd": "etcd {}",
}
# The names in the results, and the titles in the plot.
MIXES = {
    "A": "A: 50 % reads",
    "B": "B: 95 % reads",
    "C": "C: only reads",
    "compare-and-set": "Compare-and-set",
}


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


def stores(part: Part) -> list[tuple[str, Row]]:
    """The stores that were measured, with their names, in the order of the page."""
    measured = {row["store"]: row for row in part["rows"] if "store" in row}
    return [
        (name.format(row["version"]), row)
        for store, name in STORES.items()
        if (row := measured.get(store))
    ]
