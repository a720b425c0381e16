"""Measures one table alone, and beside another one that has a limit."""

from collections.abc import Iterator
from statistics import median

from cluster import Cluster, Figures, output_of, run, running
from results import Row, Sizes

# The rate of the measured table, and the limit of the other one, per second.
RATE, LIMIT = 2000, 1000
# What the limited table is offered in each row.
OFFERS = [0, LIMIT, 10 * LIMIT]
TURNS = 5


def latencies(cluster: Cluster, sizes: Sizes) -> Iterator[Row]:
    """The rows take turns, and each has the medians of its turns."""
    for table in ("bench", "tenant"):
        cluster.load(sizes.peer_keys, table)
    run([*cluster.client, "tables", "alter", "tenant", f"--max-rate={LIMIT}"])
    options = (
        f"--workload=a --distribution=uniform --keys={sizes.peer_keys} "
        f"--warm-up={sizes.warm_up} --seconds={2 * sizes.turn}"
    )
    turns = [[turn(cluster, options, it) for it in OFFERS] for _ in range(TURNS)]
    for at, offered in enumerate(OFFERS):
        yield {
            "offered": offered,
            "done": median(it[at][1] for it in turns),
            "p99_us": median(it[at][0].p99_us for it in turns),
            "errors": sum(it[at][0].errors for it in turns),
        }


def turn(cluster: Cluster, options: str, offered: int) -> tuple[Figures, float]:
    """Returns the figures of the measured table, and the rate of the limited one."""
    with running(cluster.bench_command(f"{options} --rate={RATE}")) as measured:
        flood = f"{options} --table=tenant --rate={offered} --in-flight=4096"
        done = cluster.bench(flood).per_second if offered else 0
        return Figures.parse(output_of(measured)), done
