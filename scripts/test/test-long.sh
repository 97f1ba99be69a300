#!/bin/sh
# Runs the tests with other seeds and larger cases, an upgrade, and fuzzing. Run it through scripts/env.sh.
#
#   scripts/test/test-long.sh [seed=N] [STEP...]    without a step: all of them
#
# A step that fails does not stop the others. The times of all steps follow at the end.
set -eu
cd "$(dirname "$0")/../.."
# Housekeeping has its true periods here.
export HOLDFAST_HOUSEKEEPING_SPEED=1
beside_sim="rust clients without-replicas interop differential"
all="sim $beside_sim ignored marked soak upgrade fuzz"

run_step() {
    case $1 in
    sim) SIM_SEED=$seed SIM_SCALE=${SIM_SCALE:-6} cargo nextest run --workspace --profile sim further_seeds replicas_move ;;
    # No other command runs the tests of these two steps. With CI set, a test whose tool is missing fails.
    ignored) CI=true scripts/test/test.sh rust --profile long --run-ignored only ;;
    marked) CI=true scripts/test/clients.sh -m long ;;
    rust)
        export PROPTEST_RNG_SEED="$seed" PROPTEST_CASES="${PROPTEST_CASES:-1024}"
        export KILL_SEED="$seed" STORM_SEED="$seed" STORM_SECONDS="${STORM_SECONDS:-120}"
        export IDLE_CLIENTS="${IDLE_CLIENTS:-10000}" RETURNING_CLIENTS="${RETURNING_CLIENTS:-2000}"
        export IMPORTED_CREDENTIALS="${IMPORTED_CREDENTIALS:-1000000}"
        # The other tests of real nodes have neither a seed nor a size, and most get the true periods in `without-replicas`.
        scripts/test/test.sh rust --profile long -E 'not (binary(sim) | binary(process))
            | binary(process) & (test(/^(authentication|kill|storm|storm_of_three)::/) | test(an_idle_client_costs)
                | test(/::(certificates|forgotten|transports)::/))'
        ;;
    clients)
        export BRIDGE_FAULTS="${BRIDGE_FAULTS:-40}"
        export KAFKA_MESSAGES="${KAFKA_MESSAGES:-1000000}" KAFKA_OUTAGE_SECONDS="${KAFKA_OUTAGE_SECONDS:-10}"
        export CONSOLE_SESSIONS="${CONSOLE_SESSIONS:-20000}" INTEGRATIONS_FULL_SIZE=1 RETAINED_FULL_SIZE=1 ORDER_FULL_SIZE=1 KAFKA_FULL_SIZE=1
        export BACKUP_FULL_SIZE=1 API_SEED="$seed" API_EXAMPLES="${API_EXAMPLES:-15}"
        # Several tests of one file wait for minutes, so they run side by side.
        scripts/test/clients.sh --durations 10 --dist load --maxschedchunk 1 -n 6 -k integration_ &&
            DISK_FULL_SIZE=1 scripts/test/clients.sh --durations 10 --dist load --maxschedchunk 1 -n 3 drop_oldest.py &&
            scripts/test/clients.sh --durations 10 console_pages.py api_description.py retained_storage.py backup_stores.py &&
            scripts/test/clients.sh --durations 10 connection_order_of_five.py unattended_backups.py
        ;;
    without-replicas) scripts/test/without-replicas.sh all ;;
    interop) scripts/test/clients.sh interop ;;
    differential)
        scripts/test/differential.sh "seed=$seed" --scripts 8000 &&
            scripts/test/differential.sh "seed=$((seed + 100))" --scripts 2000 --nodes 3
        ;;
    soak) scripts/test/clients.sh program node/tests/bench/soak.py --seconds "${SOAK_SECONDS:-360}" ;;
    # Only 0.6.0 has the leaks that show that their search can fail, and needs a stop of all nodes.
    upgrade) scripts/test/upgrade-test.sh 559e63f0 7d4bb589 ;;
    fuzz) scripts/setup/tools.sh fuzz && scripts/test/fuzz.sh "${FUZZ_SECONDS:-20}" ;;
    esac
}

# Runs steps one after the other, and writes a line about each to the file $results.
run_steps() {
    for step; do
        began=$(date +%s)
        if (run_step "$step"); then result=passed; else result=FAILED; fi
        printf '%-17s %s after %s s\n' "$step" $result $(($(date +%s) - began)) | tee -a "$results"
    done
}

seed=$(date +%s) steps=
for argument; do
    case ${argument#seed=} in
    '' | *[!0-9]*)
        case " $all " in
        *" $argument "*) steps="$steps $argument" ;;
        *) echo "test-long: there is no step \"$argument\"; the steps are: $all" >&2 && exit 2 ;;
        esac
        ;;
    *) seed=${argument#seed=} ;;
    esac
done

if [ -n "${TEST_LONG_RESULTS:-}" ]; then
    # This is one side of the whole run below.
    results=$TEST_LONG_RESULTS
    # shellcheck disable=SC2086 # the steps are words
    run_steps $steps
    exit
fi
echo "again with: ./just test-long seed=$seed$steps"
results=$(mktemp)
trap 'rm -f "$results"' EXIT
cargo nextest run --workspace --no-run
if [ -z "$steps" ]; then
    TEST_LONG_RESULTS=$results scripts/test/with-background.sh "scripts/test/test-long.sh $seed sim" "scripts/test/test-long.sh $seed $beside_sim"
    steps="ignored marked soak upgrade fuzz"
fi
# shellcheck disable=SC2086 # the steps are words
run_steps $steps
echo && cat "$results"
! grep -q FAILED "$results"
