"""Starts the services that `docker-compose config` makes of the Compose file, as the engine would."""

import json
import time
from functools import partial
from pathlib import Path
from typing import Any

from application import Application
from host import CONTAINERS, expect, run, say, wait_for
from image import Container, Image, Mount, Settings
from network import Names, Network


class Project:
    def __init__(self, image: Image, network: Network) -> None:
        self._image = image
        self._network = network
        text = run("docker-compose", "--file", CONTAINERS / "compose.yaml", "config", "--format", "json")
        self._services: dict[str, Any] = json.loads(text)["services"]
        self.volumes: dict[str, Path] = {}
        self.containers: dict[str, tuple[Settings, Container]] = {}

    def start_nodes(self) -> float:
        """Returns the time of the last start."""
        for name in self.nodes():
            self._start(name)
        return time.monotonic()

    def up(self) -> None:
        for name in self._services:
            self._start(name)
        self._wait_for_success("ready")

    def down(self) -> None:
        for name, (settings, container) in self.containers.items():
            expect(container.stop(60) == 0, f"{name} has not stopped well: {container.describe()}")
            self._network.remove(settings.sandbox)
        self.containers.clear()
        self._publish()

    def nodes(self) -> list[str]:
        return [name for name, service in self._services.items() if "healthcheck" in service]

    def _start(self, name: str) -> None:
        if name in self.containers:
            return
        service = self._services[name]
        for other, dependency in service.get("depends_on", {}).items():
            self._start(other)
            if dependency["condition"] == "service_completed_successfully":
                self._wait_for_success(other)
            if dependency["condition"] == "service_healthy":
                wait_for(f"{other} to be healthy", partial(self._is_healthy, other))
        expect(service["read_only"], f"{name} may write to its root, which the test does not provide")
        mounts = [
            Mount(self._volume(it), it["target"], it.get("read_only", False)) for it in service.get("volumes", [])
        ]
        mounts += [Mount(self._image.new_folder(0o1777), target, False) for target in service["tmpfs"]]
        memory = int(service.get("mem_limit", 0)) or None
        settings = Settings(name, self._network.add(name), service.get("environment", {}), mounts, memory)
        self.containers[name] = settings, self._image.start(settings, service["command"])
        self._publish()

    def _volume(self, mount: dict[str, str]) -> Path:
        if mount["source"] not in self.volumes:
            # A new volume gets the owner and the mode of the image's folder.
            model = (self._image.root / mount["target"].lstrip("/")).stat()
            self.volumes[mount["source"]] = self._image.new_folder(model.st_mode, model.st_uid, model.st_gid)
        return self.volumes[mount["source"]]

    def _publish(self) -> None:
        names: Names = {}
        for name, (settings, _) in self.containers.items():
            network = self._services[name]["networks"]["default"] or {}
            for alias in [name, *network.get("aliases", [])]:
                names.setdefault(alias, []).append(settings.sandbox.address)
        self._network.publish(names)

    def _wait_for_success(self, name: str) -> None:
        _, container = self.containers[name]
        wait_for(f"the end of {name}", lambda: container.exit_code() is not None)
        expect(container.exit_code() == 0, f"{name} has failed: {container.describe()}")

    def _is_healthy(self, name: str) -> bool:
        settings, container = self.containers[name]
        expect(container.exit_code() is None, f"{name} has ended: {container.describe()}")
        kind, *command = self._services[name]["healthcheck"]["test"]
        expect(kind == "CMD", "the image has no shell")
        return self._image.execute(settings, command).returncode == 0


def test(image: Image, network: Network) -> None:
    project = Project(image, network)
    project.up()
    say("Compose: three nodes are healthy")
    expect((project.volumes["credentials"] / "cluster-exists").exists(), "each `up` may create a cluster")
    first, _ = project.containers["node-1"]
    expect("memory_mib = 768" in image.quoit(first, "serve --check"), "the limit of memory gives no default")

    def addresses() -> list[str]:
        return [project.containers[name][0].sandbox.address for name in project.nodes()]

    authority = project.volumes["credentials"] / "http-authority.pem"
    shop = Application("localhost", addresses, authority, image.quoit(first, "token create shop --role admin"))
    shop.create_tables()
    shop.work()

    project.down()
    shop.report_recovery(project.start_nodes())
    project.up()
    shop.check_all_data()
    project.down()
    say("Compose: the cluster has kept its data and credentials after `down` and `up`")
