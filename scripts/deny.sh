#!/bin/sh
# Runs cargo-deny with deny.toml. If it is missing, it is compiled next to the target folder, so that a clean clone does
# not compile it again. Run it through scripts/env.sh.
set -eu
tools=$CARGO_TARGET_DIR/tools
export PATH="$PATH:$tools/bin"
if ! command -v cargo-deny >/dev/null 2>&1; then
    echo "set-up: compiling cargo-deny (once, a few minutes)" >&2
    CARGO_TARGET_DIR=$tools/build cargo install --quiet --debug --locked --no-default-features --root "$tools" cargo-deny
    rm -rf "$tools/build"
fi
exec cargo-deny "$@"
