#!/usr/bin/env bash
# Restarts three nodes one after the other, behind nginx and HAProxy with the configurations of node/balancers. Clients of DynamoDB and S3
# go through both, and repeat nothing. No request may fail. Then nodes fail before they answer, and no write may arrive twice.
#
# Usage: .ci/balancers.sh PROGRAM
set -euo pipefail
cd "$(dirname "$0")/.."

program="${1:?name the program quoit}"
PATH="$PATH:/usr/sbin"
hash nginx haproxy || { echo "NOT TESTED HERE: load balancers, because only root can install them"; exit 0; }
source .ci/sdks.sh
[ -n "$python_sdk" ] || exit 0

tls="$(realpath -m "${CARGO_TARGET_DIR:-target}")/ci/balancers"
rm -rf "$tls"
"$program" ca https quoit.example.com 127.0.0.1 --out "$tls"
ln -s http.key "$tls/http.pem.key"
source .ci/cluster.sh
token="$("$program" --client "$scratch/data" token create shop --role admin --table 'shop-*')"

# Restarts each node with these settings, as an operator would.
export QUOIT_HTTP_CERTIFICATE="$tls/http.pem" QUOIT_HTTP_KEY="$tls/http.key" QUOIT_HTTP_TRUSTED_PROXIES=127.0.0.1
export QUOIT_HTTP_STOP_NOTICE_SECONDS=5
declare -A processes
roll() {
    for node in n1 n2 n3; do
        process="${processes[$node]:-$(process_of "$node")}"
        kill "$process"
        while kill -0 "$process" 2>/dev/null; do sleep 0.1; done
        start_again "$node"
        processes[$node]=$!
        timeout 60 bash -c 'until "$@"; do sleep 0.5; done' - "$program" ready --full --config "$scratch/data/$node/quoit.toml"
    done
}
roll

# Prints a configuration with the addresses of this cluster, and with two ports from the given one on.
adapted() {
    local edits=(-e "s#/etc/quoit#$tls#g; s/0\.0\.0\.0/127.0.0.1/; s/\b8201\b/$2/; s/\b8271\b/$(($2 + 1))/")
    for n in 1 2 3; do
        edits+=(-e "s/192.0.2.$n:7201/127.0.0.1:$((port + 99 + n))/; s/192.0.2.$n:7271/127.0.0.1:$((port + 169 + n))/")
    done
    sed "${edits[@]}" "node/balancers/$1"
}
start_nginx "access_log off; $(adapted nginx.conf "$port")"
adapted haproxy.cfg $((port + 2)) >"$scratch/haproxy.cfg"
haproxy -n 1000 -db -f "$scratch/haproxy.cfg" &
sleep 1

env -i PATH="$PATH" HOME="$scratch" AWS_EC2_METADATA_DISABLED=true AWS_CA_BUNDLE="$tls/http-authority.pem" TOKEN="$token" \
    "$python_sdk/bin/python" .ci/calls/balanced.py "$scratch/running" "$port" $((port + 2)) &
load=$!
until [ -e "$scratch/running" ]; do kill -0 "$load"; sleep 0.1; done
roll
rm "$scratch/running"
wait "$load" || { cat "$scratch/nginx.log"; exit 1; }

kill "${processes[@]}"
wait "${processes[@]}" || true
python3 .ci/calls/repeated.py "$tls" $((port + 100)) "$port" $((port + 2))
