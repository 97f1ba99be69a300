#!/bin/sh
# Runs two shell commands at the same time, and fails if one of them fails.
#
#   scripts/test/with-background.sh BACKGROUND FOREGROUND
#
# BACKGROUND has the lowest priority, so it uses the processor while FOREGROUND waits. Its output follows at the end.
set -eu
log=$(mktemp)
trap 'rm -f "$log"' EXIT
trap 'cat "$log"; exit 130' INT
# A shell makes its background commands ignore Ctrl-C.
nice -n 19 env --default-signal=INT sh -c "$1" >"$log" 2>&1 &
background=$!
status=0
sh -c "$2" || status=$?
if wait $background; then
    # A failure of FOREGROUND stays at the end of the output.
    [ $status != 0 ] || cat "$log"
else
    status=$?
    cat "$log"
fi
exit $status
