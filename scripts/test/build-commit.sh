#!/bin/sh
# Builds the program of an earlier commit once, without optimisation, and prints its path. Run it through scripts/env.sh.
#
#   scripts/test/build-commit.sh COMMIT
set -eu
cd "$(dirname "$0")/../.."
commit=$(git rev-parse --verify --quiet "$1^{commit}") || { echo "build-commit: this clone has no commit $1" >&2 && exit 2; }
target=$CARGO_TARGET_DIR/commits
program=$target/holdfast-$commit
if [ ! -x "$program" ]; then
    # Outside of this clone, whose settings of cargo would count twice.
    source=$(mktemp -d)
    trap 'rm -rf "$source"' EXIT
    # Cargo takes the crates of all commits for the same, so the files have to look new.
    git archive "$commit" | tar --extract --touch --directory "$source"
    cd "$source"
    CARGO_INCREMENTAL=0 cargo build --locked --target-dir "$target" -p holdfast-node --bin holdfast \
        --config profile.dev.opt-level=0 --config profile.dev.debug=false
    mv "$target/debug/holdfast" "$program"
fi
echo "$program"
