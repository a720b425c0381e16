#!/usr/bin/env bash
# Compiles what a build of the whole workspace does not cover:
# - each published package alone, and a program outside the workspace that uses only the client library. In
#   the workspace, other packages turn on features of dependencies, and hide those that a package fails to name;
# - the comparison and the fuzz targets, which are workspaces of their own.
#
# The comparison needs protoc (Debian: protobuf-compiler and libprotobuf-dev).
set -euo pipefail
top="$(cd "$(dirname "$0")/.." && pwd)"
cd "$top"
scratch="$(mktemp -d)"
trap 'rm -rf "$scratch"' EXIT

# With the folder and the profile of the workspace, and with `quoit-features`, most dependencies are compiled already.
CARGO_TARGET_DIR="$(realpath -m "${CARGO_TARGET_DIR:-target}")"
export CARGO_TARGET_DIR CARGO_PROFILE_DEV_INCREMENTAL=false CARGO_PROFILE_DEV_DEBUG=false

mapfile -t members < <(cargo tree --workspace --depth 0 --prefix none | sed -n 's/ v.* (\(.*\))$/ \1/p')
[ "${#members[@]}" -gt 0 ]
for member in "${members[@]}"; do
    read -r package folder <<<"$member"
    if ! grep -qx 'publish = false' "$folder/Cargo.toml"; then
        echo "$package alone"
        # As in the step `lints`, so that a package is compiled again only if its dependencies have other features.
        cargo clippy --quiet --locked --package "$package" --package quoit-features -- -D warnings
    fi
done

mkdir "$scratch/src"
cat >"$scratch/Cargo.toml" <<TOML
[package]
name = "alone"
edition = "2024"

[dependencies]
quoit-client = { path = "$top/client" }
quoit-features = { path = "$top/node/features", default-features = false }
TOML
cat >"$scratch/src/main.rs" <<'RUST'
fn main() -> Result<(), Box<dyn std::error::Error>> {
    let builder = quoit_client::ClientBuilder::from_directory("client")?;
    quoit_client::blocking::connect(builder)?.table("carts")?.replace("alice", "3 apples")?;
    Ok(())
}
RUST
# The workspace's versions of the dependencies are downloaded already.
cp Cargo.lock "$scratch"
echo "a program with the client library alone"
cargo check --quiet --offline --manifest-path "$scratch/Cargo.toml"

check() {
    echo "$1"
    cargo fmt --manifest-path "$1/Cargo.toml" --check
    cargo check --quiet --locked --manifest-path "$1/Cargo.toml"
}
# Nothing is linked, so libFuzzer itself need not be compiled.
CUSTOM_LIBFUZZER_PATH="$top/libfuzzer.a" check node/fuzz
if command -v protoc >/dev/null; then
    check client/cli/compare
else
    echo "NOT CHECKED HERE: the comparison, because protoc is not installed"
fi
