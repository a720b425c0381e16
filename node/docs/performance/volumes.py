"""Measures a volume with fio, beside `qemu-nbd` on a plain file of the same disk."""

import json
import re
import time
from collections.abc import Iterator
from pathlib import Path

from cluster import Cluster, run, running
from results import Row, Sizes

# The name of each row, and its options for fio. The first job fills the device.
JOBS = [
    ("sequential writes, 1 MiB", "--rw=write --bs=1M --iodepth=16"),
    ("sequential reads, 1 MiB", "--rw=read --bs=1M --iodepth=16"),
    ("random reads, 4 KiB", "--rw=randread --bs=4k --iodepth=16"),
    ("random writes, 4 KiB, each flushed", "--rw=randwrite --bs=4k --fsync=1"),
    ("random writes, 4 KiB", "--rw=randwrite --bs=4k --iodepth=16"),
]


def rates(cluster: Cluster, sizes: Sizes) -> Iterator[Row]:
    """The two servers take turns with each job."""
    size, file = f"{sizes.volume_mib}M", cluster.folder / "plain"
    sockets = {name: cluster.folder / f"{name}.sock" for name in ("quoit", "qemu")}
    run([*cluster.client, "volume", "create", "disk", f"--size={size}"])
    run(["truncate", f"--size={size}", str(file)])
    commands = {
        "quoit": [*cluster.client, "volume", "serve", "disk"],
        "qemu": ["qemu-nbd", "--format=raw", "--persistent", str(file)],
    }
    processes = {}
    for name, command in commands.items():
        server = running([*command, f"--socket={sockets[name]}"])
        processes[name] = cluster.stack.enter_context(server)
        cluster.wait_until(processes[name], sockets[name].exists)
    for job, options in JOBS:
        limit = f" --runtime={sizes.seconds}" if "rand" in options else ""
        row: Row = {"name": job}
        for name, socket in sockets.items():
            cluster.wait_until_idle()
            row[name] = requests_per_second(socket, options + limit)
        status = Path(f"/proc/{processes['quoit'].pid}/status").read_text()
        yield row | {"peak_mib": int(re.findall(r"VmHWM:\s*(\d+)", status)[0]) // 1024}


def requests_per_second(socket: Path, options: str) -> float:
    """Runs a job. Its time includes a last flush."""
    report = socket.with_suffix(".json")
    target = ["--name=job", "--ioengine=nbd", f"--uri=nbd+unix:///?socket={socket}"]
    output = ["--output-format=json", f"--output={report}"]
    run(["fio", *output, *target, *options.split()])
    job = json.loads(report.read_text())["jobs"][0]
    flush = ["qemu-io", "--format=raw", "--cmd=flush", f"nbd:unix:{socket}"]
    began = time.monotonic()
    # Both servers answer writes from memory, so only a flush shows their real rate.
    run(flush)
    seconds = job["job_runtime"] / 1000 + time.monotonic() - began
    requests: float = job["read"]["total_ios"] + job["write"]["total_ios"]
    return round(float(requests / seconds), 1)
