"""The load of `.ci/calls.sh` for boto3. `load.js` does the same.

Without an argument, it creates the table. Otherwise it works until the named file exists, and then checks its items.
"""

import os
import sys
from concurrent.futures import ThreadPoolExecutor
from itertools import count, takewhile
from pathlib import Path

import boto3

TABLE = "orders"
WORKERS = 6
session = boto3.Session("any", "any", region_name="local")
db = session.client("dynamodb", endpoint_url=os.environ["QUOIT_ENDPOINT"])


def create_table() -> None:
    db.create_table(
        TableName=TABLE,
        BillingMode="PAY_PER_REQUEST",
        AttributeDefinitions=[
            {"AttributeName": it, "AttributeType": "S"} for it in ("id", "stage")
        ],
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
        GlobalSecondaryIndexes=[
            {
                "IndexName": "by-stage",
                "KeySchema": [{"AttributeName": "stage", "KeyType": "HASH"}],
                "Projection": {"ProjectionType": "ALL"},
            }
        ],
        StreamSpecification={
            "StreamEnabled": True,
            "StreamViewType": "NEW_AND_OLD_IMAGES",
        },
    )


def sell(order: str) -> str:
    """Creates a quiet item, updates it, and counts that on a busy one."""
    db.put_item(TableName=TABLE, Item={"id": {"S": order}, "stage": {"S": "open"}})
    paid = db.update_item(
        TableName=TABLE,
        Key={"id": {"S": order}},
        UpdateExpression="SET stage = :paid ADD payments :one",
        ExpressionAttributeValues={":paid": {"S": "paid"}, ":one": {"N": "1"}},
        ReturnValues="UPDATED_NEW",
    )
    assert paid["Attributes"]["payments"] == {"N": "1"}, paid
    db.update_item(
        TableName=TABLE,
        Key={"id": {"S": "total"}},
        UpdateExpression="ADD boto :one",
        ExpressionAttributeValues={":one": {"N": "1"}},
    )
    return order


def work(worker: int) -> list[str]:
    numbers = takewhile(lambda _: not Path(sys.argv[1]).exists(), count())
    return [sell(f"boto {worker} {number}") for number in numbers]


def main() -> None:
    with ThreadPoolExecutor(WORKERS) as pool:
        orders = [order for sold in pool.map(work, range(WORKERS)) for order in sold]
    pages = db.get_paginator("scan").paginate(TableName=TABLE)
    items = {item["id"]["S"]: item for page in pages for item in page["Items"]}
    for order in orders:
        assert items[order] == {
            "id": {"S": order},
            "stage": {"S": "paid"},
            "payments": {"N": "1"},
        }, items[order]
    assert items["total"]["boto"] == {"N": str(len(orders))}, (
        items["total"],
        len(orders),
    )
    print(f"boto3: {len(orders)} orders are paid and counted once")


if __name__ == "__main__":
    if len(sys.argv) > 1:
        main()
    else:
        create_table()
