"""Builds the image and runs the Compose file under Podman. `.ci/engine.sh` runs this in new namespaces."""

import json
import os
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import Any

from application import Application
from host import CONTAINERS, Failure, Folders, expect, run, say, start, wait_for

NODES = ["node-1", "node-2", "node-3"]
BASE = "docker.io/library/rust:1-bookworm"
CONFIGURATION = """
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "runc"
[containers]
log_driver = "k8s-file"
default_ulimits = []
[network]
network_backend = "netavark"
network_config_dir = "{scratch}/networks"
"""
STORAGE = """
[storage]
driver = "overlay"
graphroot = "{scratch}/storage"
runroot = "/run/containers/storage"
"""


def start_engine(folders: Folders) -> None:
    """Starts a Podman that shares nothing with that of the host."""
    run("ip", "link", "set", "lo", "up")
    run("mount", "-t", "tmpfs", "none", "/run")
    shared, own, temporary = Path("/var/lib/containers"), folders.scratch / "containers", folders.scratch / "tmp"
    for folder in (shared, own, temporary):
        folder.mkdir(exist_ok=True)
    run("mount", "--bind", own, shared)
    os.environ["TMPDIR"] = str(temporary)
    for variable, text in (("CONTAINERS_CONF", CONFIGURATION), ("CONTAINERS_STORAGE_CONF", STORAGE)):
        file = folders.scratch / variable
        file.write_text(text.format(scratch=folders.scratch))
        os.environ[variable] = str(file)
    socket = folders.scratch / "podman.sock"
    os.environ["DOCKER_HOST"] = f"unix://{socket}"
    start(folders.logs / "podman.log", "podman", "system", "service", "--time=0", f"unix://{socket}")
    wait_for("the engine", socket.exists)
    threading.Thread(target=run_health_checks, daemon=True).start()


def run_health_checks() -> None:
    """Podman leaves the timers of health checks to systemd, which is not in these namespaces."""
    while True:
        time.sleep(2)
        for node in NODES:
            subprocess.run(["podman", "healthcheck", "run", container(node)], capture_output=True, check=False)


def build(base: Path, folders: Folders) -> None:
    working = run("buildah", "from", "scratch").strip()
    run("buildah", "copy", working, base, "/")
    variables = ["PATH=/usr/local/bin:/usr/bin", "CARGO_HOME=/usr/local/cargo", f"RUSTFLAGS={os.environ['RUSTFLAGS']}"]
    run("buildah", "config", *(f"--env={it}" for it in variables), working)
    run("buildah", "commit", "--rm", working, BASE)
    log = folders.logs / "build.log"
    log.unlink(missing_ok=True)
    file = ["--file", str(CONTAINERS / "Containerfile"), str(CONTAINERS.parent.parent)]
    ended = start(log, "podman", "build", "--pull-never", "--network=host", "--tag=docker.io/library/quoit", *file)
    expect(ended.wait() == 0, "the image cannot be built")
    say(f"the image is built: {run('podman', 'images', '--format={{.Size}}', 'docker.io/library/quoit').strip()}")


def compose(*words: str | Path) -> str:
    return run("docker-compose", "--file", CONTAINERS / "compose.yaml", *words)


def quoit(node: str, line: str) -> str:
    return compose("exec", "-T", node, "quoit", *line.split()).strip()


def container(node: str) -> str:
    return f"quoit-{node}-1"


def inspect(node: str) -> Any:
    return json.loads(run("podman", "inspect", container(node)))[0]


def address(node: str) -> str:
    return str(inspect(node)["NetworkSettings"]["Networks"]["quoit_default"]["IPAddress"])


def is_sound() -> bool:
    try:
        return not json.loads(quoit("node-3", "status --json"))["problems"]
    except Failure:
        # Podman's name server is silent for seconds after a container is replaced.
        return False


def test_limits() -> None:
    settings = quoit("node-1", "serve --check")
    expect("memory_mib = 768" in settings, f"the limit of memory gives no default: {settings}")
    expect("poll_us = 0" in settings, f"the node polls although its processor time is limited: {settings}")


def test_compose(folders: Folders) -> None:
    # The commands of the manual, without a pause between them.
    compose("up", "--detach")
    token = quoit("node-1", "token create shop --role admin")
    authority = folders.scratch / "http-authority.pem"
    compose("cp", "node-1:/etc/quoit/http-authority.pem", authority)
    bearer = f"Authorization: Bearer {token}"
    run("curl", "--fail", "--cacert", authority, "-H", bearer, "https://localhost:7201/v1/tables")
    say("Compose: the cluster serves when `up` returns")
    test_limits()

    addresses = {node: address(node) for node in NODES}
    shop = Application("localhost", lambda: list(addresses.values()), authority, token)
    shop.create_tables()
    for node, loses_volume in (("node-2", False), ("node-3", True)):
        # The application repeats nothing, so it must not be in the middle of a request at this node.
        del addresses[node]
        with shop.load(f"{node} is killed and replaced{', with an empty volume' if loses_volume else ''}"):
            compose("kill", node)
            compose("rm", "--force", node)
            if loses_volume:
                run("podman", "volume", "rm", f"quoit_data-{node[-1]}")
            # Under Podman, a plain `up` replaces the other containers too.
            compose("up", "--detach", "--no-recreate")
            addresses[node] = address(node)
    wait_for("a cluster without problems", is_sound)
    shop.check_all_data()

    compose("stop")
    for node in NODES:
        state = inspect(node)["State"]
        expect(state["ExitCode"] == 0 and not state["OOMKilled"], f"{node} has not stopped well: {state}")
    compose("down")
    compose("up", "--detach")
    addresses.update({node: address(node) for node in NODES})
    shop.check_all_data()
    say("Compose: the cluster has kept its data and credentials after `down` and `up`")


def main() -> None:
    base, scratch, logs = map(Path, sys.argv[1:])
    folders = Folders(scratch, logs)
    try:
        start_engine(folders)
        build(base, folders)
        try:
            test_compose(folders)
        finally:
            (logs / "compose.log").write_text(compose("logs"))
            # This also removes the cgroups, which no namespace holds.
            compose("down", "--volumes", "--timeout=0")
    except Failure as failure:
        sys.exit(f"FAILED: {failure}\nThe logs are in {logs}.")
    say("engine: all tests have passed")


if __name__ == "__main__":
    main()
