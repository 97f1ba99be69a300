#!/bin/sh
# Tries a rolling upgrade under load: three and five nodes of an earlier commit become nodes of this one, and one goes back in
# between. Run it through scripts/env.sh.
#
#   scripts/upgrade-test.sh [COMMIT]    a commit or tag (default: the last release)
set -eu
root=$(cd "$(dirname "$0")/.." && pwd)
commit=${1:-80d465c}
# Outside of this clone, whose settings of cargo would count twice. The target folder is that of this clone, so that the
# dependencies are compiled only once.
work=$(mktemp -d)
git -C "$root" worktree add --quiet --detach "$work/source" "$commit"
trap 'touch "$root"/*/src/lib.rs; git -C "$root" worktree remove --force "$work/source"; rm -rf "$work"' EXIT
(cd "$root" && cargo build --workspace --bins --examples)
cp "$CARGO_TARGET_DIR/debug/holdfast" "$work/holdfast-new"
# Cargo takes the crates of both folders for the same, so they have to look new: these now, the others at the end.
touch "$work"/source/*/src/lib.rs
(cd "$work/source" && cargo build --profile test -p holdfast-node --bin holdfast)
cp "$CARGO_TARGET_DIR/debug/holdfast" "$work/holdfast-old"
! cmp -s "$work/holdfast-old" "$work/holdfast-new" || { echo "upgrade-test: $commit has the same program" >&2; exit 1; }
export HOLDFAST_OLD="$work/holdfast-old" HOLDFAST_NEW="$work/holdfast-new"
export PYTHONPATH="$root/.tools/python:$root/node/tests/clients" PYTHONDONTWRITEBYTECODE=1
cd "$root/packaging/upgrade"
python3 -m pytest -p no:cacheprovider -q -s .
