#!/bin/sh
# Runs the real `just` with the same arguments, and installs it first if it is missing. The recipes install other tools
# with scripts/setup/tools.sh.
set -eu
root=$(cd "$(dirname "$0")" && pwd)
if [ -x "$root/.tools/bin/just" ]; then
    just=$root/.tools/bin/just
elif ! just=$(command -v just); then
    "$root/scripts/setup/tools.sh" just
    just=$root/.tools/bin/just
fi
exec "$just" --justfile "$root/Justfile" --working-directory "$root" "$@"
