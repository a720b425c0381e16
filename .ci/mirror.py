#!/usr/bin/env python3
"""Waits until the SQLite file of the example `mirror` equals a table.

Usage: .ci/mirror.py PROGRAM TABLE FILE. Prints "exact", or else what differs in the
end. The keys and values must be text, and the keys must have no sort key.
"""

import json
import sqlite3
import subprocess
import sys
import time
from contextlib import closing

TIMEOUT_SECONDS = 60
QUERY = "SELECT CAST(partition_key AS TEXT), CAST(value AS TEXT) FROM items"


def exported(program: str, table: str) -> list[tuple[str, str]]:
    command = [program, "export", table, "--format=jsonl"]
    output = subprocess.run(command, capture_output=True, check=True).stdout
    items = [json.loads(line) for line in output.splitlines()]
    return sorted((item["key"], item["value"]) for item in items if "key" in item)


def mirrored(file: str) -> list[tuple[str, str]]:
    with closing(sqlite3.connect(file)) as database:
        return sorted(database.execute(QUERY))


def main() -> None:
    program, table, file = sys.argv[1:]
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while (items := exported(program, table)) != (rows := mirrored(file)):
        if time.monotonic() > deadline:
            differing = sorted(set(items) ^ set(rows))[:10]
            print(f"{len(rows)} rows for {len(items)} items; these differ: {differing}")
            return
        time.sleep(0.2)
    print("exact" if items else "empty")


if __name__ == "__main__":
    main()
