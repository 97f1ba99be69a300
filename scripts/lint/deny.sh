#!/bin/sh
# Runs cargo-deny with deny.toml, and installs it first if it is missing. Run it through scripts/env.sh.
set -eu
"$(dirname "$0")/../setup/tools.sh" deny
exec cargo-deny "$@"
