#!/usr/bin/env bash
# The target runner of `./just test`: runs one test of nextest, and appends its wall and CPU time to the file that TEST_TIMES names.
# The CPU time includes the nodes that the test has started.
set -u
# Lists of tests and documentation tests come here too.
[ -n "${NEXTEST_TEST_NAME:-}" ] || exec "$@"
# In other locales `time` writes a decimal comma.
LC_NUMERIC=C TIMEFORMAT='%2R %2U %2S'
exec 3>&1 4>&2
times=$({ time "$@" >&3 2>&4 3>&- 4>&-; } 2>&1)
status=$?
name="$NEXTEST_BINARY_ID $NEXTEST_TEST_NAME${HOLDFAST_IGNORE_LOCAL_REPLICAS:+ (without replicas)}"
# If a signal has ended the test, the shell says so before the times.
LC_ALL=C awk -v name="$name" '{ printf "%.2f\t%.2f\t%s\n", $1, $2 + $3, name }' <<<"${times##*$'\n'}" >>"$TEST_TIMES"
exit $status
