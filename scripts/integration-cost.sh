#!/bin/sh
# Checks in paired runs that integrations and events cost other clients little. The argument is the folder of an optimised
# build. The machine should be idle.
set -eu
programs=$1

# The workload $1 must keep $2 % of its rate.
check() {
    "$programs/holdfast-chaos" bench --only "$1" --rounds "${ROUNDS:-5}" | awk -F'|' -v least="$2" '
        /% of without/ { print; passed = $4 + 0 >= least && $4 !~ /failed/ }
        END { if (!passed) { print "expected at least " least " %"; exit 1 } }'
}

check "none matches" 97
check "connect with events" 60
