#!/bin/sh
# Runs node/tests/clients with the Python packages of .tools, or with `clients.sh interop` the matrix of third-party
# clients, Home Assistant and Zigbee2MQTT. Run it through scripts/env.sh. Arguments go to pytest, or to interop.py.
set -eu
root=$(cd "$(dirname "$0")/../.." && pwd)
export PYTHONPATH="$root/.tools/python:$root/.tools/playwright" PYTHONDONTWRITEBYTECODE=1
export HOLDFAST_BIN="${HOLDFAST_BIN:-$CARGO_TARGET_DIR/debug/holdfast}"
if [ "${1:-}" = interop ]; then
    shift
    # With the names of clients, only those are tried.
    [ $# = 0 ] || exec python3 "$root/scripts/test/interop.py" "$@"
    python3 "$root/scripts/test/interop.py"
    set -- home_assistant.py zigbee2mqtt.py
fi
# `clients.sh program FILE` runs a program that uses the modules of the tests.
if [ "${1:-}" = program ]; then
    shift
    PYTHONPATH="$PYTHONPATH$(printf ':%s' "$root"/node/tests/clients/*/ "$root/node/tests/interop" "$root/node/tests/console")" \
        exec python3 "$@"
fi
cd "$root/node/tests/clients"
# A file may be named without its folder.
for argument; do
    shift
    for folder in */; do
        if [ -f "$folder${argument%%::*}" ]; then argument=$folder$argument; fi
    done
    set -- "$@" "$argument"
done
. "$root/scripts/test/test-env.sh"
exec python3 -m pytest -p no:cacheprovider "$@"
