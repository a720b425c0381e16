#!/usr/bin/env bash
# Usage: .ci/containers.sh PROGRAM [image|compose|chart|issuer]...
#
# Tests the container image, the Compose file and the Helm chart with the program `quoit`, without a container engine.
# Installs the programs that it uses. The logs stay in the build folder.
set -euo pipefail

[ $# -gt 0 ] || { echo "usage: .ci/containers.sh PROGRAM [image|compose|chart|issuer]..." >&2; exit 2; }
program="$(realpath "$1")"
cd "$(dirname "$0")/.."

skip() {
    echo "NOT TESTED HERE: the image, the Compose file and the chart, because $1"
    exit 0
}

isolated=(unshare --net --mount --pid --fork --kill-child --mount-proc)
{ [ "$(id -u)" = 0 ] && "${isolated[@]}" true; } || skip "they need root and namespaces"
setpriv --reuid 65532 --regid 65532 --clear-groups unshare --user true || skip "only root may make user namespaces"

tools=(umoci dnsmasq ip openssl curl strip python3)
if ! hash "${tools[@]}" 2>/dev/null; then
    install=(apt-get install -y -qq --no-install-recommends umoci dnsmasq-base iproute2 openssl curl binutils python3)
    { "${install[@]}" || { apt-get update -qq && "${install[@]}"; }; } >/dev/null 2>&1 \
        || skip "one of ${tools[*]} cannot be installed"
fi
programs="$(.ci/programs.sh kubernetes-helm=4.2 kubernetes-server=1.34 etcd=3.4 docker-compose=5 bubblewrap)" || {
    [ $? = 3 ] || exit 1
    skip "micromamba is not installed"
}

logs="$(realpath -m "${CARGO_TARGET_DIR:-target}")/containers"
rm -rf "$logs"
mkdir -p "$logs"
# The user of the containers must reach these files, which the build folder may not allow.
scratch="$(mktemp -d)"
trap 'rm -rf "$scratch"' EXIT
chmod 755 "$scratch"
cp -L "$programs/bwrap" "$scratch/bwrap"

# The namespace has no route to other hosts. When its first process ends, the kernel ends all others.
"${isolated[@]}" env -i PATH="$programs:$PATH" HOME="$scratch" \
    "$(python3 -c 'import sys; print(sys.executable)')" -B -u node/containers/tests/main.py "$program" "$scratch" "$logs" "${@:2}"
