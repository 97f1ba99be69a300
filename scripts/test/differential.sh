#!/bin/sh
# Runs node/tests/differential with the Hypothesis of .tools, against the last build or HOLDFAST_BIN. See --help.
set -eu
root=$(cd "$(dirname "$0")/../.." && pwd)
export PYTHONPATH="$root/.tools/hypothesis:$root/node/tests/clients/helpers:$root/node/tests" PYTHONDONTWRITEBYTECODE=1
exec python3 -m differential "$@"
