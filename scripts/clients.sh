#!/bin/sh
# Runs node/tests/clients with the Python packages of .tools, or with `clients.sh interop` the matrix of third-party
# clients. Run it through scripts/env.sh. Arguments go to pytest, or to interop.py.
set -eu
root=$(cd "$(dirname "$0")/.." && pwd)
export PYTHONPATH="$root/.tools/python:$root/.tools/playwright" PYTHONDONTWRITEBYTECODE=1
export HOLDFAST_BIN="${HOLDFAST_BIN:-$CARGO_TARGET_DIR/debug/holdfast}"
if [ "${1:-}" = interop ]; then
    shift
    exec python3 "$root/scripts/interop.py" "$@"
fi
# `clients.sh console NAME` runs a program of node/tests/console, and `clients.sh bench NAME` one of node/tests/bench.
if [ "${1:-}" = console ] || [ "${1:-}" = bench ]; then
    program=$root/node/tests/$1/$2.py && shift 2
    PYTHONPATH="$PYTHONPATH:$root/node/tests/clients:$root/node/tests/interop" exec python3 "$program" "$@"
fi
cd "$root/node/tests/clients"
exec python3 -m pytest -p no:cacheprovider "$@"
