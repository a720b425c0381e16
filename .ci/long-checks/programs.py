"""Builds the programs of the long checks. Each function returns the commit that it has built.

The checks run copies, so you can go on editing and building meanwhile.
"""

import os
import shutil
import threading
from collections.abc import Mapping
from functools import cache
from pathlib import Path

import processes
from processes import TOP, BuildError, Command, output

# The release from which the rolling upgrades begin.
PREVIOUS_RELEASE = "0a4fcc58"

TARGET = TOP / os.environ.get("CARGO_TARGET_DIR", "target")
FOLDER = TARGET / "long"
PROGRAMS = FOLDER / "programs"
SIMULATOR = PROGRAMS / "quoit-simulations"
SUITE = PROGRAMS / "quoit-jepsen"
OLD_NODE = PROGRAMS / f"quoit-{PREVIOUS_RELEASE}"
HOST = output("rustc", "--print", "host-tuple")
FUZZERS = FOLDER / "fuzz" / HOST / "release"

# The simulator is optimised as a whole, and keeps the checks of the quick build.
SIMULATOR_PROFILE = [
    'lto="thin"',
    "debug=false",
    "overflow-checks=true",
    "package.quoit-session.debug-assertions=true",
]
# Number of seeds from which the compiler learns which code of the simulator runs often.
TRAINING_SEEDS = 60

node_lock = threading.Lock()


def commit() -> str:
    return output("git", "describe", "--always", "--dirty", "--exclude=*")


def make(
    name: str, command: Command, environment: Mapping[str, str] | None = None
) -> None:
    log = FOLDER / "logs" / f"build-{name}.log"
    if processes.is_stopped() or not processes.run(command, log, environment):
        raise BuildError(
            "interrupted"
            if processes.is_stopped()
            else f"a build has FAILED: see {log}"
        )


def install(built: Path, program: Path) -> None:
    PROGRAMS.mkdir(parents=True, exist_ok=True)
    # A program that runs cannot be written, but it can be replaced.
    shutil.copy2(built, program.with_suffix(".new"))
    program.with_suffix(".new").replace(program)


def node() -> str:
    """The release build of `quoit`, and the consistency suite."""
    with node_lock:
        return build_node()


@cache
def build_node() -> str:
    built = commit()
    make("node", [".ci/tools.sh"])
    make(
        "node",
        [
            "cargo",
            "build",
            "--release",
            "--package=quoit-node",
            "--package=quoit-jepsen",
        ],
    )
    for name in ("quoit", "quoit-jepsen"):
        install(TARGET / "release" / name, PROGRAMS / name)
    return built


def both_nodes() -> str:
    """The same, and `quoit` of the previous release."""
    built = node()
    if not OLD_NODE.exists():
        sources = FOLDER / PREVIOUS_RELEASE
        shutil.rmtree(sources, ignore_errors=True)
        make("old", ["git", "clone", "--quiet", "--no-checkout", TOP, sources])
        make("old", ["git", "-C", sources, "checkout", "--quiet", PREVIOUS_RELEASE])
        make(
            "old",
            [
                "env",
                "-C",
                sources,
                "cargo",
                "build",
                "--release",
                "--package=quoit-node",
                "--target-dir=target",
            ],
        )
        install(sources / "target" / "release" / "quoit", OLD_NODE)
        shutil.rmtree(sources)
    return built


@cache
def simulator() -> str:
    """The simulator, with profile-guided optimisation. That saves hours, and the counts also serve later commits."""
    built = commit()
    folder = FOLDER / "simulator"
    program = folder / HOST / "symbols" / "quoit-simulations"
    counts = folder / "counts.profdata"
    # With --target, build scripts and macros do not get the options.
    build: Command = [
        *(
            "cargo",
            "build",
            "--profile=symbols",
            "--package=quoit-simulations",
            f"--target={HOST}",
            "--target-dir",
            folder,
        ),
        *(f"--config=profile.symbols.{setting}" for setting in SIMULATOR_PROFILE),
    ]
    if not counts.exists():
        profdata = Path(
            output("rustc", "--print", "sysroot"),
            "lib/rustlib",
            HOST,
            "bin/llvm-profdata",
        )
        if not profdata.exists():
            make("simulator", ["rustup", "component", "add", "llvm-tools"])
        make(
            "simulator",
            build,
            {"CARGO_ENCODED_RUSTFLAGS": f"-Cprofile-generate={folder / 'counts'}"},
        )
        make("simulator", [program, "run", "--hashes", f"--seeds={TRAINING_SEEDS}"])
        make("simulator", [profdata, "merge", "-o", counts, folder / "counts"])
    make("simulator", build, {"CARGO_ENCODED_RUSTFLAGS": f"-Cprofile-use={counts}"})
    install(program, SIMULATOR)
    return built


def fuzzers() -> str:
    """The fuzz targets, with libFuzzer and AddressSanitizer."""
    built = commit()
    tool = FOLDER / "tools" / "bin" / "cargo-fuzz"
    if not tool.exists():
        make(
            "fuzz",
            [
                "cargo",
                "install",
                "cargo-fuzz",
                "--locked",
                "--debug",
                "--root",
                FOLDER / "tools",
            ],
        )
    make(
        "fuzz",
        [tool, "build", "--fuzz-dir=node/fuzz", "--target-dir", FOLDER / "fuzz"],
        {"RUSTC_BOOTSTRAP": "1"},
    )
    return built
