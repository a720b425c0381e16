"""SeaweedFS as the S3 server, and a proxy before it that delays requests."""

import http.client
import json
import re
import subprocess
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from waiting import until

ACCESS_KEY = "TESTACCESSKEY"
SECRET = "test-secret-of-the-bucket"
BUCKET = "backups"
PORT, TLS_PORT, PROXY_PORT = 8333, 8443, 8334
# The server's parts talk through sockets with fixed names in /tmp, which network
# namespaces do not separate. So its folder becomes its /tmp, which may hide its program.
SCRIPT = 'exec 3<"$0" && mount --bind . /tmp && cd /tmp && exec /proc/self/fd/3 "$@"'
PRIVATE_TMP = ["unshare", "--mount", "sh", "-c", SCRIPT]

Request = tuple[str, str, bytes, dict[str, str]]


class Store:
    """The server, with one bucket and one access key."""

    def __init__(self, weed: str, folder: Path) -> None:
        self.weed, self.folder = weed, folder
        (folder / "data").mkdir(parents=True)
        credentials = [{"accessKey": ACCESS_KEY, "secretKey": SECRET}]
        identity = {"name": "test", "credentials": credentials, "actions": ["Admin"]}
        (folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
        certificate = (
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes "
            "-subj /CN=s3 -addext subjectAltName=IP:127.0.0.1 "
            "-addext basicConstraints=critical,CA:FALSE -keyout s3.key -out s3.pem"
        )
        subprocess.run(certificate.split(), cwd=folder, check=True, capture_output=True)
        self.start()

    def start(self) -> None:
        options = (
            "server -dir=data -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false "
            "-master.peers=none "
            "-master.volumeSizeLimitMB=256 -volume.max=32 -volume.minFreeSpace=64MiB "
            f"-s3 -s3.config=s3.json -s3.port={PORT} -s3.port.https={TLS_PORT} "
            "-s3.cert.file=s3.pem -s3.key.file=s3.key -s3.port.iceberg=0 "
            "-s3.localSocket=s3.sock -filer.localSocket=filer.sock"
        )
        with (self.folder / "log.txt").open("a") as log:
            self.process = subprocess.Popen(
                [*PRIVATE_TMP, self.weed, *options.split()],
                cwd=self.folder,
                stdout=log,
                stderr=log,
            )
        until("the bucket exists", self.makes_bucket)
        until("the server stores", lambda: self.send("PUT", "/ready", b"x") is not None)

    def makes_bucket(self) -> bool:
        self.send("PUT", "")
        return self.send("GET", "?list-type=2") is not None

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    def send(self, method: str, path: str, body: bytes = b"") -> bytes | None:
        """Sends a signed request. Returns the answer, or None after a failure."""
        options = (
            f"curl -sf --max-time 10 -X {method} --aws-sigv4 aws:amz:us-east-1:s3 "
            f"--user {ACCESS_KEY}:{SECRET} -H x-amz-content-sha256:UNSIGNED-PAYLOAD "
            f"-H content-type:application/octet-stream http://127.0.0.1:{PORT}/{BUCKET}{path}"
        )
        upload = ["--data-binary", "@-"] if body else []
        done = subprocess.run(
            options.split() + upload, input=body, capture_output=True, check=False
        )
        return done.stdout if done.returncode == 0 else None

    def objects(self, text: str) -> list[str]:
        """The paths of the objects that match a pattern."""
        listing = (self.send("GET", "?list-type=2") or b"").decode()
        assert "<IsTruncated>false" in listing, listing[:300]
        paths = re.findall("<Key>(.*?)</Key>", listing)
        return [path for path in paths if re.search(text, path)]

    def damage(self, path: str) -> None:
        content = bytearray(self.send("GET", f"/{path}") or b"")
        content[len(content) // 2] ^= 1
        assert self.send("PUT", f"/{path}", bytes(content)) is not None


class Proxy(ThreadingHTTPServer):
    """Passes requests on. Those that `delays` accepts fail, and take effect later."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", PROXY_PORT), Handler)
        self.delays: Callable[[str, str], bool] = lambda method, path: False
        self.delayed: list[Request] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def deliver(self) -> None:
        self.delays = lambda method, path: False
        while self.delayed:
            assert forward(self.delayed.pop()).status < 300

    def handle_error(self, request: object, client_address: object) -> None:
        """Nodes and the server are killed in the middle of requests."""


def forward(request: Request) -> http.client.HTTPResponse:
    connection = http.client.HTTPConnection("127.0.0.1", PORT, timeout=30)
    connection.request(*request)
    return connection.getresponse()


class Handler(BaseHTTPRequestHandler):
    server: Proxy

    def answer(self) -> None:
        length = int(self.headers.get("content-length", 0))
        body = self.rfile.read(length)
        if len(body) < length:
            return
        request = (self.command, self.path, body, dict(self.headers))
        if self.server.delays(self.command, self.path):
            self.server.delayed.append(request)
            self.send_error(504)
            return
        response = forward(request)
        content = response.read()
        self.send_response_only(response.status)
        for name, value in response.getheaders():
            if name.lower() not in ("content-length", "transfer-encoding"):
                self.send_header(name, value)
        self.send_header("content-length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    do_GET = do_PUT = do_POST = do_DELETE = answer

    def log_message(self, format: str, *args: object) -> None:
        """The nodes log what has failed."""
