"""Runs programs of the host, waits for conditions, and reports results."""

import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

# The folder with the files that are tested.
CONTAINERS = Path(__file__).resolve().parent.parent
# Deadline of every wait. It only ends a test that hangs: no test fails for being slow.
DEADLINE_SECONDS = 240

T = TypeVar("T")
_began = time.monotonic()


class Failure(Exception):
    """The product has not done what the test expects."""


@dataclass(frozen=True)
class Folders:
    # Deleted after the test.
    scratch: Path
    logs: Path


def say(text: str) -> None:
    print(f"{time.monotonic() - _began:4.0f} s  {text}")


def expect(condition: object, text: str) -> None:
    if not condition:
        raise Failure(text)


def run(*command: str | Path, stdin: str = "") -> str:
    """Returns the output of a command that must succeed."""
    ended = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=DEADLINE_SECONDS, check=False)
    expect(ended.returncode == 0, f"{' '.join(map(str, command))}: {ended.stdout}{ended.stderr}")
    return ended.stdout


def start(log: Path, *command: str | Path) -> subprocess.Popen[bytes]:
    with log.open("ab") as output:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)


def wait_for(what: str, look: Callable[[], T | None]) -> T:
    """Returns the first result of `look` that is true."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not (found := look()):
        expect(time.monotonic() < deadline, f"waited in vain for {what}")
        time.sleep(0.2)
    return found
