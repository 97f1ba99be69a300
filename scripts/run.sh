#!/bin/sh
# Starts the optimised binary as a single node on loopback, and prints its addresses first. Run it through scripts/env.sh.
set -eu
data=${HOLDFAST_RUN_DATA:-${XDG_DATA_HOME:-$HOME/.local/share}/holdfast/run}
# The node refuses a flag that is given twice, so the default is added only if the arguments name no directory.
is_named=
previous=
for argument; do
    case $previous in --data-dir) data=$argument ;; esac
    case $argument in
    --data-dir) is_named=yes ;;
    --data-dir=*) is_named=yes data=${argument#*=} ;;
    esac
    previous=$argument
done
[ -n "$is_named" ] || mkdir -p "$data"
# The node warns of each variable with its prefix that is no setting.
unset HOLDFAST_RUN_DATA HOLDFAST_ROCKSDB
cat >&2 <<TEXT

  MQTT   127.0.0.1:1883      (3.1, 3.1.1 and 5.0; no user name needed from this machine)
  HTTP   127.0.0.1:8083      (/healthz, /readyz, /metrics, /api/v1)
  data   $data

  Open the console: http://127.0.0.1:8083/

  Try it from two other terminals (Debian: apt-get install mosquitto-clients):
    mosquitto_sub -h 127.0.0.1 -t 'kelp/#' -q 1 -v
    mosquitto_pub -h 127.0.0.1 -t kelp/forest -q 1 -m hello

  Ctrl-C stops the node; what was acknowledged is still there at the next start.

TEXT
[ $# -eq 0 ] || echo "  Where these arguments say otherwise, they hold: $*" >&2
[ -n "$is_named" ] || set -- --data-dir "$data" "$@"
exec "$CARGO_TARGET_DIR/local/holdfast" start "$@"
