#!/bin/sh
# Runs all tests, or with arguments the Rust tests that nextest selects by them. Run it through scripts/env.sh.
#
# The phases overlap, so that no core is idle while a test waits for its nodes:
#
#   Rust tests, then those without replicas | the tests that need
#   Python tests                            | the machine alone
#   simulations, at the lowest priority: their time is virtual
set -eu
cd "$(dirname "$0")/.."
export HOLDFAST_HOUSEKEEPING_SPEED="${HOLDFAST_HOUSEKEEPING_SPEED:-5}"
[ $# = 0 ] || exec cargo nextest run --workspace "$@"
cargo nextest run --workspace --no-run

logs=$CARGO_TARGET_DIR/test-logs
rm -rf "$logs"
mkdir -p "$logs"
export TEST_TIMES="$logs/times.tsv"
export "CARGO_TARGET_$(uname -m | tr '[:lower:]' '[:upper:]')_UNKNOWN_LINUX_GNU_RUNNER=$PWD/scripts/timed-test.sh"
# The table of times names the tests that pass.
export NEXTEST_STATUS_LEVEL=fail NEXTEST_FINAL_STATUS_LEVEL=fail
touch "$TEST_TIMES"
began=$(date +%s)

# phase NAME COMMAND...: runs a command with its output in a file. The name of that file says whether it has passed.
phase() {
    name=$1 && shift
    # A shell makes its background commands ignore Ctrl-C.
    if env --default-signal=INT "$@" >"$logs/$name.log" 2>&1; then result=passed; else result=FAILED; fi
    mv "$logs/$name.log" "$logs/$name.$result"
    printf '%-17s %s after %s s\n' "$name" $result $(($(date +%s) - began)) | tee -a "$logs/results"
}

# Failures come last, where they are seen.
print_logs() {
    for log in "$logs"/*.passed "$logs"/*.log "$logs"/*.FAILED; do
        [ ! -f "$log" ] || { echo "== ${log##*/}" && cat "$log"; }
    done
}

trap 'wait; print_logs; exit 130' INT
trap 'print_logs; exit 143' TERM
echo "The tests run side by side, and write their output to $logs."
phase simulations nice -n 19 cargo nextest run --workspace --profile sim &
simulations=$!
# Five tests at a time fill two cores. More would only bring each nearer to its time limits.
phase python scripts/clients.sh -n 3 --ignore tooling &
python=$!
phase rust cargo nextest run --workspace --test-threads 2 -E 'not (binary(sim) | group(alone) | test(/^tooling::/))'
phase without-replicas env NEXTEST_TEST_THREADS=2 scripts/without-replicas.sh
phase documentation cargo test --workspace --doc --quiet
wait $python
phase alone cargo nextest run --workspace -E 'group(alone)'
wait $simulations

scripts/test-times.py "$TEST_TIMES"
echo
print_logs
echo && cat "$logs/results"
! grep -q FAILED "$logs/results"
