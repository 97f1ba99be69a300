#!/bin/sh
# Tries a rolling upgrade under load: three and five nodes of an earlier commit become nodes of this one, and one goes back in
# between. Run it through scripts/env.sh.
#
#   scripts/upgrade-test.sh [COMMIT]    a commit or tag (default: the last release)
set -eu
root=$(cd "$(dirname "$0")/.." && pwd)
(cd "$root" && cargo build --workspace --bins --examples)
HOLDFAST_OLD=$("$root/scripts/build-commit.sh" "${1:-80d465c}")
export HOLDFAST_OLD HOLDFAST_NEW="$CARGO_TARGET_DIR/debug/holdfast"
export PYTHONPATH="$root/.tools/python:$root/node/tests/clients" PYTHONDONTWRITEBYTECODE=1
cd "$root/packaging/upgrade"
python3 -m pytest -p no:cacheprovider -q -s .
