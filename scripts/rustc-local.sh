#!/usr/bin/env bash
# scripts/build-local.sh has cargo compile Holdfast's own crates through this file. As in a release, they get no assertions
# and no planted faults, and a panic ends the process. The time to the first start counts more than the last bit of speed.
#
# Cargo does not see a change of this file: run `cargo clean --workspace` after one.
# This is bash because dash would drop variables of cargo.

# Cargo asks the compiler about itself too.
[ -n "${CARGO_PKG_NAME:-}" ] || exec "$@"
# Codegen units that are optimised apart inline less, which saves a third of the CPU time of the hub, and they keep all cores busy.
units=16 level=()
case ${CARGO_PKG_NAME#holdfast-} in
# Their loops run once for each message, and need inlining across their modules.
codec | node-backlog | node-base | node-context | node-order | node-session | node-sieve | node-tail | node-worker) units=1 ;;
# Cargo.toml has the levels of the others. These two need theirs only in simulations.
node-access) level=(-C opt-level=1) ;;
node-kafka) level=(-C opt-level=0) ;;
esac
exec "$@" -C debug-assertions=off -C overflow-checks=off -C panic=abort -C lto=off -C codegen-units=$units "${level[@]}"
