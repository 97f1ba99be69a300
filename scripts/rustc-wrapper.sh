#!/usr/bin/env bash
# Cargo calls the compiler through this file, which scripts/env.sh names. It compiles test programs without optimisation.
#
# The unit tests of a crate are a second compilation of the whole crate, and cargo has one level for both. Nodes and simulations
# use the library, which stays optimised. Benchmarks are in the release folder, and stay as they are.
#
# This is bash because dash would drop variables of cargo such as CARGO_BIN_EXE_holdfast-chaos.
case ${CARGO_PKG_NAME:-} in
# Their tests are models and storms, which lose more time in one run than their compilation would save.
holdfast-cluster | holdfast-log) exec "$@" ;;
esac
case " $* " in
*" --test "*"/debug/build/"*) exec "$@" -C opt-level=0 ;;
*) exec "$@" ;;
esac
