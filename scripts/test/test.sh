#!/bin/sh
# Runs tests. Run it through scripts/env.sh.
#
#   scripts/test/test.sh essential          those that .config/essential-tests.toml names: `./just test`
#   scripts/test/test.sh rest               all others: `./just test-rest`
#   scripts/test/test.sh rust [ARGUMENT...] the Rust tests that nextest selects by the arguments, from both parts
set -eu
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/test/test-env.sh
. scripts/test/test-env.sh
exec python3 -B scripts/test/run.py "$@"
