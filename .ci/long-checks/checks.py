"""The long checks. Each consists of pieces, which are the commands that pass or fail."""

import hashlib
import math
import re
import shutil
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import processes
import programs
from processes import TOP, Command, output
from programs import FOLDER, SIMULATOR, SUITE

WIDE_SEEDS = 50_000
SEEDS_OF_EACH_KIND = 500
FURTHER_SEEDS = 10_000
SEEDS_OF_A_PIECE = 100
SUITE_SECONDS = 3 * 3600
FUZZ_SECONDS = 120
LOAD_SECONDS = 140 * 60
# A piece counts as hung after this many seconds: of the processor for the simulator, and beyond its own time for the suite.
HUNG_SECONDS = 1800


@dataclass(frozen=True)
class Piece:
    name: str
    command: Command
    # Number of seeds, tests and so on that the piece stands for.
    count: int = 1
    # An option of the command that takes a folder for its files. They are kept only after a failure.
    folder_option: str | None = None

    def run(self, log: Path) -> tuple[bool, int]:
        """Returns whether the piece has passed, and its duration in seconds."""
        began, folder = time.monotonic(), log.with_suffix("")
        # An interrupted run has left these.
        log.unlink(missing_ok=True)
        shutil.rmtree(folder, ignore_errors=True)
        if self.folder_option:
            folder.mkdir(parents=True)
        passed = processes.run(
            [
                *self.command,
                *([f"{self.folder_option}={folder}/"] if self.folder_option else []),
            ],
            log,
        )
        if passed:
            shutil.rmtree(folder, ignore_errors=True)
        return passed, round(time.monotonic() - began)


@dataclass(frozen=True)
class Check:
    unit: str
    # Builds what the pieces need, and returns the commit.
    build: Callable[[], str]
    # Without its programs, a check may not know its pieces yet.
    pieces: Callable[[], list[Piece]]


def first_seed() -> int:
    """The first of 100,000 seeds that nobody has used. They follow from the time of the first call."""
    file = FOLDER / "first-seed"
    if not file.exists():
        FOLDER.mkdir(parents=True, exist_ok=True)
        file.write_text(str(int(time.time()) * 100_000))
    return int(file.read_text())


def simulate(first: int, count: int, kind: str | None = None) -> list[Piece]:
    # With the policy `idle`, the simulator never delays a real node.
    run: Command = [
        "chrt",
        "--idle",
        "0",
        "prlimit",
        f"--cpu={HUNG_SECONDS}",
        SIMULATOR,
        "run",
        "--keep-going",
    ]
    selection = [f"--kind={kind}"] if kind else []
    return [
        Piece(
            f"{kind or 'wide'}-{seed}",
            [*run, *selection, f"--from={seed}", f"--seeds={SEEDS_OF_A_PIECE}"],
            SEEDS_OF_A_PIECE,
        )
        for seed in range(first, first + count, SEEDS_OF_A_PIECE)
    ]


def kinds() -> list[Piece]:
    if not SIMULATOR.exists():
        return []
    refusal = subprocess.run(
        [SIMULATOR, "run", "--kind=?"], capture_output=True, text=True, check=False
    ).stderr
    names = refusal.partition("the kinds are [")[2].partition("]")[0].split(", ")
    return [
        piece
        for name in names
        for piece in simulate(first_seed(), SEEDS_OF_EACH_KIND, name.lower())
    ]


def further() -> list[Piece]:
    """Each build of the simulator has seeds of its own. So after a fix, the earlier results do not count."""
    if not SIMULATOR.exists():
        return []
    digest = hashlib.sha256(SIMULATOR.read_bytes()).digest()
    return simulate(int.from_bytes(digest[:5]) * FURTHER_SEEDS, FURTHER_SEEDS)


def real_nodes(name: str, seconds: int, *arguments: str | Path) -> Piece:
    limit = ["timeout", "--foreground", "--signal=KILL", str(seconds + HUNG_SECONDS)]
    return Piece(
        name, [*limit, SUITE, *arguments, f"--time={seconds}"], folder_option="--out"
    )


def suite() -> list[Piece]:
    if not SUITE.exists():
        return []
    tests = re.findall(
        r"^  --workload (\S+) --nemesis (\S+)(.*)$", output(SUITE, "list"), re.MULTILINE
    )
    seconds = math.ceil(SUITE_SECONDS / len(tests))
    pieces = []
    for workload, nemesis, placing in tests:
        # Splits end at 8 shards.
        options = [f"--shards={2 if nemesis == 'split' else 4}", *placing.split()]
        options += [f"--old={programs.OLD_NODE}"] if nemesis == "upgrade" else []
        test = ["test", f"--workload={workload}", f"--nemesis={nemesis}", *options]
        pieces.append(real_nodes(f"{workload}-{nemesis}", seconds, *test))
    return pieces + [
        real_nodes(f"story-{number}", seconds, "stories", f"--only={number}")
        for number in range(1, 6)
    ]


def fuzz() -> list[Piece]:
    folder = TOP / "node" / "fuzz"
    limits = [
        f"-max_total_time={FUZZ_SECONDS}",
        "-max_len=4096",
        "-malloc_limit_mb=32",
        "-timeout=30",
    ]
    pieces = []
    for target in sorted(path.stem for path in (folder / "fuzz_targets").glob("*.rs")):
        # libFuzzer adds its new inputs to the first folder.
        found = FOLDER / "corpus" / target
        found.mkdir(parents=True, exist_ok=True)
        inputs: Command = [
            found,
            folder / "corpus" / target,
            f"-dict={folder / 'words.dict'}",
        ]
        pieces.append(
            Piece(
                target,
                [programs.FUZZERS / target, *inputs, *limits],
                folder_option="-artifact_prefix",
            )
        )
    return pieces


CHECKS = {
    "seeds": Check(
        "wide seeds", programs.simulator, lambda: simulate(first_seed(), WIDE_SEEDS)
    ),
    "kinds": Check("seeds of all kinds", programs.simulator, kinds),
    "suite": Check("tests and stories", programs.both_nodes, suite),
    "fuzz": Check("fuzz targets", programs.fuzzers, fuzz),
    "load": Check(
        "steady load",
        programs.node,
        lambda: [real_nodes("steady", LOAD_SECONDS, "stories", "--only=6")],
    ),
    "engine": Check(
        "runs under a container engine",
        programs.commit,
        lambda: [Piece("podman", [".ci/engine.sh"])],
    ),
    "tests": Check(
        "runs of the README's tests",
        programs.commit,
        lambda: [Piece("five", [".ci/long-checks/tests.sh"], 5)],
    ),
    "further": Check("wide seeds after the last fix", programs.simulator, further),
}
