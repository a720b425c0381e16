"""An application that uses a cluster by HTTPS. It never repeats a request, so every failure shows."""

import hashlib
import http.client
import json
import random
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from host import expect, run, say, wait_for

PORT = 7201
S3_PORT = 7271
EMPTY_SHA256 = hashlib.sha256().hexdigest()
# Pause between two rounds of a write, an addition and a read.
PAUSE_SECONDS = 0.15


@dataclass
class Application:
    # The name in the servers' certificate, and the addresses behind it.
    host: str
    addresses: Callable[[], list[str]]
    authority: Path
    # The token of the client `shop`.
    token: str
    # The keys that were written. Each is its own value.
    _written: list[str] = field(default_factory=list)
    _additions: int = 0

    def __post_init__(self) -> None:
        self._tls = ssl.create_default_context(cafile=self.authority)
        # The default from Python 3.13 on.
        self._tls.verify_flags |= ssl.VERIFY_X509_STRICT

    def ask(self, method: str, path: str, body: str | None = None, token: str | None = None) -> tuple[int, str]:
        """Sends a request on a new connection. The status is 0 if there is no answer."""
        addresses = self.addresses()
        if not addresses:
            return 0, "no node is ready"
        address = random.choice(addresses)
        kind = "application/x-ndjson" if path.endswith("/batch") else "application/json"
        headers = {"Authorization": f"Bearer {token or self.token}", "Content-Type": kind}
        connection = http.client.HTTPConnection(self.host, PORT)
        try:
            connection.sock = self._tls.wrap_socket(
                socket.create_connection((address, PORT), 20), server_hostname=self.host
            )
            connection.request(method, f"/v1/tables/{path}", body, headers)
            answer = connection.getresponse()
            return answer.status, answer.read().decode()
        except (OSError, http.client.HTTPException) as error:
            return 0, f"{address}: {error!r}"
        finally:
            connection.close()

    def must(self, method: str, path: str, body: str | None = None) -> str:
        status, text = self.ask(method, path, body)
        expect(200 <= status < 300, f"{method} {path}: {status} {text}")
        return text

    def create_tables(self) -> None:
        """Creates the tables, and checks that all APIs answer the client, and nobody else."""
        self.must("PUT", "values", "{}")
        self.must("PUT", "sums", '{"policy": "register"}')
        expect(self.ask("GET", "values", token="0" * 64)[0] == 401, "a wrong token is accepted")
        target = ["-H", "X-Amz-Target: DynamoDB_20120810.ListTables", "-H", "Content-Type: application/x-amz-json-1.0"]
        server = ["--cacert", str(self.authority), "--resolve", f"{self.host}:{PORT}:{self.addresses()[0]}"]
        signature = ["--aws-sigv4", "aws:amz:local:dynamodb", "--config", "-"]
        url = f"https://{self.host}:{PORT}/"
        answer = run("curl", "-sS", *target, *server, *signature, "-d", "{}", url, stdin=f"user = shop:{self.token}")
        expect("TableNames" in json.loads(answer), f"the DynamoDB API answers {answer}")
        server = ["--cacert", str(self.authority), "--resolve", f"{self.host}:{S3_PORT}:{self.addresses()[0]}"]
        signature = ["--aws-sigv4", "aws:amz:local:s3", "--config", "-", "-H", f"x-amz-content-sha256: {EMPTY_SHA256}"]
        url = f"https://{self.host}:{S3_PORT}/"
        answer = run("curl", "-sS", *server, *signature, url, stdin=f"user = shop:{self.token}")
        expect("ListAllMyBucketsResult" in answer, f"the S3 API answers {answer}")

    def work(self) -> None:
        key = str(len(self._written))
        self.must("PUT", f"values/keys/{key}", key)
        self._written.append(key)
        self._additions += 1
        total = self.must("POST", "sums/keys/all/add", "1")
        # The answer has no sum if the node had to repeat the addition, and found it done.
        expect(total.strip() in ("", str(self._additions)), f"{self._additions} additions give {total}")
        self._check(random.choice(self._written))

    @contextmanager
    def load(self, during: str) -> Iterator[None]:
        """Sends requests while the block runs. None may fail."""
        has_ended = threading.Event()
        failures: list[Exception] = []
        before = len(self._written)

        def work_until_end() -> None:
            try:
                while not has_ended.wait(PAUSE_SECONDS):
                    self.work()
            except Exception as failure:  # noqa: BLE001
                failures.append(failure)

        worker = threading.Thread(target=work_until_end, daemon=True)
        worker.start()
        yield
        has_ended.set()
        worker.join()
        expect(not failures, f"{during}: a request has failed: {failures}")
        expect(len(self._written) > before, f"{during}: no request was sent")
        say(f"{during}: none of {3 * (len(self._written) - before)} requests has failed")

    def report_recovery(self, last_start: float) -> None:
        """Waits until quorum writes succeed, and says how long that took since `last_start`."""

        def succeeds(key: int) -> bool:
            status, _ = self.ask("PUT", f"values/keys/probe-{key}?timeout=1", "here")
            return 200 <= status < 300

        wait_for("quorums", lambda: all(map(succeeds, range(8))))
        took = time.monotonic() - last_start
        say(f"all addresses have changed: quorum writes by HTTP succeed {took:.1f} s after the last start")

    def check_all_data(self) -> None:
        lines = "".join(json.dumps({"op": "get", "key": key}) + "\n" for key in self._written)
        answers = [json.loads(line) for line in self.must("POST", "values/batch", lines).splitlines()]
        found = {answer["line"]: [it["value"] for it in answer.get("siblings", [])] for answer in answers}
        lost = [key for line, key in enumerate(self._written, 1) if found.get(line) != [key]]
        expect(not lost, f"acknowledged writes are lost: {lost}")
        self.work()

    def _check(self, key: str) -> None:
        value = self.must("GET", f"values/keys/{key}")
        expect(value == key, f"key {key} has the value {value}")
