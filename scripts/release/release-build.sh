#!/bin/sh
# Compiles the program of a release, for scripts/release/release.sh. It has a target folder of its own, because the paths of this
# machine are replaced: in Rust and in C, RocksDB included.
#
#   scripts/release/release-build.sh RUST_TARGET FILE
set -eu
root=$(cd "$(dirname "$0")/../.." && pwd)
rust_target=$1
program=$2
cargo_home=${CARGO_HOME:-$HOME/.cargo}
rust=$(rustc --print sysroot)
build=$CARGO_TARGET_DIR/dist/build

cd "$root"
flags=
c_flags=
for pair in "$root=/holdfast" "$build=/target" "$cargo_home=/cargo" "$rust=/rust"; do
    flags="$flags\"--remap-path-prefix=$pair\","
    c_flags="$c_flags -ffile-prefix-map=$pair"
done
CARGO_TARGET_DIR=$build ROCKSDB_LIB_DIR=$build/rocksdb CXXFLAGS=$c_flags
# mimalloc names the time of its compilation, and clang before 16 ignores SOURCE_DATE_EPOCH.
CFLAGS="$c_flags -Wno-builtin-macro-redefined -D__DATE__=__VERSION__ -D__TIME__=__VERSION__"
HOLDFAST_GIT_HASH=$(git rev-parse --short=12 HEAD) HOLDFAST_RUSTC=$(rustc -V | cut -d' ' -f2)
export CARGO_TARGET_DIR ROCKSDB_LIB_DIR CFLAGS CXXFLAGS HOLDFAST_GIT_HASH HOLDFAST_RUSTC
scripts/setup/rocksdb.sh
# Optimising the program as a whole takes minutes on one core, and merges what several crates have compiled.
cargo rustc --release --locked -p holdfast-node --bin holdfast --target "$rust_target" \
    --config "target.$rust_target.rustflags=[$flags]" --config 'profile.release.debug=false' --config 'profile.release.strip="symbols"' \
    -- -C lto=fat
cp "$build/$rust_target/release/holdfast" "$program"
for path in "$root" "$cargo_home" "$rust"; do
    if grep -aoF -m 3 "$path/" "$program" >&2; then
        echo "release: the program names $path, which is a folder of this machine" >&2
        exit 1
    fi
done
