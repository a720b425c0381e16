// The load of `.ci/calls.sh` for the AWS SDK for JavaScript. It works until the named file exists, and then checks its items.

import { deepStrictEqual, ok } from "node:assert";
import { existsSync } from "node:fs";
import { argv, env } from "node:process";
import { DynamoDBClient } from "@aws-sdk/client-dynamodb";
import { DynamoDBDocument, paginateScan } from "@aws-sdk/lib-dynamodb";

const TableName = "orders";
const WORKERS = 6;
const endpoint = env.QUOIT_ENDPOINT;
ok(endpoint, "QUOIT_ENDPOINT is not set");
const credentials = { accessKeyId: "any", secretAccessKey: "any" };
const db = DynamoDBDocument.from(new DynamoDBClient({ endpoint, region: "local", credentials }));

/**
 * Creates a quiet item, updates it, and counts that on a busy one.
 * @param {string} id
 */
async function sell(id) {
  await db.put({ TableName, Item: { id, stage: "open" }, ConditionExpression: "attribute_not_exists(id)" });
  const paid = await db.update({
    TableName,
    Key: { id },
    UpdateExpression: "SET stage = :paid ADD payments :one",
    ExpressionAttributeValues: { ":paid": "paid", ":one": 1 },
    ReturnValues: "UPDATED_NEW",
  });
  deepStrictEqual(paid.Attributes, { stage: "paid", payments: 1 });
  await db.update({ TableName, Key: { id: "total" }, UpdateExpression: "ADD js :one", ExpressionAttributeValues: { ":one": 1 } });
}

let orders = 0;
async function work() {
  while (!existsSync(argv[2])) await sell(`js ${orders++}`);
}
await Promise.all(Array.from({ length: WORKERS }, work));

const items = new Map();
for await (const page of paginateScan({ client: db }, { TableName })) {
  for (const item of page.Items ?? []) items.set(item.id, item);
}
for (let number = 0; number < orders; number++) {
  deepStrictEqual(items.get(`js ${number}`), { id: `js ${number}`, stage: "paid", payments: 1 });
}
deepStrictEqual(items.get("total").js, orders);
console.log(`JavaScript: ${orders} orders are paid and counted once`);
