import boto3

db = boto3.Session("any", "any", region_name="local").resource("dynamodb", endpoint_url="http://127.0.0.1:7201")
table = db.create_table(
    TableName="prices",
    KeySchema=[{"AttributeName": "fruit", "KeyType": "HASH"}],
    AttributeDefinitions=[{"AttributeName": "fruit", "AttributeType": "S"}],
    BillingMode="PAY_PER_REQUEST",
)
table.put_item(Item={"fruit": "pears", "price": 4})
print(table.get_item(Key={"fruit": "pears"})["Item"]["price"])
