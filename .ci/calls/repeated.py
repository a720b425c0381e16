"""Checks that a load balancer passes each write to one node only, and avoids a node whose port is closed.

Usage: repeated.py FOLDER_OF_CERTIFICATES FIRST_NODE_PORT BALANCER_PORT...

The port of the first node is closed. This program plays the other two, which fail before they answer if the path says so.
"""

import collections
import http.client
import http.server
import ssl
import sys
import threading
import time

tls, first, *balancers = sys.argv[1:]
received: dict[str, list[int]] = collections.defaultdict(list)


class Node(http.server.BaseHTTPRequestHandler):
    """Notes each request with the length of its body."""

    protocol_version = "HTTP/1.1"

    def answer(self) -> None:
        length = len(self.rfile.read(int(self.headers.get("Content-Length", 0))))
        while "Transfer-Encoding" in self.headers:
            size = int(self.rfile.readline(), 16)
            length += len(self.rfile.read(size + 2)) - 2
            if size == 0:
                break
        received[self.path].append(length)
        if self.path.endswith("/fails"):
            self.close_connection = True
            return
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    do_GET = do_PUT = do_DELETE = do_POST = do_PATCH = answer

    def log_message(self, format: str, *args: object) -> None:
        pass


class Server(http.server.ThreadingHTTPServer):
    """Says nothing about connections that a balancer resets, as its probes do."""

    def handle_error(self, request: object, client_address: object) -> None:
        pass


def status_of(port: str, method: str, path: str, length: int, is_chunked: bool) -> int:
    """Sends a request to a balancer. Returns 0 if the balancer closes the connection without an answer."""
    context = ssl.create_default_context(cafile=f"{tls}/http-authority.pem")
    link = http.client.HTTPSConnection(
        "127.0.0.1", int(port), timeout=60, context=context
    )
    body = b"v" * length
    try:
        if is_chunked:
            link.request(
                method,
                path,
                iter([body]),
                {"X-Amz-Decoded-Content-Length": str(length)},
            )
        else:
            link.request(method, path, body)
        return link.getresponse().status
    except ConnectionError:
        return 0
    finally:
        link.close()


def wait_for_nodes(port: str) -> None:
    """A balancer avoids the nodes that have failed for a while."""
    deadline = time.monotonic() + 60
    while status_of(port, "GET", "/v1/tables", 0, False) != 200:
        assert time.monotonic() < deadline, f"the balancer at {port} finds no node"
        time.sleep(0.1)


served = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
served.load_cert_chain(f"{tls}/http.pem", f"{tls}/http.key")
for number in (1, 2):
    node = Server(("127.0.0.1", int(first) + number), Node)
    node.socket = served.wrap_socket(node.socket, server_side=True)
    threading.Thread(target=node.serve_forever, daemon=True).start()


def check(
    port: str, ending: str, method: str, length: int, is_chunked: bool = False
) -> None:
    """Sends a write, which must reach exactly one node."""
    # Signatures cover the path, so it must arrive as it was sent.
    path = f"/v1/{len(received)}//%2e%2F{method}/{ending}"
    status = status_of(port, method, path, length, is_chunked)
    assert (status == 200) == (ending == "works") and received[path] == [length], (
        port,
        path,
        status,
        received[path],
    )


for port in balancers:
    wait_for_nodes(port)
# nginx tries the closed port again after `fail_timeout`, so each of these writes meets it.
for method, length in [("DELETE", 0), ("PUT", 99_999), ("PUT", 100_000)]:
    end = time.monotonic() + 4
    while time.monotonic() < end:
        for port in balancers:
            check(port, "works", method, length)
# The lengths lie on both sides of the limit in nginx.conf.
puts = [
    ("PUT", length, is_chunked)
    for length in (3, 99_999, 100_000)
    for is_chunked in (False, True)
]
for port in balancers:
    for write in [("DELETE", 0, False), ("POST", 3, False), ("PATCH", 3, False), *puts]:
        wait_for_nodes(port)
        check(port, "fails", *write)
print("no balancer has repeated a write")
