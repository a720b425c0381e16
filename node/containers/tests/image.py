"""Makes an OCI image as the last stage of the Containerfile does, and runs containers of it with bubblewrap."""

import json
import os
import signal
import subprocess
import tempfile
from dataclasses import dataclass, field
from pathlib import Path

from host import CONTAINERS, DEADLINE_SECONDS, Folders, expect, run, say
from network import Sandbox


@dataclass(frozen=True)
class Mount:
    source: Path
    target: str
    is_read_only: bool


@dataclass
class Settings:
    """What Compose or Kubernetes says about a container."""

    name: str
    sandbox: Sandbox
    environment: dict[str, str] = field(default_factory=dict)
    mounts: list[Mount] = field(default_factory=list)
    memory_bytes: int | None = None
    has_cpu_quota: bool = False


class Image:
    def __init__(self, program: Path, folders: Folders, resolver: Path) -> None:
        self.folders = folders
        self.resolver = resolver
        files, layout, bundle = (folders.scratch / name for name in ("files", "layout", "bundle"))
        reference = f"{layout}:test"
        run(CONTAINERS / "build", program, files)
        run("umoci", "init", "--layout", layout)
        run("umoci", "new", "--image", reference)
        run("umoci", "insert", "--image", reference, files, "/")
        run("umoci", "config", "--image", reference, *_options_of_containerfile())
        run("umoci", "unpack", "--image", reference, bundle)
        say(f"the image has {_size(bundle / 'rootfs') / 1e6:.1f} MB, and {_size(layout) / 1e6:.1f} MB compressed")
        bundle.chmod(0o755)
        self.root = bundle / "rootfs"
        process = json.loads((bundle / "config.json").read_text())["process"]
        self.user: int = process["user"]["uid"]
        self.group: int = process["user"]["gid"]
        self.environment: dict[str, str] = dict(entry.split("=", 1) for entry in process["env"])
        self.entry_point: str = process["args"][0]
        self.default_arguments: list[str] = process["args"][1:]
        expect(self.user != 0, "the image runs as root")
        # The places on which an engine mounts its own files.
        for folder in ("proc", "dev", "sys/fs/cgroup"):
            (self.root / folder).mkdir(parents=True)
        (self.root / "etc/resolv.conf").touch()

    def new_folder(self, mode: int, owner: int = 0, group: int = 0) -> Path:
        folder = Path(tempfile.mkdtemp(dir=self.folders.scratch))
        os.chown(folder, owner, group)
        folder.chmod(mode)
        return folder

    def start(self, settings: Settings, arguments: list[str] | None) -> "Container":
        """Runs the entry point, as process 1 of its namespace."""
        command = [self.entry_point, *(arguments or self.default_arguments)]
        log = self.folders.logs / f"{settings.name}.log"
        reader, writer = os.pipe()
        with log.open("ab") as output, os.fdopen(reader) as info:
            wrapped = [*self._wrapper(settings), "--info-fd", str(writer), *command]
            process = subprocess.Popen(
                wrapped, stdin=subprocess.DEVNULL, stdout=output, stderr=output, pass_fds=[writer]
            )
            os.close(writer)
            answer = info.read()
        expect(answer, f"bubblewrap has failed: {log.read_text()}")
        return Container(process, json.loads(answer)["child-pid"], log)

    def execute(self, settings: Settings, command: list[str]) -> subprocess.CompletedProcess[str]:
        """Runs a command beside a container, as `docker exec` and `kubectl exec` do."""
        wrapped = [*self._wrapper(settings), *command]
        return subprocess.run(wrapped, input="", capture_output=True, text=True, timeout=DEADLINE_SECONDS, check=False)

    def quoit(self, settings: Settings, line: str) -> str:
        """The output of a command of `quoit` that must succeed."""
        ended = self.execute(settings, ["quoit", *line.split()])
        expect(ended.returncode == 0, f"quoit {line} in {settings.name}: {ended.stdout}{ended.stderr}")
        return ended.stdout.strip()

    def _wrapper(self, settings: Settings) -> list[str]:
        words = ["nsenter", f"--net=/run/netns/{settings.sandbox.name}"]
        words += ["setpriv", f"--reuid={self.user}", f"--regid={self.group}", "--clear-groups"]
        words += [str(self.folders.scratch / "bwrap"), "--unshare-all", "--share-net", "--as-pid-1", "--clearenv"]
        words += ["--ro-bind", str(self.root), "/", "--proc", "/proc", "--dev", "/dev", "--chdir", "/"]
        words += ["--ro-bind", str(self.resolver), "/etc/resolv.conf"]
        for mount in [Mount(self._cgroup(settings), "/sys/fs/cgroup", True), *settings.mounts]:
            (self.root / mount.target.lstrip("/")).mkdir(parents=True, exist_ok=True)
            words += ["--ro-bind" if mount.is_read_only else "--bind", str(mount.source), mount.target]
        for name, value in (self.environment | settings.environment).items():
            words += ["--setenv", name, value]
        return words

    def _cgroup(self, settings: Settings) -> Path:
        """Files that state the limits as a cgroup of version 2 does. Nothing enforces them."""
        folder = self.new_folder(0o755)
        (folder / "memory.max").write_text(f"{settings.memory_bytes or 'max'}\n")
        (folder / "cpu.max").write_text(f"{50000 if settings.has_cpu_quota else 'max'} 100000\n")
        return folder


@dataclass
class Container:
    process: subprocess.Popen[bytes]
    # The id of the entry point, outside of the container.
    child: int
    log: Path

    def exit_code(self) -> int | None:
        return self.process.poll()

    def stop(self, grace_seconds: float) -> int:
        """Sends SIGTERM, and SIGKILL after the grace period. Returns the exit code."""
        if self.exit_code() is None:
            os.kill(self.child, signal.SIGTERM if grace_seconds else signal.SIGKILL)
        try:
            return self.process.wait(grace_seconds or None)
        except subprocess.TimeoutExpired:
            return self.stop(0)

    def describe(self) -> str:
        last_lines = self.log.read_text().splitlines()[-10:]
        return "\n".join([f"exit code {self.exit_code()}; {self.log} ends with:", *last_lines])


def _options_of_containerfile() -> list[str]:
    """The instructions of the last stage, as options of `umoci config`."""
    names = {"USER": "user", "ENV": "env", "VOLUME": "volume", "EXPOSE": "exposedports"}
    names |= {"ENTRYPOINT": "entrypoint", "CMD": "cmd"}
    _, stage = (CONTAINERS / "Containerfile").read_text().split("FROM scratch\nCOPY --from=build /image/ /\n")
    options = []
    for line in stage.splitlines():
        if line and not line.startswith("#"):
            instruction, rest = line.split(" ", 1)
            values = json.loads(rest) if rest.startswith("[") else rest.split()
            options += [f"--config.{names[instruction]}={value}" for value in values]
    return options


def _size(folder: Path) -> int:
    return sum(file.stat().st_size for file in folder.rglob("*") if file.is_file())
