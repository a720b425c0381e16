// A shop's orders, with the AWS SDK for JavaScript: a counter, a conditional update, a query for the latest items,
// and an index.

import { env } from "node:process";
import {
  ConditionalCheckFailedException,
  CreateTableCommand,
  DeleteTableCommand,
  DynamoDBClient,
  waitUntilTableExists,
  waitUntilTableNotExists,
} from "@aws-sdk/client-dynamodb";
import { DynamoDBDocument } from "@aws-sdk/lib-dynamodb";

// Until the cluster has an access token, it accepts any key.
const client = new DynamoDBClient({
  endpoint: env.QUOIT_ENDPOINT ?? "http://127.0.0.1:7201",
  region: "local",
  credentials: { accessKeyId: env.QUOIT_KEY_ID ?? "any", secretAccessKey: env.QUOIT_KEY_SECRET ?? "any" },
});
const db = DynamoDBDocument.from(client);
const TableName = "shop-orders";

await client.send(
  new CreateTableCommand({
    TableName,
    KeySchema: [
      { AttributeName: "customer", KeyType: "HASH" },
      { AttributeName: "id", KeyType: "RANGE" },
    ],
    AttributeDefinitions: [
      { AttributeName: "customer", AttributeType: "S" },
      { AttributeName: "id", AttributeType: "N" },
      { AttributeName: "fruit", AttributeType: "S" },
    ],
    LocalSecondaryIndexes: [
      {
        IndexName: "by-fruit",
        KeySchema: [
          { AttributeName: "customer", KeyType: "HASH" },
          { AttributeName: "fruit", KeyType: "RANGE" },
        ],
        Projection: { ProjectionType: "KEYS_ONLY" },
      },
    ],
    BillingMode: "PAY_PER_REQUEST",
  }),
);
await waitUntilTableExists({ client, maxWaitTime: 60 }, { TableName });

/**
 * Stores an order under the customer's next id. The item with id 0 is the counter.
 * @param {string} customer
 * @param {string} fruit
 * @returns {Promise<void>}
 */
async function place(customer, fruit) {
  const counter = await db.update({
    TableName,
    Key: { customer, id: 0 },
    UpdateExpression: "ADD placed :one",
    ExpressionAttributeValues: { ":one": 1 },
    ReturnValues: "UPDATED_NEW",
  });
  await db.put({ TableName, Item: { customer, id: counter.Attributes?.placed, fruit, paid: false } });
}

/**
 * Marks an order as paid. Of all programs that try this, only one gets true.
 * @param {string} customer
 * @param {number} id
 * @returns {Promise<boolean>}
 */
async function pay(customer, id) {
  try {
    await db.update({
      TableName,
      Key: { customer, id },
      ConditionExpression: "paid = :no",
      UpdateExpression: "SET paid = :yes",
      ExpressionAttributeValues: { ":no": false, ":yes": true },
    });
    return true;
  } catch (error) {
    if (error instanceof ConditionalCheckFailedException) return false;
    throw error;
  }
}

for (const fruit of ["apples", "pears", "plums"]) {
  await place("ada", fruit);
}

for (let round = 0; round < 2; round++) {
  console.log("order 2 is", (await pay("ada", 2)) ? "paid now" : "paid already");
}

const latest = await db.query({
  TableName,
  KeyConditionExpression: "customer = :customer",
  ExpressionAttributeValues: { ":customer": "ada" },
  ScanIndexForward: false,
  Limit: 2,
});
for (const order of latest.Items ?? []) {
  console.log(`order ${order.id} has ${order.fruit}`);
}

const pears = await db.query({
  TableName,
  IndexName: "by-fruit",
  KeyConditionExpression: "customer = :customer AND fruit = :fruit",
  ExpressionAttributeValues: { ":customer": "ada", ":fruit": "pears" },
});
for (const order of pears.Items ?? []) {
  console.log(`pears are in order ${order.id}`);
}

await client.send(new DeleteTableCommand({ TableName }));
await waitUntilTableNotExists({ client, maxWaitTime: 60 }, { TableName });
