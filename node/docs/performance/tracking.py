"""Measures what a feed or an index costs a put."""

import json
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import asdict

from cluster import POLL_SECONDS, Cluster, Figures, MeasurementError, run, running
from results import Row, Sizes

# The name of each row, and its options for `quoit bench`.
KINDS = [("neither", ""), ("a feed", "--feed"), ("one global index", "--index")]
DOCUMENTS = "--workload=put --table=documents --policy=register --documents"
LOAD = "--load --operations=1 --idempotent"
CATCH_UP_TIMEOUT_SECONDS = 600


def rates(start: Callable[[ExitStack], Cluster], sizes: Sizes) -> Iterator[Row]:
    """Measures each kind of table in a new cluster, without others' compactions."""
    for name, tracking in KINDS:
        options = f"{DOCUMENTS} --keys={sizes.keys} {tracking}"
        with ExitStack() as stack:
            cluster = start(stack)
            # After the load, each put has an old value, and an old entry to delete.
            cluster.bench(f"{options} {LOAD}")
            catch_up_seconds = catch_up(cluster)
            cluster.wait_until_idle()
            times = f"--warm-up={sizes.warm_up} --seconds={sizes.seconds}"
            output = run(cluster.bench_command(f"{options} --in-flight=128 {times}"))
        lag = json.loads(output)["results"]["lag"]
        row = {"name": name, "lag": lag, "catch_up_after_load_s": catch_up_seconds}
        yield row | asdict(Figures.parse(output))


def catch_up(cluster: Cluster) -> float:
    """Waits until no table has a lag, and returns the seconds that this took."""
    began = time.monotonic()
    while time.monotonic() < began + CATCH_UP_TIMEOUT_SECONDS:
        # A large lag is a problem, for which the command has another exit code.
        with running([*cluster.client, "--json", "status"]) as status:
            tables = json.loads(status.communicate()[0]).get("tracked_tables", [])
        if all(table["lag_ms"] == 0 for table in tables):
            return round(time.monotonic() - began, 1)
        time.sleep(POLL_SECONDS)
    raise MeasurementError("the events of the load are not published")
