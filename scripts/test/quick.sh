#!/bin/sh
# Runs the tests that start no node: of all crates, or of one. Run it through scripts/env.sh.
#
#   scripts/test/quick.sh [CRATE [FILTER...]]    CRATE is the last name of a crate's folder, such as hub or log
set -eu
cd "$(dirname "$0")/../.."
if [ $# = 0 ]; then
    cargo nextest run --workspace --lib
    exec cargo nextest run -p holdfast-tidy
fi
crate=$1 && shift
case $crate in
codec | log | cluster | tidy) exec cargo nextest run -p "holdfast-$crate" "$@" ;;
node) exec cargo nextest run -p holdfast-node --lib --test in_process "$@" ;;
chaos) exec cargo nextest run -p holdfast-chaos --lib "$@" ;;
esac
if ! grep -q "^holdfast-node-$crate = " Cargo.toml; then
    echo "quick: there is no crate \"$crate\"; ARCHITECTURE.md lists them" >&2
    exit 2
fi
exec cargo nextest run -p "holdfast-node-$crate" --lib "$@"
