# For other scripts, which read this file with `source`. Starts three nodes of `$program` on loopback, and stops them
# and all other background jobs at the end. Sets `port`, the port of the first node, and `scratch`, a folder with the
# cluster's `data` and with the output of `quoit up` in `up.txt`.

scratch="$(mktemp -d)"
finish() {
    kill $(jobs -p) 2>/dev/null || true
    wait
    rm -rf "$scratch"
}
trap finish EXIT

# The first of three consecutive UDP ports that are free, like the TCP ports a hundred above them.
port="$(python3 - <<'PYTHON'
import random, socket
def is_free(port):
    for kind, at in [(socket.SOCK_DGRAM, port), (socket.SOCK_STREAM, port + 100)]:
        with socket.socket(socket.AF_INET, kind) as probe:
            try:
                probe.bind(("127.0.0.1", at))
            except OSError:
                return False
    return True
print(next(p for p in iter(lambda: random.randrange(10_000, 30_000), None) if all(is_free(p + i) for i in range(3))))
PYTHON
)"
"$program" up --dir "$scratch/data" --base-port "$port" --vnodes 64 >"$scratch/up.txt" 2>&1 &
up=$!
for _ in $(seq 600); do
    grep -q 'Ctrl-C stops' "$scratch/up.txt" && break
    kill -0 "$up" || { cat "$scratch/up.txt"; exit 1; }
    sleep 0.1
done
