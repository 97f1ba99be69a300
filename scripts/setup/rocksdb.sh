#!/bin/sh
# Compiles RocksDB once for all profiles: $CARGO_TARGET_DIR/rocksdb/librocksdb.a, which scripts/env.sh links with unless
# there is a prebuilt one. Run it through scripts/env.sh. Left alone, cargo would compile the same C++ for each profile.
#
# The archive depends on the version of librocksdb-sys, its features and the compiler flags, which are in the file
# `stamp`.
set -eu
root=$(cd "$(dirname "$0")/../.." && pwd)
home=$CARGO_TARGET_DIR/rocksdb
build=$home/build
log=$home/build.log
group=16
cores=$(getconf _NPROCESSORS_ONLN 2>/dev/null || echo 2)

main() {
    current && exit 0
    mkdir -p "$home"
    if command -v flock >/dev/null 2>&1; then
        exec 9>"$home/lock"
        flock -n 9 || { say "another build of RocksDB is under way, waiting for it"; flock 9; }
        current && exit 0
    fi
    say "compiling RocksDB from source, once: $(estimate)"
    compile >"$log" 2>&1 &
    pid=$!
    trap 'kill $pid 2>/dev/null || true; exit 130' INT TERM
    follow "$pid"
    wait "$pid" || { tail -20 "$log" >&2; say "RocksDB did not compile (whole log: $log)"; exit 1; }
    keep
    say "RocksDB is ready: $home/librocksdb.a"
}

say() { echo "rocksdb: $*" >&2; }

current() { [ -f "$home/librocksdb.a" ] && [ "$(stamp)" = "$(cat "$home/stamp" 2>/dev/null)" ]; }

stamp() {
    awk '/^name = "librocksdb-sys"$/ { getline; print "librocksdb-sys " $3 }' "$root/Cargo.lock"
    grep '^rocksdb = ' "$root/Cargo.toml"
    grep '^rustflags = ' "$root/.cargo/config.toml"
    echo "groups of $group"
}

# About 12 minutes of one core's time.
estimate() {
    echo "about $(((12 + cores - 1) / cores)) minutes on $cores cores"
}

# RocksDB's sources include the same large headers, so 16 files in one translation unit compile in a third of the time
# that they need one by one. The definitions are those of librocksdb-sys for Linux; the files come from its crate.
compile() {
    source=$(crate_folder librocksdb-sys)
    lz4=$(crate_folder lz4-sys)
    rm -rf "$build"
    mkdir -p "$build"
    sed -e '/^$/d' -e '/build_version.cc$/d' -e 's|.*|#include "&"|' "$source/rocksdb_lib_sources.txt" |
        split -l "$group" -a 3 --additional-suffix=.cc - "$build/group-"
    cp "$source/build_version.cc" "$build/group-version.cc"
    flags="-std=c++20 -O2 -fPIC -ffunction-sections -fdata-sections -w -include cstdint $(processor_flags)
        -DNDEBUG -DLZ4 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX -DROCKSDB_PLATFORM_POSIX
        -DROCKSDB_LIB_IO_POSIX -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT
        -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT
        -I$source/rocksdb -I$source/rocksdb/include -I$source -I$lz4/liblz4/lib ${CXXFLAGS:-}"
    # shellcheck disable=SC2086 # flags are words
    (cd "$build" && ls group-*.cc | xargs -P "$cores" -I '{}' "${CXX:-c++}" $flags -c '{}' -o '{}.o') &&
        ar crs "$build/librocksdb.a" "$build"/*.o
}

# The folder into which cargo has unpacked a dependency.
crate_folder() {
    folder=$(cd "$root" && cargo metadata --format-version 1 --locked 2>/dev/null | tr ',' '\n' |
        sed -n "s|^\"manifest_path\":\"\(.*/$1-[0-9][^/]*\)/Cargo.toml\".*|\1|p" | head -1)
    [ -d "$folder" ] || { echo "cargo has not fetched $1"; return 1; }
    echo "$folder"
}

# The same instructions that .cargo/config.toml allows to Rust. ROCKSDB_CROSS names another processor, for clang.
processor_flags() {
    [ -z "${ROCKSDB_CROSS:-}" ] || echo "--target=$ROCKSDB_CROSS-linux-gnu"
    case ${ROCKSDB_CROSS:-$(uname -m)} in
    x86_64) echo "-msse4.2 -mpclmul" ;;
    aarch64) echo "-march=armv8-a+crc+crypto" ;;
    esac
}

# One line that is rewritten on a terminal, otherwise a line each 15 seconds.
follow() {
    seconds=0
    while kill -0 "$1" 2>/dev/null; do
        sleep 1
        seconds=$((seconds + 1))
        if [ -t 2 ]; then
            printf '\rrocksdb: %s of %s groups of files ' "$(objects)" "$(objects_total)" >&2
        elif [ $((seconds % 15)) = 0 ]; then
            say "$(objects) of $(objects_total) groups of files after $seconds s"
        fi
    done
    if [ -t 2 ]; then echo >&2; fi
}

objects() { find "$build" -name 'group-*.o' 2>/dev/null | wc -l | tr -d ' '; }
objects_total() { find "$build" -name 'group-*.cc' 2>/dev/null | wc -l | tr -d ' '; }

keep() {
    mv "$build/librocksdb.a" "$home/librocksdb.a"
    stamp >"$home/stamp"
    rm -rf "$build"
}

main "$@"
