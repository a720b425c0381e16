#!/usr/bin/env bash
# Runs the examples for `register` tables while each node in turn is killed, and checks that their counts are exact.
# The example `mirror` is killed too, and its copy must be exact. Then runs the examples for the DynamoDB endpoint, with the real SDKs.
# At last it runs the examples of the README that need other programs than `quoit`.
#
# Usage: .ci/examples.sh [FOLDER]. FOLDER has the program `quoit` and the folder `examples`. Without it, they are built.
set -euo pipefail
cd "$(dirname "$0")/.."

built="${1:-}"
if [ -z "$built" ]; then
    cargo build --workspace --bins --examples
    built="${CARGO_TARGET_DIR:-target}/debug"
fi
program="$built/quoit"
source .ci/sdks.sh
source .ci/java_and_go.sh
source .ci/cluster.sh
export QUOIT_CLIENT="$scratch/data/client"

# Runs an example with its further arguments, and adds its output to a file with the example's name.
example() {
    "$built/examples/$1" "$QUOIT_CLIENT" "${@:2}" >>"$scratch/$1"
}

# Runs an example ten times, one after the other.
ten_times() {
    for _ in $(seq 10); do example "$1"; done
}

# Ends the script unless a result is as expected.
expect() {
    echo "$1: $3"
    [ "$2" = "$3" ] || { echo "but it should be $2"; exit 1; }
}

# Runs the example `bank` until it has made transfers. A single run may end before: its transfers can wait for a node that is killed.
transfer_again() {
    for _ in $(seq 20); do
        example bank 1
        [[ "$(tail -n 1 "$scratch/bank")" = "0 transfers"* ]] || return 0
    done
    echo "the bank makes no transfers"
    exit 1
}

# Starts the example `mirror`, after it has killed the one that runs.
restart_mirror() {
    [ -z "${mirror:-}" ] || { kill -9 "$mirror"; wait "$mirror" 2>/dev/null || [ $? = 137 ]; }
    "$built/examples/mirror" "$QUOIT_CLIENT" mirrored "$scratch/mirror.db" >>"$scratch/mirror" &
    mirror=$!
}

# Inserts, replaces and deletes items of the mirrored table for some seconds. Most keys are written once, so that a later
# write does not hide a lost event. Writes may fail while a node is down: the copy must be exact anyway.
change_mirrored() {
    local bench=("$program" bench --workload put --table mirrored --keys 2000 --documents --value-bytes 40)
    "${bench[@]}" --seed "$RANDOM" --rate 150 --warm-up 0 --seconds 2 >/dev/null 2>&1 &
    for key in $("$program" keys mirrored --limit 10 2>/dev/null); do
        "$program" delete mirrored "$key" >/dev/null 2>&1 || true
    done
    wait $!
}

# Waits until the example `mirror` has made this number of copies, and then until its file equals the table.
expect_mirror() {
    for _ in $(seq 600); do
        [ "$(grep -c copied "$scratch/mirror")" -lt "$2" ] || break
        sleep 0.1
    done
    expect "the mirror $1" exact "$(.ci/mirror.py "$program" mirrored "$scratch/mirror.db")"
    expect "its copies of the whole table" "$2" "$(grep -c copied "$scratch/mirror")"
}

"$program" tables create mirrored --policy register --feed on >/dev/null
: >"$scratch/mirror"
change_mirrored & running=($!)
sleep 1
restart_mirror
wait "${running[@]}"
expect_mirror "that began during writes" 1

# The first runs create the tables.
example counter
example seats
example leader
transfer_again
for node in n1 n2 n3; do
    ten_times counter & running=($!)
    ten_times seats & running+=($!)
    example leader & running+=($!)
    example leader & running+=($!)
    example bank 4 & running+=($!)
    change_mirrored & running+=($!)
    sleep 0.3
    kill -9 "$(process_of "$node")"
    for _ in 1 2 3; do
        sleep 0.4
        restart_mirror
    done
    for process in "${running[@]}"; do wait "$process"; done
    transfer_again
    start_again "$node"
done

expect "visits of 31 runs" 620 "$("$program" get counters visits)"
expect "buyers with a seat" 93 "$(grep -c 'has the seat' "$scratch/seats")"
expect "seats that are sold" 93 "$("$program" export --table seats 2>/dev/null | wc -l)"
expect "tokens of the leaders" "1 2 3 4 5 6 7" "$(grep -oP 'with token \K[0-9]+' "$scratch/leader" | sort -n | xargs)"
expect "totals of the bank" 500 "$(grep -oP 'the total is \K[0-9]+' "$scratch/bank" | sort -u | xargs)"

expect_mirror "after the kills" 1
# The changes while the feed is off have no events.
"$program" tables alter mirrored --feed off >/dev/null
change_mirrored
"$program" tables alter mirrored --feed on >/dev/null
expect_mirror "after its feed has ended" 2

endpoint="http://127.0.0.1:$((port + 100))"
# Runs a program without the user's own settings for AWS and for proxies.
with_sdk() {
    env -i PATH="$PATH" HOME="$scratch" AWS_EC2_METADATA_DISABLED=true QUOIT_ENDPOINT="$endpoint" "$@"
}
orders="order 2 is paid now order 2 is paid already order 3 has plums order 2 has pears pears are in order 2"

first="$(<"$sdk_examples/python/first.py")"
# shellcheck disable=SC2016
shown="$(sed -n '/^```python$/,/^```$/{/^```/!p}' README.md)"
[ "$first" = "$shown" ] || { echo "the Python in README.md differs from $sdk_examples/python/first.py"; exit 1; }
if [ -n "$python_sdk" ]; then
    # Only the port differs from the README's lines.
    expect "first.py" 4 "$(with_sdk "$python_sdk/bin/python" -c "${first/http:\/\/127.0.0.1:7201/$endpoint}")"
    expect "orders.py" "$orders order 1 is cancelled order 2 stays 1 of 3 cancelled" \
        "$(with_sdk "$python_sdk/bin/python" "$sdk_examples/python/orders.py" | xargs)"
fi
if [ -n "$javascript_sdk" ]; then
    expect "orders.js" "$orders" "$(with_sdk node "$javascript_sdk/orders.js" | xargs)"
fi
[ -z "$java_orders" ] || expect "Orders.java" "$orders" \
    "$(with_sdk java -XX:TieredStopAtLevel=1 -Duser.home="$scratch" -cp "$java_orders" Orders | xargs)"
[ -z "$go_orders" ] || expect "orders.go" "$orders" "$(with_sdk "$go_orders" | xargs)"

# The README's commands for the suite and the simulator.
mapfile -t commands < <(sed -n 's,^target/debug/\(quoit-.*\),\1,p' README.md)
[ "${#commands[@]}" = 2 ]
for command in "${commands[@]}"; do
    read -ra words <<<"$command"
    "$built/${words[0]}" "${words[@]:1}"
done
