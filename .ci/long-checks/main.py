"""Runs the long checks before a release, and prints one table. On two cores they take most of a day.

Ctrl-C interrupts them. The next call continues: it leaves out the pieces that have passed, and repeats those that have failed. The
results and the logs are in target/long; delete that folder to begin anew, with other seeds. The checks `suite`, `load` and `engine` need root.
"""

import argparse
import os
import signal
import sys
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

import processes
from checks import CHECKS, Check, Piece
from journal import Journal

# The checks of a row run one after the other, and the rows at the same time. The number says how many pieces of a row run at once.
# Real nodes mostly wait. Meanwhile the simulator gets the rest of the processor.
CORES = len(os.sched_getaffinity(0))
ROWS = [
    (["suite", "tests"], 1),
    (["load", "engine", "fuzz"], 1),
    (["kinds", "seeds"], CORES),
]
# It proves the code after the last fix, so it waits until all other checks have passed.
LAST = "further"
assert {LAST}.union(*(names for names, _ in ROWS)) == set(CHECKS), "a check has no row"
# The checks whose programs could not be built in this call. Their earlier results say nothing about the present code.
unbuilt: set[str] = set()


def main() -> int:
    parser = argparse.ArgumentParser(".ci/long", description=__doc__)
    parser.add_argument(
        "checks",
        nargs="*",
        metavar="CHECK",
        help=f"run only these, of: {' '.join(CHECKS)}",
    )
    parser.add_argument(
        "--table", action="store_true", help="run nothing, and print the results so far"
    )
    arguments = parser.parse_args()
    for name in set(arguments.checks) - set(CHECKS):
        parser.error(f"there is no check {name}: choose from {' '.join(CHECKS)}")
    chosen: list[str] = arguments.checks or list(CHECKS)

    journal = Journal()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: processes.stop_all())
    if not arguments.table:
        run(chosen, journal)
    rows = [
        ["check", "what", "passed", "failures so far", "hours", "commits", "result"]
    ]
    rows += [line_of(name, check, journal) for name, check in CHECKS.items()]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        print(
            "  ".join(
                cell.ljust(width) for cell, width in zip(row, widths, strict=True)
            ).rstrip()
        )
    return 0 if all(has_passed(name, journal) for name in chosen) else 1


def run(chosen: Sequence[str], journal: Journal) -> None:
    with ThreadPoolExecutor(len(ROWS)) as pool:
        rows = [
            pool.submit(run_row, [it for it in names if it in chosen], width, journal)
            for names, width in ROWS
        ]
        for row in rows:
            row.result()
    if LAST in chosen and all(
        has_passed(name, journal) for name in chosen if name != LAST
    ):
        run_row([LAST], CORES, journal)


def run_row(names: Sequence[str], width: int, journal: Journal) -> None:
    for name in names:
        check = CHECKS[name]
        # A new simulator has to pass the last check again.
        if has_passed(name, journal) and name != LAST:
            continue
        try:
            commit = check.build()
        except processes.BuildError as error:
            print(f"{name}: {error}", flush=True)
            unbuilt.add(name)
            continue
        waiting = [it for it in check.pieces() if not journal.has_passed(name, it.name)]
        with ThreadPoolExecutor(width) as pool:
            for job in [
                pool.submit(run_piece, name, it, commit, journal) for it in waiting
            ]:
                job.result()


def run_piece(check: str, piece: Piece, commit: str, journal: Journal) -> None:
    if processes.is_stopped():
        return
    log = journal.log_of(check, piece.name)
    passed, seconds = piece.run(log)
    if processes.is_stopped():
        return
    journal.add(check, piece.name, passed, seconds, commit)
    result = "passed" if passed else f"FAILED: see {log}"
    print(f"{check} {piece.name}, {seconds} s: {result}", flush=True)


def has_passed(name: str, journal: Journal) -> bool:
    pieces = [] if name in unbuilt else CHECKS[name].pieces()
    return bool(pieces) and all(
        journal.has_passed(name, piece.name) for piece in pieces
    )


def line_of(name: str, check: Check, journal: Journal) -> list[str]:
    pieces = check.pieces()
    latest = [
        (piece, result)
        for piece in pieces
        if (result := journal.latest(name, piece.name))
    ]
    passed = [(piece, result) for piece, result in latest if result.passed]
    commits = list(
        dict.fromkeys(
            result.commit for _, result in sorted(passed, key=lambda it: it[1].ended)
        )
    )
    state = (
        "FAILED"
        if len(passed) < len(latest)
        else "passed"
        if has_passed(name, journal)
        else "unfinished"
    )
    return [
        name,
        check.unit,
        f"{sum(piece.count for piece, _ in passed):,} of {sum(piece.count for piece in pieces):,}"
        if pieces
        else "0",
        str(journal.failures(name)),
        f"{sum(result.seconds for _, result in passed) / 3600:.1f}",
        f"{commits[0]} to {commits[-1]}" if len(commits) > 1 else "".join(commits),
        state,
    ]


if __name__ == "__main__":
    sys.exit(main())
