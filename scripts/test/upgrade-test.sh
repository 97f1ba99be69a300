#!/bin/sh
# Tries a rolling upgrade under load: three and five nodes of an earlier commit become nodes of this one, and one goes back in
# between. With a commit that is too old for that, it tries the upgrade with one stop.
# Run it through scripts/env.sh.
#
#   scripts/test/upgrade-test.sh [COMMIT...]    commits or tags (default: the release before this one)
set -eu
root=$(cd "$(dirname "$0")/../.." && pwd)
(cd "$root" && cargo build --workspace --bins --examples)
[ $# -gt 0 ] || set -- 559e63f0
export HOLDFAST_NEW="$CARGO_TARGET_DIR/debug/holdfast"
export PYTHONPATH="$root/.tools/python:$root/node/tests/clients/helpers" PYTHONDONTWRITEBYTECODE=1
cd "$root/packaging/upgrade"
for commit in "$@"; do
    echo "upgrade from $commit"
    old=$("$root/scripts/test/build-commit.sh" "$commit")
    HOLDFAST_OLD=$old python3 -m pytest -p no:cacheprovider -q -s .
done
