"""A cluster of real nodes on loopback, each of which can be killed."""

import json
import subprocess
import urllib.request
from pathlib import Path
from typing import Any

from waiting import until


class Cluster:
    def __init__(
        self, program: str, folder: Path, count: int, settings: dict[str, str]
    ) -> None:
        self.program, self.folder, self.settings = program, folder, settings
        self.nodes: dict[str, subprocess.Popen[bytes]] = {}
        # `quoit up` writes the configurations, and creates the cluster.
        command = [program, "up", "--dir", str(folder), "--vnodes", "16"]
        with subprocess.Popen(
            [*command, "--nodes", str(count)],
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
        ) as up:
            assert any("Ctrl-C stops" in line for line in up.stdout or [])
            up.terminate()
        self.start(*(f"n{number + 1}" for number in range(count)))

    def start(self, *names: str, waits: bool = True) -> None:
        for name in names:
            config = self.folder / name / "quoit.toml"
            with (self.folder / f"{name}.log").open("a") as log:
                self.nodes[name] = subprocess.Popen(
                    [self.program, "serve", "--config", str(config)],
                    env=self.settings,
                    stdout=log,
                    stderr=log,
                )
        if waits:
            self.wait_for(*names)

    def wait_for(self, *names: str) -> None:
        until(
            f"{names} are ready",
            lambda: all(self.get(name, "/readyz?full") for name in names),
        )

    def kill(self, *names: str) -> None:
        for name in names:
            process = self.nodes.pop(name)
            process.kill()
            process.wait()

    def get(self, name: str, path: str) -> str:
        """An answer of a node's HTTP server; empty after a failure."""
        try:
            url = f"http://127.0.0.1:{7200 + int(name[1:])}{path}"
            with urllib.request.urlopen(url, timeout=10) as response:
                return str(response.read().decode())
        except OSError:
            return ""

    def attempt(self, line: str, text: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a command. It has neither the backup key nor the credentials."""
        command = [self.program, "--client", str(self.folder), *line.split()]
        return subprocess.run(
            command, input=text, capture_output=True, text=True, check=False
        )

    def run(self, line: str, text: str = "") -> str:
        done = self.attempt(line, text)
        assert done.returncode == 0, f"{line}: {done.stdout}{done.stderr}"
        return done.stdout

    def fails(self, line: str, cause: str) -> None:
        done = self.attempt(line)
        assert done.returncode in (2, 3), f"{line}: {done.stdout}{done.stderr}"
        assert cause in done.stderr, f"{line}: {done.stderr}"

    def json(self, line: str) -> Any:
        return json.loads(self.run(f"{line} --json"))
