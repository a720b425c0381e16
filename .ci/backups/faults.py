"""The faults under which backups are made, and the restores. `.ci/backups.sh` runs this."""

import random
import re
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from cluster import Cluster
from store import ACCESS_KEY, BUCKET, PORT, PROXY_PORT, SECRET, TLS_PORT, Proxy, Store
from waiting import until

URL = f"s3://{BUCKET}/quoit"
KEYS = ["0123" * 16, "4567" * 16]
CREDENTIALS = f"aws_access_key_id = {ACCESS_KEY}\naws_secret_access_key = {SECRET}\n"
TABLE_FILE = r"files/\d+-"


class Faults:
    def __init__(self, program: str, weed: str, scratch: Path) -> None:
        self.program, self.scratch = program, scratch
        self.store, self.proxy = Store(weed, scratch / "store"), Proxy()
        self.random = random.Random(1)
        # The lines of each import, with the time of its acknowledgement.
        self.written: list[tuple[float, set[str]]] = []
        # The backups that were complete, and must be so in the end.
        self.promised: set[str] = set()
        (scratch / "key").write_text(KEYS[0])
        (scratch / "credentials").write_text(CREDENTIALS)
        settings = {
            "AWS_EC2_METADATA_DISABLED": "true",
            "QUOIT_BACKUP_KEY_FILE": str(scratch / "key"),
            "QUOIT_BACKUP_CREDENTIALS_FILE": str(scratch / "credentials"),
            "QUOIT_BACKUP_ENDPOINT": f"http://127.0.0.1:{PROXY_PORT}",
            "QUOIT_BACKUP_MIB_PER_SECOND": "8",
        }
        self.cluster = Cluster(program, scratch / "cluster", 3, settings)
        self.cluster.run("tables create t")

    def write(self, count: int = 40, value_bytes: int = 20) -> None:
        lines = {
            f"{len(self.written)}-{number},{self.random.randbytes(value_bytes).hex()}"
            for number in range(count)
        }
        self.cluster.run("import - --table t --key 1", "\n".join(lines) + "\n")
        self.written.append((time.time(), lines))

    def schedule(self, every: str, keep: str) -> None:
        line = f"backup schedule --every {every} --keep {keep} --to {URL}"
        self.cluster.run(f"{line} --yes")

    def back_up(self) -> list[str]:
        """Makes a backup with new writes, and returns the nodes of its parts."""
        self.write()
        backup = self.cluster.json("backup now")
        self.promised.add(backup["name"])
        return list(backup["nodes"])

    def has_problem(self, text: str) -> bool:
        return any(text in what for what in self.cluster.json("status")["problems"])

    def has_all_parts(self, name: str) -> bool:
        backups = self.cluster.json("backup list")["backups"]
        return any(it["name"] == name and len(it["nodes"]) == 3 for it in backups)

    def wrong_credentials(self) -> None:
        line = "backup schedule --every 6H --keep 7d --to"
        self.cluster.fails(f"{line} s3://missing", "does not exist")
        (self.scratch / "credentials").write_text(CREDENTIALS.replace("test-", "x"))
        self.cluster.fails(f"{line} {URL}", "refuses the credentials")
        (self.scratch / "credentials").write_text(CREDENTIALS)

    def scheduled_backups_and_a_stopped_server(self) -> None:
        self.write()
        self.schedule("5s", "1h")
        until("three backups exist", lambda: len(self.store.objects("manifests")) >= 9)
        assert not self.has_problem("backup")
        self.store.stop()
        until("a backup is missed", lambda: self.has_problem("a backup was missed"))
        until("the cause is named", lambda: self.has_problem("fail: a request to"))

        def age() -> int:
            metrics = self.cluster.get("n1", "/metrics")
            return int(re.findall(r"\nquoit_backup_age_seconds\S* (\d+)", metrics)[0])

        until("the alert's condition holds", lambda: age() > 10)
        self.store.start()
        self.schedule("300d", "1h")
        until("the backups go on", lambda: not self.has_problem("backup"))

    def a_kill_during_a_deletion_and_delayed_deletions(self) -> None:
        self.back_up()
        self.proxy.delays = lambda method, path: (
            method == "DELETE" and "/files/" in path
        )
        self.schedule("300d", "1s")
        until(
            "n2 deletes files",
            lambda: any("/n2/" in request[1] for request in self.proxy.delayed),
        )
        self.cluster.kill("n2")
        self.proxy.delays = lambda method, path: False
        self.cluster.start("n2")
        self.back_up()
        until("one backup is left", lambda: len(self.store.objects("manifests")) == 3)
        self.schedule("300d", "1h")
        self.promised.clear()
        self.back_up()
        self.proxy.deliver()
        self.cluster.run("backup verify")

    def a_damaged_and_a_missing_object(self) -> None:
        self.store.damage(self.store.objects(f"n1/{TABLE_FILE}")[0])
        self.store.send("DELETE", "/" + self.store.objects(f"n3/{TABLE_FILE}")[0])
        self.cluster.fails("backup verify", "is damaged")
        assert len(self.back_up()) == 3
        self.cluster.run("backup verify")

    def a_wiped_node(self) -> None:
        self.cluster.kill("n3")
        assert self.back_up() == ["n1", "n2"]
        shutil.rmtree(self.cluster.folder / "n3" / "data")
        self.cluster.start("n3", waits=False)
        self.back_up()
        self.cluster.wait_for("n3")
        assert len(self.back_up()) == 3

    def a_join_and_a_leave(self) -> None:
        cluster, folder = self.cluster, self.cluster.folder
        (folder / "n4").mkdir()
        (folder / "n4" / "quoit.toml").write_text(
            'node = { name = "n4", listen = "127.0.0.1:7104", rack = "r4", '
            'data_directory = "data" }\n'
            'cluster.contacts = ["127.0.0.1:7102", "127.0.0.1:7103"]\n'
            'tls.secret_file = "../secret"\n'
        )
        cluster.start("n4", waits=False)
        until("n4 waits to join", lambda: "n4 joins" in cluster.attempt("plan").stdout)
        cluster.run("leave n1")
        cluster.run("apply --yes")
        cluster.wait_for("n4")
        cluster.run("tables create other")
        # A backup during moves may be incomplete, but must not be listed as complete then.
        while "n1" in [node["node"] for node in cluster.json("status")["nodes"]]:
            self.write()
            cluster.attempt("backup now")
            time.sleep(2)
        cluster.kill("n1")
        cluster.run("tables drop other --yes")
        assert self.back_up() == ["n2", "n3", "n4"]

    def another_key(self) -> None:
        earlier = self.store.objects("")
        (self.scratch / "key").write_text(KEYS[1])
        self.back_up()
        assert set(earlier) < set(self.store.objects(""))

    def a_kill_during_an_upload(self) -> None:
        self.write(count=40, value_bytes=150_000)
        name = self.cluster.json("backup now --no-wait")["name"]

        def is_at_second_part(method: str, path: str) -> bool:
            return method == "PUT" and "/n2/" in path and "partNumber=2" in path

        self.proxy.delays = is_at_second_part
        until("n2 is in the middle of a file", lambda: self.proxy.delayed)
        self.cluster.kill("n2")
        self.proxy.deliver()
        self.cluster.start("n2")
        until("n2 has continued", lambda: self.has_all_parts(name))
        self.promised.add(name)

    def all_hosts_are_gone(self) -> None:
        self.cluster.kill(*self.cluster.nodes)
        for path in self.cluster.folder.rglob("*"):
            content = path.read_bytes() if path.is_file() else b""
            assert not any(it.encode() in content for it in [SECRET, *KEYS]), path
        shutil.rmtree(self.cluster.folder)
        self.cluster = new = Cluster(self.program, self.scratch / "new", 1, {})
        files = f"--key-file {self.scratch}/key --credentials-file {self.scratch}/credentials"
        plain = f"{URL} {files} --endpoint http://127.0.0.1:{PORT}"
        with_tls = f"{URL} {files} --endpoint https://127.0.0.1:{TLS_PORT}"
        new.fails(f"backup list {with_tls}", "certificate")
        with_tls += f" --authority {self.store.folder}/s3.pem"
        restored = set()
        for key in KEYS:
            (self.scratch / "key").write_text(key)
            for backup in new.json(f"backup verify {with_tls}")["backups"]:
                if backup["complete"]:
                    self.restore(plain, backup["name"], backup["time_ms"] / 1000)
                    restored.add(backup["name"])
        assert self.promised <= restored, self.promised - restored
        (self.scratch / "key").write_text("89ab" * 16)
        new.fails(f"restore {plain} --backup latest", "wrong backup key")
        print(f"{len(restored)} backups restored")

    def restore(self, bucket: str, name: str, seconds: float) -> None:
        """Requires all writes from before the backup, and nothing that was not written."""
        self.cluster.run(f"restore {bucket} --backup {name} --table t --into t{name}")
        found = set(self.cluster.run(f"export t{name} --order none").splitlines())
        for acknowledged, lines in self.written:
            assert acknowledged >= seconds or lines <= found, f"{name} lacks writes"
            found -= lines
        assert not found, f"{name} has lines that nobody wrote"


def main() -> None:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as scratch:
        began = time.monotonic()
        try:
            faults = Faults(sys.argv[1], sys.argv[2], Path(scratch))
            for step in (
                faults.wrong_credentials,
                faults.scheduled_backups_and_a_stopped_server,
                faults.a_kill_during_a_deletion_and_delayed_deletions,
                faults.a_damaged_and_a_missing_object,
                faults.a_wiped_node,
                faults.a_join_and_a_leave,
                faults.another_key,
                faults.a_kill_during_an_upload,
                faults.all_hosts_are_gone,
            ):
                step()
                seconds = time.monotonic() - began
                print(
                    f"{seconds:4.0f} s: {step.__name__.replace('_', ' ')}", flush=True
                )
        except BaseException:
            for log in sorted(Path(scratch).glob("*/*log*")):
                print(f"--- {log.name}", *log.read_text().splitlines()[-8:], sep="\n")
            raise
        faults.cluster.kill(*faults.cluster.nodes)
        faults.store.stop()


main()
