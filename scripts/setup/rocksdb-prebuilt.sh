#!/bin/sh
# Installs the RocksDB of conda-forge into $CARGO_TARGET_DIR/rocksdb-prebuilt, which saves compiling it. Run it through
# scripts/env.sh, which links with that library once the file `stamp` is there.
#
# Any failure leaves no stamp and exits with 1; the caller then compiles RocksDB with scripts/setup/rocksdb.sh.
# The library lacks hardware CRC32C, so releases and benchmarks never use it.
set -eu
root=$(cd "$(dirname "$0")/../.." && pwd)
# shellcheck source=scripts/setup/install.sh
. "$root/scripts/setup/install.sh"
prefix=$CARGO_TARGET_DIR/rocksdb-prebuilt
log=$prefix.log
# The version of the crate is "0.19.0+11.8.1": RocksDB's own follows the plus sign.
version=$(awk -F '[+"]' '/^name = "librocksdb-sys"$/ { getline; print $3 }' "$root/Cargo.lock")

main() {
    [ "${HOLDFAST_ROCKSDB:-}" != source ] || exit 1
    is_installed && exit 0
    mkdir -p "$CARGO_TARGET_DIR"
    if command -v flock >/dev/null 2>&1; then
        exec 9>"$prefix.lock"
        flock 9
        is_installed && exit 0
    fi
    rm -rf "$prefix"
    is_possible || exit 1
    say "installing RocksDB $version from conda-forge (once)"
    if ! { install && has_header_of_crate && runs; } >"$log" 2>&1; then
        rm -rf "$prefix"
        say "the build of conda-forge is not usable here (details in $log)"
        exit 1
    fi
    echo "$version" >"$prefix/stamp"
}

say() { echo "rocksdb: $*" >&2; }

is_installed() { [ "$(cat "$prefix/stamp" 2>/dev/null)" = "$version" ]; }

is_possible() {
    # The path goes into compiler flags, which cargo splits at spaces and the linker at commas and colons.
    case $prefix in *[[:space:],:]* | [!/]*) return 1 ;; esac
    [ "$(uname -s)" = Linux ] && command -v micromamba >/dev/null 2>&1
}

install() { conda_create "$prefix" "rocksdb=$version=*_default"; }

# The bindings are generated from the crate's header, so the library must have been built from the same one.
has_header_of_crate() {
    manifest=$(cd "$root" && cargo metadata --format-version 1 --locked | grep -o '"[^"]*/librocksdb-sys-[^/"]*/Cargo.toml"') &&
        crate=$(dirname "$(echo "$manifest" | tr -d '"')") &&
        cmp "$crate/rocksdb/include/rocksdb/c.h" "$prefix/include/rocksdb/c.h"
}

# Fails where the C library of this system is too old for it.
runs() {
    echo '#include <rocksdb/c.h>
int main(void) { rocksdb_options_destroy(rocksdb_options_create()); return 0; }' >"$prefix/check.c" &&
        "${CC:-cc}" "$prefix/check.c" -o "$prefix/check" -I"$prefix/include" -L"$prefix/lib" -Wl,-rpath,"$prefix/lib" -lrocksdb &&
        "$prefix/check"
}

main
