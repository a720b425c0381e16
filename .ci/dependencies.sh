#!/usr/bin/env bash
# Checks the licences, duplicates, sources and known vulnerabilities of the dependencies. Needs cargo-deny in the PATH, or
# micromamba to install it.
set -euo pipefail
cd "$(dirname "$0")/.."

if ! hash cargo-deny 2>/dev/null && ! hash micromamba 2>/dev/null; then
    echo "NOT CHECKED HERE: the dependencies, because neither cargo-deny nor micromamba is installed"
    exit 0
fi
hash cargo-deny 2>/dev/null || PATH="$PATH:$(.ci/programs.sh cargo-deny)"
cargo fetch --locked
cargo deny --offline check bans licenses sources
# The advisories are in a repository of RustSec, which `fetch` downloads or updates.
if timeout 60 cargo deny fetch db; then
    cargo deny check advisories
else
    echo "NOT CHECKED HERE: advisories, because RustSec's database cannot be reached"
fi
