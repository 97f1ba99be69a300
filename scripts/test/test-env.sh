#!/bin/sh
# Sourced by the scripts that run tests. It makes the nodes of the tests the same on every machine, and sets TEST_CORES, from
# which the number of tests at a time follows.

# Other variables with the prefix are the settings, the address or the token of the user's own nodes.
for name in $(env | sed -n 's/^\(HOLDFAST_[A-Z0-9_]*\)=.*/\1/p'); do
    case ${name#HOLDFAST_} in
    BIN | HOUSEKEEPING_SPEED | IGNORE_LOCAL_REPLICAS | ROCKSDB) ;;
    *) unset "$name" ;;
    esac
done
export HOLDFAST_HOUSEKEEPING_SPEED="${HOLDFAST_HOUSEKEEPING_SPEED:-5}"
# By default a node takes a worker for each core, and each worker needs memory and files.
export HOLDFAST_WORKERS="${TEST_WORKERS:-2}"

# Some tests have thousands of sockets, and a login usually starts with a limit of 1,024 files.
# shellcheck disable=SC3045 # dash and bash have these options
ulimit -S -n 65536 2>/dev/null || ulimit -S -n "$(ulimit -H -n)"

# The cores of this process, within the quota of a container. The tests on one core need up to 1.5 GiB of memory.
# Beyond 16 cores the longest single tests decide the time.
usable_cores() {
    { cat /sys/fs/cgroup/cpu.max /proc/meminfo 2>/dev/null || true; } | awk -v cores="$(nproc)" '
        function limit(to) { if (to < cores) cores = to }
        /^[0-9]+ [0-9]+$/ { limit(int($1 / $2)) }
        /^MemAvailable:/ { limit(int($2 / (1536 * 1024))) }
        END { limit(16); print (cores < 1 ? 1 : cores) }'
}
export TEST_CORES="${TEST_CORES:-$(usable_cores)}"
# Tests of real nodes mostly wait for elections and leases, so a core carries more than one.
export NEXTEST_TEST_THREADS="${NEXTEST_TEST_THREADS:-$((2 * TEST_CORES))}"
export PYTEST_XDIST_AUTO_NUM_WORKERS="${PYTEST_XDIST_AUTO_NUM_WORKERS:-$((2 * TEST_CORES))}"
