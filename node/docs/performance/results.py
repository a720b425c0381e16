"""The file of results: for each part its rows, and how and where they were measured."""

import json
import os
import platform
import re
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, TypedDict

from cluster import run

Row = dict[str, Any]


@dataclass(frozen=True)
class Sizes:
    """Numbers of keys, and durations in seconds."""

    keys: int = 100_000
    warm_up: int = 2
    seconds: int = 8
    # The sizes with "peer" are for the comparisons with other stores.
    peer_keys: int = 5_000
    peer_warm_up: int = 8
    peer_seconds: int = 15
    cassandra_warm_up: int = 600
    # Operations a second that all stores can carry.
    paced_rate: int = 500

    def longer(self, factor: int) -> "Sizes":
        return replace(
            self,
            warm_up=self.warm_up * factor,
            seconds=self.seconds * factor,
            peer_warm_up=self.peer_warm_up * factor,
            peer_seconds=self.peer_seconds * factor,
        )


TRIAL_SIZES = Sizes(
    keys=1_000,
    warm_up=1,
    seconds=1,
    peer_keys=200,
    peer_warm_up=0,
    peer_seconds=1,
    cassandra_warm_up=1,
)


class Part(TypedDict):
    commit: str
    date: str
    host: str
    sizes: dict[str, Any]
    rows: list[Row]


Results = dict[str, Part]


def load(file: Path) -> Results:
    results: Results = json.loads(file.read_text()) if file.exists() else {}
    return results


def save(results: Results, file: Path) -> None:
    """Replaces the file in one step, so that an interruption does not damage it."""
    new = file.with_suffix(".new")
    new.write_text(json.dumps(results, indent=1, sort_keys=True) + "\n")
    new.replace(file)


def today() -> str:
    return datetime.now(UTC).date().isoformat()


def commit_of(program: Path) -> str:
    """The commit from which a program was built, or else all of its version."""
    version = run([str(program), "--version"]).strip()
    found = re.search(r"\(([^)]+)\)", version)
    return found[1] if found else version


def describe_host(data: Path) -> str:
    processors = Path("/proc/cpuinfo").read_text()
    found = re.search(r"model name\s*: (.+)", processors)
    model = found[1] if found else platform.machine()
    kind = "virtual cores" if " hypervisor" in processors else "cores"
    cores = f"{len(os.sched_getaffinity(0))} {kind}"
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    kernel = ".".join(re.findall(r"\d+", platform.release())[:2])
    file_system = run(["df", "--output=fstype", str(data)]).split()[-1]
    return f"{cores} ({model}), {memory:.0f} GiB, Linux {kernel}, {file_system}"
