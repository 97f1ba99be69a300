#!/bin/sh
# Runs all tests, or with arguments the Rust tests that nextest selects by them. Run it through scripts/env.sh.
set -eu
cd "$(dirname "$0")/.."
[ $# = 0 ] || exec cargo nextest run --workspace "$@"
cargo nextest run --workspace --no-run
cargo test --workspace --doc --quiet
# Simulations have virtual time, so they run while the other tests wait for nodes.
exec scripts/with-background.sh 'cargo nextest run --workspace --profile sim' \
    'cargo nextest run --workspace -E "not binary(sim)" && scripts/clients.sh --durations 10 && scripts/without-replicas.sh'
