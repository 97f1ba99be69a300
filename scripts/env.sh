#!/bin/sh
# Runs a command in the environment that every build shares: one target folder, one compiler, one RocksDB.
#
#   scripts/env.sh cargo test -p holdfast-codec
#
# RocksDB is the one that scripts/setup/rocksdb-prebuilt.sh has installed, if any. With HOLDFAST_ROCKSDB=source it is always the
# archive of scripts/setup/rocksdb.sh.
#
# Cargo recompiles if one of these values changes, so they are set only here.
set -eu
root=$(cd "$(dirname "$0")/.." && pwd)
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$root/target}"
prebuilt=$CARGO_TARGET_DIR/rocksdb-prebuilt
# Cargo adds this variable to the flags of .cargo/config.toml. RUSTFLAGS replaces both.
flags=CARGO_TARGET_$(uname -m | tr '[:lower:]' '[:upper:]')_UNKNOWN_LINUX_GNU_RUSTFLAGS
[ -z "${RUSTFLAGS+set}" ] || flags=RUSTFLAGS
# Programs find the shared library, and the libstdc++ beside it, by this path.
rpath=" -Clink-arg=-Wl,-rpath,$prebuilt/lib"
# A call of this script inside another one starts from the same flags.
other_flags=$(printenv "$flags" || true)
other_flags=${other_flags%"$rpath"}
if [ -f "$prebuilt/stamp" ] && [ "${HOLDFAST_ROCKSDB:-}" != source ]; then
    export ROCKSDB_LIB_DIR="$prebuilt/lib" "$flags=$other_flags$rpath"
    unset ROCKSDB_STATIC
else
    export ROCKSDB_LIB_DIR="$CARGO_TARGET_DIR/rocksdb" ROCKSDB_STATIC=1
    [ -z "$(printenv "$flags")" ] || export "$flags=$other_flags"
fi
export RUSTC_WRAPPER="${RUSTC_WRAPPER-$root/scripts/rustc-wrapper.sh}"
# scripts/setup/tools.sh installs the subcommands of cargo there.
export PATH="$root/.tools/bin:$PATH"
if command -v clang++ >/dev/null 2>&1; then
    export CC="${CC:-clang}" CXX="${CXX:-clang++}"
fi
# The libclang of PyPI comes without the compiler's own headers.
if [ -d "$root/.tools/libclang/clang/native" ] && [ -z "${LIBCLANG_PATH:-}" ]; then
    export LIBCLANG_PATH="$root/.tools/libclang/clang/native"
    export BINDGEN_EXTRA_CLANG_ARGS="-I$(cc -print-file-name=include)"
fi
exec "$@"
