#!/bin/sh
# Runs a command with the compilers for arm64 on an x86-64 machine. `scripts/setup/release-tools.sh arm64` installs them.
#
#   scripts/env.sh scripts/release/arm64.sh scripts/release/release-build.sh aarch64-unknown-linux-gnu FILE
set -eu
# clang compiles for every processor, with the headers and libraries of Debian's cross compiler.
export CC=clang CXX=clang++ CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
export CARGO_TARGET_DIR="$CARGO_TARGET_DIR/arm64"
export ROCKSDB_LIB_DIR="$CARGO_TARGET_DIR/rocksdb" ROCKSDB_CROSS=aarch64
exec "$@"
