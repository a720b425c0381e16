"""Measures the DynamoDB API on items of 20 attributes, with two indexes and a stream."""

import asyncio
import itertools
import json
import random
import re
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing

from cluster import NODES, Cluster, MeasurementError
from dynamodb import HTTP_PORT_STEP, Connection, headers_of, start_local
from results import Row, Sizes
from tracking import catch_up

IN_FLIGHT = 48
PARTITION_ITEMS = 100
INDEXED = ("shop", "courier")


def text(length: int) -> Row:
    return {"S": random.randbytes(length // 2).hex()}


def key(number: int) -> Row:
    partition, sort = divmod(number, PARTITION_ITEMS)
    return {"pk": {"S": f"customer-{partition}"}, "sk": {"S": f"order-{sort}"}}


def item(number: int) -> Row:
    """About 1 KiB. Each put moves the item's entry in both indexes."""
    return (
        key(number)
        | {name: text(12) for name in INDEXED}
        | {f"number{it}": {"N": str(random.randrange(10**7))} for it in range(6)}
        | {f"text{it}": text(80) for it in range(10)}
    )


def definition() -> Row:
    def schema(partition: str) -> list[Row]:
        kinds = [(partition, "HASH"), ("sk", "RANGE")]
        return [{"AttributeName": name, "KeyType": kind} for name, kind in kinds]

    return {
        "TableName": "orders",
        "BillingMode": "PAY_PER_REQUEST",
        "KeySchema": schema("pk"),
        "AttributeDefinitions": [
            {"AttributeName": it, "AttributeType": "S"} for it in ("pk", "sk", *INDEXED)
        ],
        "GlobalSecondaryIndexes": [
            {
                "IndexName": f"by-{it}",
                "KeySchema": schema(it),
                "Projection": {"ProjectionType": "ALL"},
            }
            for it in INDEXED
        ],
        "StreamSpecification": {
            "StreamEnabled": True,
            "StreamViewType": "NEW_AND_OLD_IMAGES",
        },
    }


# For each operation: the request for the item with a number.
CALLS: dict[str, Callable[[int], Row]] = {
    "GetItem": lambda number: {"Key": key(number), "ConsistentRead": True},
    "Query": lambda number: {
        "KeyConditionExpression": "pk = :p",
        "ExpressionAttributeValues": {":p": key(number)["pk"]},
        "ConsistentRead": True,
    },
    "PutItem": lambda number: {"Item": item(number)},
    "UpdateItem": lambda number: {
        "Key": key(number),
        "UpdateExpression": "SET text0 = :t",
        "ExpressionAttributeValues": {":t": text(80)},
    },
}


def requests(operation: str, items: int) -> list[bytes]:
    """A request for each item. They are encoded beforehand, to spare the cores."""

    def encode(number: int) -> bytes:
        body = json.dumps({"TableName": "orders"} | CALLS[operation](number))
        headers = headers_of(operation) | {"Content-Length": str(len(body))}
        lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        return f"POST / HTTP/1.1\r\nHost: localhost\r\n{lines}\r\n{body}".encode()

    return [encode(number) for number in random.sample(range(items), items)]


async def send(ports: list[int], waiting: Iterator[bytes]) -> int:
    """Sends all requests, and returns their number. Throttled ones are repeated."""

    async def send_to(port: int) -> int:
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        count = 0
        with closing(writer):
            for request in waiting:
                while True:
                    writer.write(request)
                    head = await reader.readuntil(b"\r\n\r\n")
                    [length] = re.findall(rb"content-length: (\d+)", head.lower())
                    body = await reader.readexactly(int(length))
                    if head.startswith(b"HTTP/1.1 200"):
                        break
                    if b"throttl" not in body.lower():
                        raise MeasurementError(f"a call has failed: {body!r}")
                    await asyncio.sleep(0.05)
                count += 1
        return count

    return sum(await asyncio.gather(*map(send_to, ports * (IN_FLIGHT // len(ports)))))


def load(stack: ExitStack, ports: list[int], items: int) -> None:
    Connection(stack, ports[0]).call("CreateTable", definition())
    asyncio.run(send(ports, iter(requests("PutItem", items))))


def rate(
    cluster: Cluster, ports: list[int], operation: str, items: int, seconds: int
) -> float:
    """Calls a second. Quoit's writes last until indexes and stream have caught up."""
    # Two versions of each item, because a write that changes nothing has no event.
    endless = itertools.cycle(requests(operation, items) + requests(operation, items))
    began = time.monotonic()
    waiting = itertools.takewhile(lambda _: time.monotonic() < began + seconds, endless)
    count = asyncio.run(send(ports, waiting))
    if len(ports) == NODES and operation in ("PutItem", "UpdateItem"):
        catch_up(cluster)
    return round(count / (time.monotonic() - began), 1)


def rates(stack: ExitStack, cluster: Cluster, sizes: Sizes) -> Iterator[Row]:
    """Measures in a cluster without a token, and in DynamoDB Local."""
    nodes = [cluster.port + HTTP_PORT_STEP + node for node in range(NODES)]
    stores = [
        ("quoit", nodes, sizes.warm_up),
        ("local", [start_local(stack, cluster)[1]], sizes.dynamodb_local_warm_up),
    ]
    for _, ports, _ in stores:
        load(stack, ports, sizes.peer_keys)
    for operation in CALLS:
        row: Row = {"name": operation}
        for store, ports, warm_up in stores:
            rate(cluster, ports, operation, sizes.peer_keys, warm_up)
            row[store] = rate(cluster, ports, operation, sizes.peer_keys, sizes.seconds)
        yield row
