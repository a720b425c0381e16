"""A temporary cluster of Quoit on loopback, and the commands that measure it."""

import itertools
import json
import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

NODES = 3
START_TIMEOUT_SECONDS = 60
STOP_TIMEOUT_SECONDS = 30
# Nodes that use less than this part of a core have no flush or compaction running.
IDLE_CORES = 0.25
IDLE_TIMEOUT_SECONDS = 10
POLL_SECONDS = 0.5
# Variables such as QUOIT_STORAGE_POLL_US would change the settings of the nodes.
ENVIRONMENT = {
    name: value
    for name, value in os.environ.items()
    if not name.startswith(("QUOIT_", "MIMALLOC_"))
} | {"AWS_EC2_METADATA_DISABLED": "true"}
# Every run needs a seed of its own. Otherwise it would use the keys of the run
# before, which are in the caches.
SEEDS = itertools.count(1)


class MeasurementError(Exception):
    """A program has failed, or has not become ready."""


@dataclass(frozen=True)
class Figures:
    """The results of one run of `quoit bench`."""

    per_second: float
    p50_us: float
    p99_us: float
    errors: int

    @staticmethod
    def parse(output: str) -> "Figures":
        results = json.loads(output)["results"]
        kinds = results["operations"]
        # Only a workload with several kinds of operations has a sum.
        total = kinds.get("all") or next(iter(kinds.values()))
        return Figures(
            per_second=round(total["per_second"], 1),
            p50_us=total["latency_us"]["p50"],
            p99_us=total["latency_us"]["p99"],
            errors=sum(results["errors"].values()),
        )


@contextmanager
def running(command: list[str], **variables: str) -> Iterator["subprocess.Popen[str]"]:
    """Starts a program, and stops it at the end. Its output is for `communicate`."""
    with subprocess.Popen(
        command,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        env=ENVIRONMENT | variables,
    ) as process:
        try:
            yield process
        finally:
            stop(process)


def stop(process: "subprocess.Popen[str]") -> None:
    # Not SIGKILL at once: `quoit up` and the comparison first stop their servers.
    process.terminate()
    try:
        process.wait(STOP_TIMEOUT_SECONDS)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


def output_of(process: "subprocess.Popen[str]", timeout: float | None = None) -> str:
    """Waits until a program has ended with success, and returns its output."""
    output, errors = process.communicate(timeout=timeout)
    if process.returncode != 0:
        raise MeasurementError(f"{process.args!r} has failed: {errors[-2000:]}")
    return output


def run(command: list[str], timeout: float | None = None, **variables: str) -> str:
    with running(command, **variables) as process:
        return output_of(process, timeout)


class Cluster:
    """The nodes of `quoit up`. They stop, and their data is deleted, with `stack`."""

    up_options: tuple[str, ...] = ()

    def __init__(
        self, stack: ExitStack, program: Path, data: Path, port: int, **variables: str
    ) -> None:
        self.variables = variables
        self.stack, self.program, self.port = stack, str(program), port
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=data)))
        self.nodes_folder = self.folder / "nodes"
        self.client = [self.program, "--client", str(self.nodes_folder / "client")]
        self.up = self.start(
            "up", f"--dir={self.nodes_folder}", f"--base-port={port}", *self.up_options
        )
        self.wait_until(
            self.up, lambda: run([*self.client, "status"]).startswith("no problems")
        )

    def start(
        self, command: str, *arguments: str, program: str = ""
    ) -> "subprocess.Popen[str]":
        """Starts a program that runs as long as the cluster."""
        log = self.stack.enter_context((self.folder / f"{command}.log").open("a"))
        process = subprocess.Popen(
            [program or self.program, command, *arguments],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            text=True,
            env=ENVIRONMENT | self.variables,
        )
        self.stack.callback(stop, process)
        return process

    def wait_until(
        self, process: "subprocess.Popen[str]", is_ready: Callable[[], bool]
    ) -> None:
        """Waits until a program is ready, as long as it runs."""
        deadline = time.monotonic() + START_TIMEOUT_SECONDS
        reason = "no answer"
        while process.poll() is None and time.monotonic() < deadline:
            time.sleep(POLL_SECONDS)
            try:
                if is_ready():
                    return
            except MeasurementError as error:
                reason = str(error)
        log = "".join(file.read_text()[-2000:] for file in self.folder.glob("*.log"))
        raise MeasurementError(f"{process.args!r} is not ready ({reason}):\n{log}")

    def bench_command(self, options: str) -> list[str]:
        seed = f"--seed={next(SEEDS)}"
        return [*self.client, "--json", "bench", seed, *options.split()]

    def bench(self, options: str) -> Figures:
        return Figures.parse(run(self.bench_command(options)))

    def invite(self) -> "subprocess.Popen[str]":
        """Starts a further node, and waits until the node has asked to join."""
        files = self.folder / "invited"
        files.mkdir()
        (files / "quoit.toml").write_text(
            f'[node]\nname = "n{NODES + 1}"\nrack = "r4"\ndata_directory = "data"\n'
            f'listen = "127.0.0.1:{self.port + NODES}"\n'
            f'[cluster]\ncontacts = ["127.0.0.1:{self.port}"]\n'
            f'[tls]\nsecret_file = "{self.nodes_folder.resolve()}/secret"\n'
        )
        node = self.start("serve", f"--config={files / 'quoit.toml'}")
        plan = [*self.client, "--json", "plan"]
        self.wait_until(node, lambda: bool(json.loads(run(plan))["staged"]))
        return node

    def nodes(self) -> Iterator[list[str]]:
        """The fields after the name in /proc/PID/stat, for each initial node."""
        for stat in Path("/proc").glob("[0-9]*/stat"):
            try:
                fields = stat.read_text(errors="replace").rpartition(")")[2].split()
            except OSError:
                continue  # The process has just ended.
            if fields[1:2] == [str(self.up.pid)]:
                yield fields

    def processor_seconds(self) -> float:
        ticks = sum(int(fields[11]) + int(fields[12]) for fields in self.nodes())
        return ticks / os.sysconf("SC_CLK_TCK")

    def wait_until_idle(self) -> None:
        """Gives the flushes and compactions of earlier writes some time to end."""
        deadline = time.monotonic() + IDLE_TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            before = self.processor_seconds()
            time.sleep(POLL_SECONDS)
            if self.processor_seconds() - before < IDLE_CORES * POLL_SECONDS:
                return
