"""The network of the containers: a bridge, a namespace for each, and dnsmasq as the only resolver."""

import signal
import socket
import threading
import time
from collections import deque
from dataclasses import dataclass

from host import Folders, run, start

# The address of the bridge, on which dnsmasq and the API server listen.
GATEWAY = "10.78.0.1"
# How long a change of names takes. Meanwhile new names do not resolve, and others give old addresses.
DNS_LAG_SECONDS = 3.0

Names = dict[str, list[str]]


@dataclass(frozen=True)
class Sandbox:
    """A network namespace."""

    name: str
    address: str


class Network:
    def __init__(self, folders: Folders) -> None:
        # Names of network namespaces are files in /run.
        run("mount", "-t", "tmpfs", "containers", "/run")
        bridge = f"link add bridge0 address 02:00:00:00:00:01 type bridge\naddr add {GATEWAY}/24 dev bridge0\n"
        run("ip", "-batch", "-", stdin=f"link set lo up\n{bridge}link set bridge0 up\n")
        self._lock = threading.Lock()
        self._used: set[str] = set()
        self._last: dict[str, str] = {}
        self._count = 0
        self._changes: deque[tuple[float, Names]] = deque()
        self._latest: Names = {}
        self._hosts = folders.scratch / "hosts"
        self._hosts.touch()
        self.resolver = folders.scratch / "resolv.conf"
        self.resolver.write_text(f"nameserver {GATEWAY}\nsearch svc.cluster.local cluster.local\noptions ndots:5\n")
        run("mount", "--bind", self.resolver, "/etc/resolv.conf")
        options = ["--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--address=/#/"]
        listen = ["--bind-interfaces", f"--listen-address={GATEWAY}"]
        self._dnsmasq = start(folders.logs / "dnsmasq.log", "dnsmasq", *options, *listen, f"--addn-hosts={self._hosts}")
        threading.Thread(target=self._publish_late, daemon=True).start()

    def add(self, owner: str) -> Sandbox:
        """Takes the first free address that `owner` did not have last time, so often the former one of another node."""
        with self._lock:
            addresses = (f"10.78.0.{last}" for last in range(2, 255))
            address = next(it for it in addresses if it not in self._used and it != self._last.get(owner))
            self._used.add(address)
            self._last[owner] = address
            self._count += 1
            name = f"sandbox{self._count}"
        # As in Docker, the hardware address follows from the IP address, so no ARP cache is ever out of date.
        hardware = "02:00:" + socket.inet_aton(address).hex(":")
        link = f"link add {name} type veth peer name eth0 address {hardware} netns {name}\n"
        run("ip", "-batch", "-", stdin=f"netns add {name}\n{link}link set {name} master bridge0 up\n")
        run(
            "ip", "-n", name, "-batch", "-", stdin=f"link set lo up\naddr add {address}/24 dev eth0\nlink set eth0 up\n"
        )
        return Sandbox(name, address)

    def remove(self, sandbox: Sandbox) -> None:
        run("ip", "-batch", "-", stdin=f"link del {sandbox.name}\nnetns del {sandbox.name}\n")
        with self._lock:
            self._used.remove(sandbox.address)

    def publish(self, names: Names) -> None:
        """Replaces all names, after DNS_LAG_SECONDS."""
        if names != self._latest:
            self._latest = names
            self._changes.append((time.monotonic() + DNS_LAG_SECONDS, names))

    def _publish_late(self) -> None:
        while True:
            time.sleep(0.1)
            while self._changes and self._changes[0][0] <= time.monotonic():
                _, names = self._changes.popleft()
                following = self._hosts.with_suffix(".next")
                following.write_text("".join(f"{address} {name}\n" for name in names for address in names[name]))
                following.replace(self._hosts)
                self._dnsmasq.send_signal(signal.SIGHUP)
