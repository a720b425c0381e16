#!/usr/bin/env bash
# Compares the HTTP API of a running cluster with its OpenAPI document: sends valid and invalid requests, and checks the
# answers. Takes at most three minutes. If schemathesis cannot be installed, nothing is tested, and the script says so.
#
# Usage: .ci/schemathesis.sh [PROGRAM]. Without PROGRAM, the node is built first. SCHEMATHESIS_SEED determines the
# requests. It is 1 by default, so that a failure is due to the change that is tested. Try others too.
set -euo pipefail
cd "$(dirname "$0")/.."
top="$PWD"

version=4.32.5
target="$(realpath -m "${CARGO_TARGET_DIR:-target}")"
tool="$target/schemathesis-$version"
if [ ! -x "$tool/bin/schemathesis" ]; then
    { python3 -m venv "$tool" && "$tool/bin/pip" install -q "schemathesis==$version"; } \
        || { rm -rf "$tool"; echo "NOT TESTED HERE: the OpenAPI document, because schemathesis cannot be installed"; exit 0; }
fi
program="${1:-}"
if [ -z "$program" ]; then
    cargo build
    program="$target/debug/quoit"
fi

source .ci/cluster.sh
address="http://127.0.0.1:$((port + 100))"
# The settings of the tool, and why they differ from its defaults:
# - After a key was deleted under one sort key, it may still have values under others (`use_after_free`).
# - Requests that are valid by the document may be refused all the same: the table cannot satisfy them (422), a
#   precondition is false (412), they do not say which siblings they mean (428), or they have too little time (504).
# - Each line of a batch has an answer of its own, so a batch with invalid lines is not refused.
cat >"$scratch/schemathesis.toml" <<'TOML'
continue-on-failure = true
request-timeout = 30

[checks]
use_after_free.enabled = false
not_a_server_error.expected-statuses = ["2xx", "3xx", "4xx", "504"]
positive_data_acceptance.expected-statuses = ["2xx", "3xx", "401", "403", "404", "409", "412", "416", "422", "428", "504"]

[[operations]]
include-operation-id = "batch"
checks.negative_data_rejection.enabled = false
TOML
curl -sS --fail-with-body -o "$scratch/openapi.json" "$address/v1/openapi.json"
# Prints the document with fewer possible parameters. Random names of tables, contexts and tags would hardly ever be
# those of existing tables and keys. The last 16 digits of the id of a change are the time at which it was begun, and
# nodes refuse ids from the future.
narrowed() {
    python3 - "$scratch/openapi.json" "$1" <<'PYTHON'
import json, sys, time
path, table = sys.argv[1:]
with open(path) as file:
    document = json.load(file)
parameters = document["components"]["parameters"]
if table:
    parameters["table"]["schema"] = {"enum": [table]}
    document["components"]["schemas"]["Action"]["properties"]["table"] = {"enum": [table]}
document["paths"]["/v1/buckets/{bucket}/objects/{key}"]["parameters"][0]["schema"] = {"enum": ["photos"]}
parameters["Quoit-Context"]["schema"] = {"enum": [""]}
for name in ["If-Match", "If-None-Match"]:
    parameters[name]["schema"] = {"enum": ["*", '"1.AQID"', 'W/"2j.AQID", "other"']}
begun = int(time.time() * 1_000) << 16
parameters["Quoit-Repeats"]["schema"] = {"type": "string", "pattern": f"^[0-9a-f]{{32}}{begun:016x}$"}
print(json.dumps(document))
PYTHON
}
compare() {
    # The tool writes files into its working directory.
    (cd "$scratch" && SCHEMATHESIS_HOOKS="$top/.ci/schemathesis_hooks.py" "$tool/bin/schemathesis" \
        --config-file schemathesis.toml run --seed "${SCHEMATHESIS_SEED:-1}" --url "$address" "$@")
}
for policy in siblings latest register; do
    curl -sS --fail-with-body -o /dev/null -X PUT --json "{\"policy\": \"$policy\"}" "$address/v1/tables/$policy"
    narrowed "$policy" >"$scratch/$policy.json"
    compare --max-time 30 --include-path-regex '/(keys|batch)' "$scratch/$policy.json"
done
curl -sS --fail-with-body -o /dev/null -X PUT --json '{"key": "id:S"}' "$address/v1/tables/items"
compare --max-time 15 --include-path-regex '/transactions' "$scratch/register.json"
narrowed items >"$scratch/items.json"
compare --max-time 15 --include-path-regex '/(keys|batch)' "$scratch/items.json"
"$program" --client "$scratch/data" buckets create photos
compare --max-time 10 --include-path-regex '/objects' "$scratch/register.json"
# Requests for tables are compared with the whole document. Only the coverage phase gets a list of possible tags,
# because there the tool takes the tag `0` for valid, although the document's pattern forbids it.
# The answer to a watch has no end, so that route is left to `node/tests/program/http/watch.rs`.
tables=(--max-time 20 --exclude-path-regex '/(keys|batch|watch|transactions|objects)')
narrowed "" >"$scratch/tables.json"
compare "${tables[@]}" --phases examples,fuzzing,stateful "$scratch/openapi.json"
compare "${tables[@]}" --phases coverage "$scratch/tables.json"
