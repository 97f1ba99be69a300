#!/bin/sh
# Runs the tests of clusters again, with nodes that serve as if they had no replicas. Run it through scripts/env.sh.
#
#   scripts/without-replicas.sh [all]    `all` adds the client tests of a single node
set -eu
cd "$(dirname "$0")/.."
export HOLDFAST_IGNORE_LOCAL_REPLICAS=1
# shellcheck disable=SC2046 # the names are words
cargo test --workspace $(grep -l 'Cluster::' node/tests/*.rs chaos/tests/*.rs | sed 's|.*/\(.*\)\.rs|--test \1|')
if [ "${1:-}" = all ]; then
    scripts/clients.sh
else
    # shellcheck disable=SC2046 # the names are words
    scripts/clients.sh $(cd node/tests/clients && grep -il 'import.*cluster' ./*.py)
fi
