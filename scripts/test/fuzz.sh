#!/bin/sh
# Runs one fuzz target of codec/fuzz or node/fuzz, or each of them, for a number of seconds. Run it through
# scripts/env.sh.
#
#   scripts/test/fuzz.sh SECONDS [TARGET]
#
# The first inputs are in the folder `seeds` next to the targets; new ones are saved in `corpus`. The fuzzer needs
# compiler flags that stable Rust accepts only with RUSTC_BOOTSTRAP.
set -eu
root=$(cd "$(dirname "$0")/../.." && pwd)
export PATH="$root/.tools/bin:$PATH" RUSTC_BOOTSTRAP=1
seconds=$1
# shellcheck disable=SC2231 # without a target the name is a pattern
for file in "$root"/*/fuzz/fuzz_targets/${2:-*}.rs; do
    target=$(basename "$file" .rs)
    fuzz=$(dirname "$(dirname "$file")")
    cd "$(dirname "$fuzz")"
    # The sanitizer finds errors in unsafe code. The node has none, and would take long to compile with it.
    sanitizer=address
    [ "$(basename "$(pwd)")" = node ] && sanitizer=none
    mkdir -p "$fuzz/corpus/$target"
    # cargo-fuzz keeps only the flags of RUSTFLAGS, so scripts/env.sh has to put the path of RocksDB there.
    RUSTFLAGS=${RUSTFLAGS:-} "$root/scripts/env.sh" cargo fuzz run --sanitizer "$sanitizer" "$target" "$fuzz/corpus/$target" "$fuzz/seeds/$target" -- \
        -max_total_time="$seconds" -timeout=60
done
