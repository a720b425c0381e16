"""The measurements. Each part yields the rows of one table, as they are measured."""

import json
import re
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import dynamodb
import items
import tracking
import transactions
from cluster import Cluster, MeasurementError, run
from results import Row, Sizes

# Each of Quoit's tables is measured next to its closest peer.
YCSB_STORES = ["quoit-register", "etcd", "quoit", "cassandra", "cassandra-periodic"]
CASSANDRA_POM = Path(__file__).parents[3] / "client/cli/compare/cassandra/pom.xml"


@dataclass(frozen=True)
class Setup:
    """What the parts measure, and where."""

    sizes: Sizes
    program: Path
    # The program quoit-compare, if a part needs it.
    compare: Path | None
    data: Path
    port: int

    def cluster(self, stack: ExitStack) -> Cluster:
        return Cluster(stack, self.program, self.data, self.port)

    def run_compare(self, store: str, option: str) -> list[Row]:
        sizes = self.sizes
        warm_up = {
            "cassandra": sizes.cassandra_warm_up,
            "cassandra-periodic": sizes.cassandra_warm_up // 2,
        }.get(store, sizes.peer_warm_up)
        command = [str(self.compare), f"--quoit={self.program}"]
        command += [f"--only={store}", option, "--json", "--no-warm-up-check"]
        command += [f"--warm-up={warm_up}", f"--seconds={sizes.peer_seconds}"]
        output = run([*command, f"--keys={sizes.peer_keys}"], TMPDIR=str(self.data))
        return [json.loads(line) for line in output.splitlines()]


def ycsb(setup: Setup) -> Iterator[Row]:
    """A row for each store, with the figures of each mix under the mix's name."""
    option = f"--ycsb={setup.sizes.paced_rate}"
    for row, lines in each_store(setup, YCSB_STORES, option):
        yield row | {it["mix"]: it for it in lines}


def each_store(
    setup: Setup, stores: list[str], option: str
) -> Iterator[tuple[Row, list[Row]]]:
    """Runs the comparison once for each store. A store that fails stops no other.

    Yields the store with its version, and the lines that the comparison has printed.
    """
    failures = []
    for store in stores:
        try:
            version = version_of(store.partition("-")[0])
            lines = setup.run_compare(store, option)
        except (MeasurementError, OSError) as error:
            failures.append(f"{store}: {error}")
            continue
        yield {"store": store, "version": version}, lines
    if failures:
        raise MeasurementError("\n".join(failures))


def version_of(peer: str) -> str:
    if peer == "cassandra":
        return str(re.findall("<version>(.*?)<", CASSANDRA_POM.read_text())[-1])
    if peer == "etcd":
        return str(re.findall(r"\d+\.\d+\.\d+", run(["etcd", "--version"]))[0])
    return ""


def api_rates(setup: Setup) -> Iterator[Row]:
    with ExitStack() as stack:
        yield from dynamodb.rates(stack, setup.cluster(stack), setup.sizes)


def api_items(setup: Setup) -> Iterator[Row]:
    with ExitStack() as stack:
        yield from items.rates(stack, setup.cluster(stack), setup.sizes)


def tracked_rates(setup: Setup) -> Iterator[Row]:
    return tracking.rates(setup.cluster, setup.sizes)


def transaction_rates(setup: Setup) -> Iterator[Row]:
    with ExitStack() as stack:
        yield from transactions.rates(setup.cluster(stack), setup.sizes)
    stores = ["etcd", "quoit-register"]
    for row, [figures] in each_store(setup, stores, "--mix=transactions"):
        yield row | {
            "per_second": round(figures["per_second"], 1),
            "write_p99_us": figures["write_us"][1],
            "errors": figures["errors"],
        }


PARTS: dict[str, Callable[[Setup], Iterator[Row]]] = {
    "ycsb": ycsb,
    "api-rates": api_rates,
    "api-items": api_items,
    "tracked-rates": tracked_rates,
    "transactions": transaction_rates,
}
