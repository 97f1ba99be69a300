#!/bin/sh
# Runs the tests of clusters again, with nodes that serve as if they had no replicas. Run it through scripts/env.sh.
#
#   scripts/without-replicas.sh [all]    `all` adds the tests about nodes and disks, and those of a single node
set -eu
cd "$(dirname "$0")/.."
export HOLDFAST_IGNORE_LOCAL_REPLICAS=1
# The mode changes how clients are served. These tests are about something else.
long='founding|growth|membership|placement|recover|service|strangers|clocks|damage|full_disk|slow_disk|storm'
tests=$(grep -l 'Cluster::' node/tests/*.rs chaos/tests/*.rs | sed 's|.*/\(.*\)\.rs|\1|')
if [ "${1:-}" = all ]; then
    # These show promises of docs/guarantees.md too, with a single node or through holdfast-chaos.
    tests="$tests abuse backlog failover kill qos2_crash restart slow_subscriber takeover"
else
    tests=$(echo "$tests" | grep -Evx "$long")
fi
# shellcheck disable=SC2046,SC2086 # the names are words
cargo test --workspace $(printf -- '--test %s ' $tests)
if [ "${1:-}" = all ]; then
    scripts/clients.sh
else
    # shellcheck disable=SC2046 # the names are words
    scripts/clients.sh $(cd node/tests/clients && grep -il 'import.*cluster' ./*.py)
fi
