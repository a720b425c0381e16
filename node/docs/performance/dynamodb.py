"""Measures puts and gets by the DynamoDB API."""

import http.client
import json
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import asdict
from typing import Any

from cluster import NODES, Cluster, Figures, MeasurementError, run
from results import Row, Sizes

# Distance between a node's port and its HTTP port, in `quoit up`.
HTTP_PORT_STEP = 100
# The cluster accepts any signature until it has a token.
ANY_SIGNATURE = (
    "AWS4-HMAC-SHA256 Credential=any/20300101/local/dynamodb/aws4_request, "
    "SignedHeaders=host, Signature=0"
)


def headers_of(operation: str) -> dict[str, str]:
    return {
        "X-Amz-Target": f"DynamoDB_20120810.{operation}",
        "X-Amz-Date": "20300101T000000Z",
        "Content-Type": "application/x-amz-json-1.0",
        "Authorization": ANY_SIGNATURE,
    }


class Connection:
    """One connection to an endpoint on loopback."""

    def __init__(self, stack: ExitStack, port: int) -> None:
        self.http = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
        stack.callback(self.http.close)

    def call(self, operation: str, request: dict[str, Any]) -> dict[str, Any]:
        try:
            self.http.request(
                "POST", "/", json.dumps(request).encode(), headers_of(operation)
            )
            response = self.http.getresponse()
        except OSError as error:
            self.http.close()
            raise MeasurementError(f"{operation} has failed: {error}") from error
        answer: dict[str, Any] = json.load(response)
        if response.status != http.client.OK:
            raise MeasurementError(f"{operation} has failed: {answer}")
        return answer


def rates(stack: ExitStack, cluster: Cluster, sizes: Sizes) -> Iterator[Row]:
    """Measures puts and gets natively, through the endpoint, and in dynoxide."""
    token = run([*cluster.client, "token", "create", "bench", "--role=admin"]).strip()
    key = {"AWS_ACCESS_KEY_ID": "bench", "AWS_SECRET_ACCESS_KEY": token}
    first = cluster.port + HTTP_PORT_STEP
    nodes = ",".join(f"http://127.0.0.1:{first + node}" for node in range(NODES))

    def measure(name: str, target: str) -> Iterator[Row]:
        def bench(options: str) -> Figures:
            command = cluster.bench_command(f"{target} --keys={sizes.keys} {options}")
            return Figures.parse(run(command, None, **key))

        bench("--workload=put --load --operations=1")
        for workload in ("put", "get"):
            cluster.wait_until_idle()
            times = f"--warm-up={sizes.warm_up} --seconds={sizes.seconds}"
            figures = bench(f"--workload={workload} --in-flight=128 {times}")
            yield {"name": name, "workload": workload, **asdict(figures)}

    yield from measure("native", "--policy=register")
    yield from measure("endpoint", f"--api=dynamodb --endpoint={nodes}")
    name, port = start_dynoxide(stack, cluster)
    yield from measure(name, f"--api=dynamodb --endpoint=http://127.0.0.1:{port}")


def start_dynoxide(stack: ExitStack, cluster: Cluster) -> tuple[str, int]:
    """Starts dynoxide. Returns its name with the version, and its port."""
    port = cluster.port + 2 * HTTP_PORT_STEP - 1
    file = cluster.folder / "dynoxide.db"
    options = ["--host=127.0.0.1", f"--port={port}", f"--db-path={file}"]
    process = cluster.start("serve", *options, program="dynoxide")
    connection = Connection(stack, port)
    cluster.wait_until(process, lambda: bool(connection.call("ListTables", {})))
    return run(["dynoxide", "--version"]).strip(), port
