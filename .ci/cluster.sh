# shellcheck shell=bash
# For other scripts, which read this file with `source`. Starts three nodes of `$program` on loopback, and stops them
# and all other background jobs at the end. Sets `port`, the port of the first node, and `scratch`, a folder with the
# cluster's `data` and with the output of `quoit up` in `up.txt`.

scratch="$(mktemp -d)"
finish() {
    jobs -p | xargs -r kill 2>/dev/null || true
    wait
    rm -rf "$scratch"
}
trap finish EXIT

# The first of four consecutive UDP ports that are free, like the same TCP ports and those 100 and 170 above them.
port="$(python3 - <<'PYTHON'
import random, socket
def is_free(port):
    for kind, at in [(socket.SOCK_DGRAM, port), *((socket.SOCK_STREAM, port + it) for it in (0, 100, 170))]:
        with socket.socket(socket.AF_INET, kind) as probe:
            try:
                probe.bind(("127.0.0.1", at))
            except OSError:
                return False
    return True
print(next(p for p in iter(lambda: random.randrange(10_000, 30_000), None) if all(is_free(p + i) for i in range(4))))
PYTHON
)"
"${program:?}" up --dir "$scratch/data" --base-port "$port" --vnodes 64 >"$scratch/up.txt" 2>&1 &
up=$!
for _ in $(seq 600); do
    grep -q 'Ctrl-C stops' "$scratch/up.txt" && break
    kill -0 "$up" || { cat "$scratch/up.txt"; exit 1; }
    sleep 0.1
done

# Prints the id of the process that `quoit up` has started for a node, such as n1.
process_of() {
    grep -oP "$1 is process \K[0-9]+" "$scratch/up.txt"
}

# Starts a node whose process has ended, and waits until it is ready. `$!` is its new process.
start_again() {
    "$program" serve --config "$scratch/data/$1/quoit.toml" >"$scratch/$1.txt" 2>&1 &
    curl -sS --fail --noproxy '*' --retry 60 --retry-delay 1 --retry-all-errors -o /dev/null \
        "http://127.0.0.1:$((port + 99 + ${1#n}))/readyz" 2>/dev/null \
        || { echo "$1 has not started again:"; cat "$scratch/$1.txt"; exit 1; } >&2
}

# Starts nginx with this text in its block `http`.
start_nginx() {
    local folders
    folders="$(printf '%s_temp_path nginx; ' client_body proxy fastcgi uwsgi scgi)"
    echo "daemon off; master_process off; pid nginx.pid; events {} http { $folders $1 }" >"$scratch/nginx.conf"
    nginx -p "$scratch" -c nginx.conf -e nginx.log &
}
