#!/usr/bin/env bash
# Cargo calls the compiler through this file, which scripts/env.sh names. It compiles test programs without optimisation.
#
# The unit tests of a crate are a second compilation of the whole crate, and cargo has one level for both. Nodes and simulations
# use the library, which stays optimised. Benchmarks are in the release folder, and stay as they are.
#
# dash would drop variables of cargo such as CARGO_BIN_EXE_holdfast-chaos.
case " $* " in
*" --test "*"/debug/deps "*) exec "$@" -C opt-level=0 ;;
*) exec "$@" ;;
esac
