#!/bin/sh
# Runs tests of delivery again, with nodes that serve as if they had no replicas. Run it through scripts/env.sh.
#
#   scripts/test/without-replicas.sh [all]    `all` runs the other tests of real nodes too
set -eu
cd "$(dirname "$0")/../.."
export HOLDFAST_IGNORE_LOCAL_REPLICAS=1
if [ "${1:-}" = all ]; then
    # The mode changes how clients are served. These tests are about something else.
    scripts/test/test.sh rust -E 'binary(process)
        - test(/(^|::)(certificates|forgotten|load|mutated|sequences|settings|starting|tooling|transports)::/)'
    scripts/test/clients.sh --ignore tooling
else
    exec scripts/test/test.sh rust -E 'binary(process)
        & test(/::(order|feeds|shared|remote_reads|watermarks|access_changes|cluster_live)::/)'
fi
