#!/usr/bin/env python3
"""Measures all figures of performance.md, and rewrites its tables and its plots.

Builds the programs that are not given, and starts its own clusters on loopback. Each
part replaces its rows in results.json. The page is written only if all parts are of
one commit and one host. README.md, beside this script, names the other stores.

Needs Python 3.11. Check this folder with `ruff check`, `ruff format --check` and
`mypy --strict`.
"""

import argparse
import json
import shutil
import signal
import subprocess
import sys
import time
import traceback
from dataclasses import asdict
from pathlib import Path

import page
import results
from cluster import MeasurementError
from parts import PARTS, Setup
from results import Part

FOLDER = Path(__file__).resolve().parent
PAGE = FOLDER.with_suffix(".md")
REPOSITORY = FOLDER.parents[2]
WORK = REPOSITORY / "target" / "performance"
# Errors that end one part. The last two come from output that cannot be parsed.
FAILURES = (
    MeasurementError,
    subprocess.TimeoutExpired,
    OSError,
    EOFError,
    ValueError,
    LookupError,
)


def program_file(text: str) -> Path:
    if shutil.which(file := Path(text).resolve()) is None:
        raise argparse.ArgumentTypeError(f"{text} is not a program")
    return file


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--only",
        action="append",
        choices=[*PARTS, "page"],
        help="measure only this part; may be repeated; `page` measures nothing",
    )
    parser.add_argument(
        "--longer",
        type=int,
        default=1,
        metavar="FACTOR",
        help="multiply the measured times, and the warm-ups except Cassandra's",
    )
    parser.add_argument(
        "--program",
        type=program_file,
        metavar="FILE",
        help="use this program quoit, instead of building it",
    )
    parser.add_argument(
        "--compare",
        type=program_file,
        metavar="FILE",
        help="use this program quoit-compare, instead of building it",
    )
    parser.add_argument(
        "--data",
        type=Path,
        default=WORK,
        metavar="DIR",
        help="a folder on the disk to measure, with 20 GiB free "
        "(default: target/performance)",
    )
    parser.add_argument(
        "--port",
        type=int,
        default=17101,
        help="the first port; nodes use some of the next 200 (default: %(default)s)",
    )
    parser.add_argument(
        "--trial",
        type=Path,
        metavar="DIR",
        help="try the script with few keys and short times, and write into this folder",
    )
    arguments = parser.parse_args()
    if arguments.longer < 1:
        parser.error("--longer must be at least 1")
    return arguments


def build(package: str, name: str) -> Path:
    """Builds the default program of a folder, with the profile `release`."""
    target = WORK / f"build-{name}"
    options = [f"--manifest-path={package}/Cargo.toml", f"--target-dir={target}"]
    command = ["cargo", "build", "--release", "--locked", *options]
    subprocess.run(command, cwd=REPOSITORY, check=True)
    return target / "release" / name


def prepare(arguments: argparse.Namespace, names: list[str]) -> Setup:
    """Builds the programs that the parts `names` need."""
    compare = arguments.compare
    if compare is None and {"ycsb", "transactions"} & set(names):
        compare = build("client/cli/compare", "quoit-compare")
    sizes = results.TRIAL_SIZES if arguments.trial else results.Sizes()
    arguments.data.mkdir(parents=True, exist_ok=True)
    return Setup(
        sizes=sizes.longer(arguments.longer),
        program=arguments.program or build(".", "quoit"),
        compare=compare,
        data=arguments.data.resolve(),
        port=arguments.port,
    )


def measure(name: str, setup: Setup, file: Path) -> bool:
    """Measures one part, and prints its tables. Returns whether it has succeeded."""
    began = time.monotonic()
    part = Part(
        commit=results.commit_of(setup.program),
        date=results.today(),
        host=results.describe_host(setup.data),
        sizes=asdict(setup.sizes),
        rows=[],
    )
    try:
        for row in PARTS[name](setup):
            print(f"{name}: {json.dumps(row)}", flush=True)
            part["rows"].append(row)
    except FAILURES:
        traceback.print_exc()
        return False
    results.save(results.load(file) | {name: part}, file)
    print(f"{name}: done in {time.monotonic() - began:.0f} s\n")
    print(page.TABLES[name](part), end="\n\n", flush=True)
    return True


def main() -> None:
    arguments = parse_arguments()
    # An exception stops the clusters and deletes their data. The bare signal would not.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    folder = arguments.trial or PAGE.parent
    folder.mkdir(parents=True, exist_ok=True)
    file = (arguments.trial or FOLDER) / "results.json"
    if names := [name for name in arguments.only or PARTS if name != "page"]:
        setup = prepare(arguments, names)
        if failed := [name for name in names if not measure(name, setup, file)]:
            sys.exit(f"These parts have failed: {', '.join(failed)}")
    page.write(results.load(file), PAGE, folder)


if __name__ == "__main__":
    main()
