#!/bin/sh
# Prints the times of the large cases with the release build, and those of the hub's turns with the build for tests.
# The machine should be idle. Run it through scripts/env.sh.
set -eu
cd "$(dirname "$0")/.."
export HOLDFAST_BIN="$CARGO_TARGET_DIR/release/holdfast"
HISTORY_SESSIONS=100000 HISTORY_MESSAGES=10000000 INTEGRATIONS_FULL_SIZE=1 scripts/clients.sh -s -n0 \
    -k 'history_at_size or a_target_that_is_down_costs_disk or when_the_runner_is_killed_or_stopped'
RETURNING_CLIENTS=10000 IMPORTED_CREDENTIALS=1000000 cargo test -p holdfast-chaos --test process -- --nocapture --test-threads 1 \
    come_back_without_another_slow_hash credentials_are_imported
cargo test -p holdfast-node --test in_process --test process -- --nocapture no_turn_takes_long half_handshakes
scripts/integration-cost.sh "$CARGO_TARGET_DIR/release"
