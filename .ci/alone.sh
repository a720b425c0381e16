#!/usr/bin/env bash
# Checks a program outside the workspace whose only dependency is the client library. Inside the workspace, other
# packages turn on features of dependencies, and hide those that the library fails to name.
set -euo pipefail
top="$(cd "$(dirname "$0")/.." && pwd)"
scratch="$(mktemp -d)"
trap 'rm -rf "$scratch"' EXIT

mkdir "$scratch/src"
cat >"$scratch/Cargo.toml" <<TOML
[package]
name = "alone"
edition = "2024"

[dependencies]
quoit-client = { path = "$top/client" }
TOML
cat >"$scratch/src/main.rs" <<'RUST'
fn main() -> Result<(), Box<dyn std::error::Error>> {
    let builder = quoit_client::ClientBuilder::from_directory("client")?;
    quoit_client::blocking::connect(builder)?.table("carts")?.replace("alice", "3 apples")?;
    Ok(())
}
RUST
# The workspace's versions of the dependencies are downloaded already.
cp "$top/Cargo.lock" "$scratch"
cd "$top"
cargo check --offline --manifest-path "$scratch/Cargo.toml" --target-dir "${CARGO_TARGET_DIR:-target}/alone"
