#!/usr/bin/env bash
# Runs the README's tests five times in a row, in a new clone of the last commit and without root. In the last two runs, other
# processes keep all cores busy.
set -euo pipefail
cd "$(dirname "$0")/../.."

.ci/tools.sh
home="$(mktemp -d)"
busy=()
trap 'kill "${busy[@]}" 2>/dev/null || true; rm -rf "$home"' EXIT
git clone --quiet . "$home/quoit"

user=(env --unset=CARGO_TARGET_DIR)
if [ "$(id -u)" = 0 ]; then
    # The user `nobody` cannot enter the home of root, and so needs its own toolchain and its own settings of Cargo.
    cp -R "$(rustc --print sysroot)" "$home/rust"
    mkdir "$home/.cargo"
    find "${CARGO_HOME:-$HOME/.cargo}" -maxdepth 1 -name 'config*' -exec cp {} "$home/.cargo" ';'
    chown -R nobody: "$home"
    user=(setpriv --reuid=nobody --regid="$(id -g nobody)" --clear-groups "${user[@]}")
    user+=(HOME="$home" CARGO_HOME="$home/.cargo" PATH="$home/rust/bin:$PATH")
fi

cd "$home/quoit"
for run in 1 2 3 4 5; do
    while [ "$run" -ge 4 ] && [ "${#busy[@]}" -lt "$(nproc)" ]; do
        sha256sum /dev/zero &
        busy+=($!)
    done
    echo "== run $run, beside ${#busy[@]} busy processes, after $SECONDS s"
    "${user[@]}" cargo test --workspace --no-fail-fast
done
