#!/bin/sh
# Builds $CARGO_TARGET_DIR/local/holdfast, for `./just run` and `./just cluster`. Run it through scripts/env.sh.
#
# The libraries are those of the tests, so `./just test` compiles none of them again. A profile of its own could not share them.
# Holdfast's crates get other flags from a wrapper, and cargo keeps them apart by the wrapper's path.
set -eu
cd "$(dirname "$0")/.."
export RUSTC_WORKSPACE_WRAPPER="$PWD/scripts/rustc-local.sh" CARGO_INCREMENTAL=0
# The program of the tests keeps its place. Only the intermediate files lie together.
export CARGO_BUILD_BUILD_DIR="${CARGO_BUILD_BUILD_DIR:-$CARGO_TARGET_DIR}"
# In the profile of the tests, node/build.rs does not ask git.
export HOLDFAST_GIT_HASH="${HOLDFAST_GIT_HASH-$(git --git-dir .git rev-parse --short=12 HEAD 2>/dev/null || true)}"
# With --workspace the libraries have the same features as in tests.
cargo build --workspace --bin holdfast --target-dir "$CARGO_TARGET_DIR/local"
ln -sf debug/holdfast "$CARGO_TARGET_DIR/local/holdfast"
