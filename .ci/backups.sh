#!/usr/bin/env bash
# Usage: .ci/backups.sh PATH_OF_QUOIT
#
# Backs a cluster up to a real S3 server, SeaweedFS, while nodes and the server fail. Then restores every backup that is
# listed as complete. Everything runs in a network namespace that has only loopback. Needs root or user namespaces,
# curl, openssl, and `weed` in the PATH or micromamba to install it.
set -euo pipefail
program="$(realpath "${1:?usage: .ci/backups.sh PATH_OF_QUOIT}")"
cd "$(dirname "$0")/.."

# When the script ends, the kernel ends all other processes in its process namespace.
isolate=(unshare --net --mount --pid --fork --kill-child --mount-proc)
[ "$(id -u)" = 0 ] || isolate+=(--map-root-user)
if ! "${isolate[@]}" true; then
    echo "NOT TESTED HERE: backups to SeaweedFS, because this user gets no namespaces"
    exit 0
fi
if ! weed="$(command -v weed)"; then
    status=0
    weed="$(.ci/programs.sh seaweedfs=4.18)/weed" || status=$?
    if [ "$status" = 3 ]; then
        echo "NOT TESTED HERE: backups to SeaweedFS, because micromamba is not installed"
        exit 0
    fi
    [ "$status" = 0 ] || exit "$status"
fi
# No variable of the caller may name credentials, a proxy or another cluster.
exec "${isolate[@]}" env -i PATH="$PATH" AWS_EC2_METADATA_DISABLED=true \
    python3 -B .ci/backups/faults.py "$program" "$weed"
