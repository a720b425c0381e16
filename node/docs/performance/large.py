"""Usage: large.py PROGRAM FOLDER [KEYS]

Repairs, refills, grows and thins out a cluster with far more data than memory, under
load. Prints a row of a table for each step. FOLDER needs 30 GB of free space.
"""

import json
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

from cluster import Cluster, Figures, MeasurementError, output_of, run, running, stop

KEYS = 20_000_000
PORT = 26101
HTTP_PORT = PORT + 100
SETTINGS = {"QUOIT_LIMITS_MEMORY_MIB": "200", "QUOIT_REPAIR_HINT_MIB": "0"}
LOAD = "--workload=a --distribution=uniform --rate=500 --warm-up=0"
DOWN_SECONDS = 30
STEP_SECONDS_MAX = 3600
BATCH_KEYS = 1000
HTTP = build_opener(ProxyHandler({}))


def wait_for(is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + STEP_SECONDS_MAX
    while not is_done():
        if time.monotonic() > deadline:
            raise MeasurementError("a step has not ended")
        time.sleep(0.2)


class LargeCluster(Cluster):
    """Nodes that this script starts and stops one by one."""

    up_options = ("--vnodes=64",)

    def __init__(self, stack: ExitStack, program: Path, data: Path, keys: int) -> None:
        super().__init__(stack, program, data, PORT, **SETTINGS)
        stop(self.up)
        self.keys = keys
        self.servers: dict[int, subprocess.Popen[str]] = {}

    def data(self) -> str:
        return f"--keys={self.keys} --value-bytes=100"

    def serve(self, *nodes: int) -> None:
        for node in nodes:
            config = self.nodes_folder / f"n{node}" / "quoit.toml"
            self.servers[node] = self.start("serve", f"--config={config}")
        wait_for(lambda: all(map(self.is_whole, nodes)))

    def is_whole(self, node: int) -> bool:
        try:
            HTTP.open(f"http://127.0.0.1:{HTTP_PORT + node - 1}/readyz?full").close()
        except OSError:
            return False
        return True

    def counts(self, file: str, name: str) -> list[int]:
        """A number from a file in /proc, for each node."""
        files = (Path(f"/proc/{it.pid}/{file}") for it in self.servers.values())
        return [int(it.read_text().split(f"{name}:")[1].split()[0]) for it in files]

    def moved_mib(self) -> list[int]:
        return [sum(self.counts("io", name)) >> 20 for name in ("rchar", "wchar")]

    @contextmanager
    def step(self, name: str) -> Iterator[None]:
        """Runs the load during a step, and prints the step's row."""
        options = f"{LOAD} {self.data()} --seconds={STEP_SECONDS_MAX}"
        with running(self.bench_command(options)) as bench:
            time.sleep(1)
            began, before = time.monotonic(), self.moved_mib()
            yield
            seconds = time.monotonic() - began
            bench.send_signal(signal.SIGINT)
            clients = Figures.parse(output_of(bench))
        after = self.moved_mib()
        print(
            f"| {name} | {seconds:,.0f} s "
            f"| {after[0] - before[0]:,} | {after[1] - before[1]:,} "
            f"| {max(self.counts('status', 'VmHWM')) >> 10} "
            f"| {clients.p99_us / 1000:,.1f} ms | {clients.errors} |",
            flush=True,
        )


def load(cluster: LargeCluster) -> None:
    options = "--workload=put --w=all --load --in-flight=512 --operations=1"
    cluster.bench(f"{options} {cluster.data()} --timeout-ms=60000")


def miss_writes(cluster: LargeCluster) -> None:
    with cluster.step("the clients alone"):
        time.sleep(DOWN_SECONDS)
    stop(cluster.servers.pop(3))
    with cluster.step("a node is down"):
        time.sleep(DOWN_SECONDS)
    with cluster.step("it starts"):
        cluster.serve(3)
    with cluster.step("it is repaired without hints"):
        run([*cluster.client, "repair", "run", "--wait"], STEP_SECONDS_MAX)


def wipe(cluster: LargeCluster) -> None:
    stop(cluster.servers.pop(3))
    shutil.rmtree(cluster.nodes_folder / "n3" / "data")
    with cluster.step("a wiped node is refilled"):
        cluster.serve(3)


def grow(cluster: LargeCluster) -> None:
    cluster.servers[4] = cluster.invite()
    with cluster.step("a fourth node joins"):
        run([*cluster.client, "apply", "--wait"], STEP_SECONDS_MAX)


def delete(cluster: LargeCluster) -> None:
    # The load would write all keys anew if one with a round number were missing.
    numbers = range(5, cluster.keys, 10)
    url = f"http://127.0.0.1:{HTTP_PORT}/v1/tables/bench/batch"
    with cluster.step("a tenth of the keys is deleted"):
        for first in range(0, len(numbers), BATCH_KEYS):
            lines = "".join(
                f'{{"op":"delete","key":"key{number:012}"}}\n'
                for number in numbers[first : first + BATCH_KEYS]
            )
            headers = {"Content-Type": "application/x-ndjson"}
            with HTTP.open(Request(url, lines.encode(), headers)) as answers:
                if failed := [it for it in answers if json.loads(it)["status"] > 299]:
                    raise MeasurementError(f"a deletion has failed: {failed[0]}")


def main(program: str, folder: str, keys: str = str(KEYS)) -> None:
    with ExitStack() as stack:
        cluster = LargeCluster(stack, Path(program), Path(folder), int(keys))
        cluster.serve(1, 2, 3)
        for step in (load, wipe, miss_writes, grow, delete):
            step(cluster)


if __name__ == "__main__":
    if len(sys.argv) not in (3, 4):
        sys.exit(__doc__)
    main(*sys.argv[1:])
