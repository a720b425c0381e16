"""Empties the disk of a node under load, and reads what `quoit durability` says."""

import json
import os
import shutil
import signal
import time

from cluster import (
    JOIN_TIMEOUT_SECONDS,
    STOP_TIMEOUT_SECONDS,
    Cluster,
    Figures,
    MeasurementError,
    output_of,
    run,
    running,
)
from results import Row

# Nodes measure only refills of more than 1 GiB.
KEYS = 1_200_000
RATE = 2000
POLL_SECONDS = 3


def under_load(cluster: Cluster) -> Row:
    cluster.load(KEYS)
    cluster.wait_until_idle()
    folder = cluster.nodes_folder / "n3"
    for process, _ in cluster.nodes():
        if str(folder) in (process / "cmdline").read_text():
            os.kill(int(process.name), signal.SIGKILL)
    time.sleep(POLL_SECONDS)
    shutil.rmtree(folder / "data")
    cluster.start("serve", f"--config={folder / 'quoit.toml'}")
    load = f"--workload=a --distribution=uniform --keys={KEYS} --rate={RATE}"
    ask = [*cluster.client, "--json", "durability", "--member-size=4TB"]
    with running(
        cluster.bench_command(f"{load} --seconds={JOIN_TIMEOUT_SECONDS}")
    ) as bench:
        while bench.poll() is None:
            time.sleep(POLL_SECONDS)
            answer = json.loads(run(ask))
            if (member := answer["members"][2])["refill_source"] == "measured":
                bench.send_signal(signal.SIGINT)
                figures = Figures.parse(output_of(bench, STOP_TIMEOUT_SECONDS))
                return {
                    "bytes_per_second": member["refill_bytes_per_second"],
                    "nines": answer["tables"][0]["key_nines"],
                    "p99_us": figures.p99_us,
                    "errors": figures.errors,
                }
    raise MeasurementError("the refill has not ended")
