#!/bin/sh
# Long chaos tests for a night: simulations, storms over 1 to 7 nodes, and kills. Prints one line with the result of
# each. The output is in chaos-long/, with the report of each storm. After a failure the other tests still run, and the
# exit code is 1. CHAOS_SIM_SEEDS, CHAOS_STORM and CHAOS_KILLS make it shorter.
set -u
seed=$1
chaos="$CARGO_TARGET_DIR/release/holdfast-chaos"
code=0
mkdir -p chaos-long || exit 1

# Runs a command, and prints its result with a name.
try() {
    name=$1
    shift
    began=$(date +%s)
    if "$@" >"chaos-long/$name.txt" 2>"chaos-long/$name.progress.txt"; then
        outcome="kept  "
        hint=
    else
        outcome="FAILED"
        hint=", see chaos-long/$name.txt; again with: $*"
        code=1
    fi
    echo "$outcome $name, $(($(date +%s) - began)) s$hint"
}

try "sim-$seed" "$chaos" sim --seed "$seed" --seeds "${CHAOS_SIM_SEEDS:-2000}"
try "sim-$seed-without-replicas" "$chaos" sim --seed "$seed" --seeds "${CHAOS_SIM_SEEDS:-2000}" --ignore-local-replicas
for nodes in 4 5 6 7; do
    try "sim-$nodes-$seed" "$chaos" sim --nodes "$nodes" --seed "$seed" --seeds "${CHAOS_SIM_SEEDS:-2500}"
done
for nodes in 1 3 5; do
    try "sim-crossings-$nodes-$seed" "$chaos" sim --scenario crossings --nodes "$nodes" --seed "$seed" --seeds "${CHAOS_SIM_SEEDS:-1000}"
done
for nodes in 3 5 1 3 7 3 5 7; do
    [ $((seed % 2)) = 0 ] && mode=--ignore-local-replicas || mode=
    try "storm-$nodes-$seed" "$chaos" storm --nodes "$nodes" $mode --seed "$seed" \
        --duration "${CHAOS_STORM:-20m}" --report "chaos-long/storm-$nodes-$seed.html"
    seed=$((seed + 1))
done
try "kill-$seed" "$chaos" kill --seed "$seed" --rounds "${CHAOS_KILLS:-200}"
exit "$code"
