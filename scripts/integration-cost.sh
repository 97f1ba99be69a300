#!/bin/sh
# Measures in paired runs what integrations and events cost other clients. The argument is the folder of an optimised
# build. The machine should be idle.
set -eu
for workload in "none matches" "connect with events"; do
    "$1/holdfast-chaos" bench --only "$workload" --rounds "${ROUNDS:-5}" | awk '
        /% of without/ { print; measured = !/failed/ }
        END { exit !measured }'
done
