#!/usr/bin/env bash
# Usage: .ci/engine.sh
#
# Builds the image from its file with Podman, and runs the Compose file under it. Needs root on Debian, and installs its programs.
# No image is pulled: debootstrap and the toolchain of this host make the one that the build begins with. RUSTFLAGS reach that build.
set -euo pipefail
cd "$(dirname "$0")/.."

[ "$(id -u)" = 0 ] || { echo "the test under a container engine needs root" >&2; exit 2; }
packages=(podman buildah runc netavark aardvark-dns iptables iproute2 debootstrap curl python3)
dpkg --status "${packages[@]}" >/dev/null 2>&1 || {
    apt-get update -qq
    apt-get install -y -qq --no-install-recommends "${packages[@]}"
}
programs="$(.ci/programs.sh docker-compose=5)"

folder="$(realpath -m "${CARGO_TARGET_DIR:-target}")/engine"
base="$folder/base"
if [ ! -e "$base" ]; then
    rm -rf "$base.new"
    mkdir -p "$folder"
    unshare --mount debootstrap --variant=minbase --include=build-essential,ca-certificates bookworm "$base.new" >"$folder/debootstrap.log"
    mv "$base.new" "$base"
fi
cp -aT "$(rustc --print sysroot)/bin" "$base/usr/local/bin"
cp -aT "$(rustc --print sysroot)/lib" "$base/usr/local/lib"
mkdir -p "$base/usr/local/cargo"
cargo vendor --locked "$base/usr/local/cargo/vendor" 2>"$folder/vendor.log" | sed "s#$base##" >"$base/usr/local/cargo/config.toml"

# The user of the containers must reach their files, which the build folder may not allow.
scratch="$(mktemp -d)"
trap 'rm -rf "$scratch"' EXIT
chmod 755 "$scratch"

# The namespace has no route to other hosts. When its first process ends, the kernel ends all others.
unshare --net --mount --pid --fork --kill-child --mount-proc \
    env -i PATH="$programs:/usr/sbin:/usr/bin" HOME="$scratch" RUSTFLAGS="${RUSTFLAGS:-}" \
    bash -c 'python3 -B -u node/containers/tests/engine.py "$@"; exit' - "$base" "$scratch" "$folder"
