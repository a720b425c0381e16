"""Uses DynamoDB and S3 through load balancers, without retries, for as long as a file exists.

Usage: balanced.py FILE PORT... Each balancer has DynamoDB on its port, and S3 on the next one.
"""

import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import boto3
from botocore.config import Config

NAME = "shop-orders"
BUCKET = "shop-files"
CONFIG = Config(retries={"total_max_attempts": 1})


class User:
    def __init__(self, port: int, size: int) -> None:
        session = boto3.Session("shop", os.environ["TOKEN"], region_name="us-east-1")
        self.items = session.client(
            "dynamodb", endpoint_url=f"https://127.0.0.1:{port}", config=CONFIG
        )
        self.objects = session.client(
            "s3", endpoint_url=f"https://127.0.0.1:{port + 1}", config=CONFIG
        )
        self.key = f"a b//{port}+{size}"
        self.size = size

    def work(self, running: Path) -> int:
        """Returns the number of requests."""
        rounds = 0
        while running.exists():
            rounds += 1
            counted = self.items.update_item(
                TableName=NAME,
                Key={"id": {"S": self.key}},
                UpdateExpression="ADD n :one",
                ExpressionAttributeValues={":one": {"N": "1"}},
                ReturnValues="UPDATED_NEW",
            )
            assert counted["Attributes"]["n"] == {"N": str(rounds)}, (counted, rounds)
            body = os.urandom(self.size)
            metadata = {f"a.{number}": "1" for number in range(60)}
            self.objects.put_object(
                Bucket=BUCKET, Key=self.key, Body=body, Metadata=metadata
            )
            read = self.objects.get_object(Bucket=BUCKET, Key=self.key)
            assert read["Body"].read() == body and read["Metadata"] == metadata, read
            time.sleep(0.05)
        assert rounds > 1, "this run shows nothing"
        return 3 * rounds


def main() -> None:
    running = Path(sys.argv[1])
    users = [
        User(int(port), size) for port in sys.argv[2:] for size in (100, 2_500_000)
    ]
    users[0].objects.create_bucket(Bucket=BUCKET)
    users[0].items.create_table(
        TableName=NAME,
        BillingMode="PAY_PER_REQUEST",
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
    )
    running.touch()
    with ThreadPoolExecutor(len(users)) as pool:
        print(
            "none of",
            sum(pool.map(lambda user: user.work(running), users)),
            "requests has failed",
        )


main()
