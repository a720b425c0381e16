#!/usr/bin/env bash
# Real SDKs with their default retries go through nginx to three nodes, which fail one after the other. No call may fail, each
# counter must be exact, and no item may go back.
#
# Usage: .ci/calls.sh PROGRAM [--long]. The long form restarts, kills and pauses each node, and takes six minutes.
set -euo pipefail
cd "$(dirname "$0")/.."

program="${1:?name the program quoit}"
# The short form has no time for the 60 s that nginx waits by default. But a healthy node may take 5 s while another one is silent. If
# nginx gave up earlier, it would take all nodes for dead.
timeout=7
faults=(n1:TERM n2:KILL n3:10)
[ "${2:-}" != --long ] || { timeout=60; faults=(n{1,2,3}:{TERM,KILL,10,70}); }

source .ci/sdks.sh
PATH="$PATH:/usr/sbin"
hash nginx || { echo "NOT TESTED HERE: repeated calls, because only root can install nginx"; exit 0; }
[ -n "$python_sdk" ] && [ -n "$javascript_sdk" ] || exit 0
source .ci/cluster.sh

front="127.0.0.1:$port"
start_nginx "
    log_format attempts '\$status \$http_amz_sdk_request';
    access_log attempts.log attempts;
    upstream quoit { least_conn; $(printf 'server 127.0.0.1:%s; ' $((port + 100)) $((port + 101)) $((port + 102))) }
    server {
        listen $front;
        location / {
            proxy_pass http://quoit;
            proxy_http_version 1.1;
            proxy_set_header Host \$http_host;
            proxy_read_timeout $timeout;
        }
    }"

sdk=(env -i PATH="$PATH" HOME="$scratch" AWS_EC2_METADATA_DISABLED=true QUOIT_ENDPOINT="http://$front")
"${sdk[@]}" "$python_sdk/bin/python" .ci/calls/load.py
"${sdk[@]}" "$python_sdk/bin/python" .ci/calls/load.py "$scratch/stop" & loads=($!)
"${sdk[@]}" node "$javascript_sdk/load.js" "$scratch/stop" & loads+=($!)

declare -A processes
for fault in "${faults[@]}"; do
    sleep 5
    echo "$fault"
    node="${fault%:*}" kind="${fault#*:}"
    process="${processes[$node]:-$(process_of "$node")}"
    if [[ "$kind" = [0-9]* ]]; then
        kill -STOP "$process"
        sleep "$kind"
        kill -CONT "$process"
    else
        kill "-$kind" "$process"
        while kill -0 "$process" 2>/dev/null; do sleep 0.1; done
        sleep 3
        start_again "$node"
        processes[$node]=$!
    fi
done
# The last node finds old requests in its sockets meanwhile.
sleep 5
touch "$scratch/stop"
for load in "${loads[@]}"; do wait "$load" || { grep -v 'no live upstreams' "$scratch/nginx.log" | tail -n 20; exit 1; }; done
repeated="$(grep -c 'attempt=2' "$scratch/attempts.log")" || { echo "no call was repeated, so this run shows nothing"; exit 1; }
echo "$(wc -l <"$scratch/attempts.log") requests; $repeated calls were repeated"
