"""Runs commands so that an interruption ends all of them, with their children."""

import os
import signal
import subprocess
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

Command = Sequence[str | Path]

TOP = Path(__file__).resolve().parents[2]
# How long processes may clean up after SIGTERM, in seconds.
GRACE_SECONDS = 3

stopped = threading.Event()


class BuildError(Exception):
    """A program that a check needs is missing."""


def stop_all() -> None:
    stopped.set()


def is_stopped() -> bool:
    return stopped.is_set()


def run(
    command: Command, log: Path, environment: Mapping[str, str] | None = None
) -> bool:
    """Appends the command and its output to the log. Returns whether the command has succeeded."""
    log.parent.mkdir(parents=True, exist_ok=True)
    with log.open("a") as file:
        print("$", *command, file=file, flush=True)
        process = subprocess.Popen(
            command,
            cwd=TOP,
            env={**os.environ, **(environment or {})},
            stdin=subprocess.DEVNULL,
            stdout=file,
            stderr=file,
            process_group=0,
        )
    while not is_stopped():
        with suppress(subprocess.TimeoutExpired):
            return process.wait(1) == 0
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGTERM)
        with suppress(subprocess.TimeoutExpired):
            process.wait(GRACE_SECONDS)
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
    return False


def output(*command: str | Path) -> str:
    return subprocess.run(
        command, cwd=TOP, check=True, capture_output=True, text=True
    ).stdout.strip()
