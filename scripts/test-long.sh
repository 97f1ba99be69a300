#!/bin/sh
# Runs the tests of `just test` with other and more seeds, longer storms, and fuzzing. The argument is the first seed.
# It is printed, so that a failed run can be repeated. Run it through scripts/env.sh.
set -eu
seed=$1
echo "again with: ./just test-long seed=$seed"
export PROPTEST_RNG_SEED="$seed" PROPTEST_CASES="${PROPTEST_CASES:-4096}"
export IDLE_CLIENTS="${IDLE_CLIENTS:-10000}" RETURNING_CLIENTS="${RETURNING_CLIENTS:-10000}"
export EVENT_MOVES="${EVENT_MOVES:-1000}" QOS0_COPIES="${QOS0_COPIES:-200000}" BRIDGE_FAULTS="${BRIDGE_FAULTS:-40}"
export IMPORTED_CREDENTIALS="${IMPORTED_CREDENTIALS:-1000000}"
export INTEGRATIONS_FULL_SIZE=1
export KAFKA_MESSAGES="${KAFKA_MESSAGES:-1000000}" KAFKA_OUTAGE_SECONDS="${KAFKA_OUTAGE_SECONDS:-10}"
export CONSOLE_SESSIONS="${CONSOLE_SESSIONS:-100000}"
export SIM_SEED="$seed" SIM_SEEDS="${SIM_SEEDS:-1000}" STORM_SEED="$seed" STORM_SECONDS="${STORM_SECONDS:-120}"
cargo build --profile test --workspace --bins --tests
cargo test --workspace
scripts/clients.sh
scripts/without-replicas.sh all
scripts/clients.sh interop
cargo build --release --workspace --bins
HOLDFAST_BIN="$CARGO_TARGET_DIR/release/holdfast" HISTORY_SESSIONS=100000 HISTORY_MESSAGES=10000000 \
    scripts/clients.sh history_at_size.py -s -n0
scripts/integration-cost.sh "$CARGO_TARGET_DIR/release"
scripts/upgrade-test.sh
scripts/fuzz.sh 300
