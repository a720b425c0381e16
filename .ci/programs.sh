#!/usr/bin/env bash
# Usage: .ci/programs.sh PACKAGE...
#
# Installs packages of conda-forge into the build folder, unless they are there already, and prints the folder of their
# programs. A package may name its version, as in `etcd=3.4`. The exit code is 3 if micromamba is needed and missing:
# the calling script then says what it has not tested.
set -euo pipefail
cd "$(dirname "$0")/.."

[ $# -gt 0 ] || { echo "usage: .ci/programs.sh PACKAGE..." >&2; exit 2; }

root="$(realpath -m "${CARGO_TARGET_DIR:-target}")/programs"
# Each list of packages has its own environment, so that one script never changes the programs of another.
environment="$root/$(printf '%s\n' "$@" | sort | cksum | cut -d ' ' -f 1)"
mkdir -p "$root"
exec 9>"$root/lock"
flock 9

if [ ! -e "$environment/complete" ]; then
    command -v micromamba >/dev/null || { echo "micromamba is not installed" >&2; exit 3; }
    rm -rf "$environment"
    micromamba create --yes --quiet --prefix "$environment" --override-channels --channel conda-forge "$@" >&2
    touch "$environment/complete"
fi
echo "$environment/bin"
