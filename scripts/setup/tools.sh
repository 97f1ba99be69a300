#!/bin/sh
# Installs the missing tools of builds and checks. If there are none, it prints nothing. scripts/setup/test-tools.sh has the
# servers and clients of the tests.
#
# These need no root, and install into .tools:
#
#   scripts/setup/tools.sh just     the recipe runner
#   scripts/setup/tools.sh build    libclang, for the bindings of RocksDB; it also looks for Rust and the compilers
#   scripts/setup/tools.sh nextest  cargo-nextest
#   scripts/setup/tools.sh pytest   pytest with paho-mqtt
#   scripts/setup/tools.sh linters  ruff, mypy, shellcheck, oxlint and tsc
#   scripts/setup/tools.sh deny     cargo-deny
#   scripts/setup/tools.sh fuzz     cargo-fuzz
#   scripts/setup/tools.sh libclang [FOLDER...]   installs nothing; exit code 0 if libclang is there
#
# This one uses rustup:
#
#   scripts/setup/tools.sh lint     rustfmt and clippy
#
# These use apt-get, as root or with sudo:
#
#   scripts/setup/tools.sh rsync    rsync, for .ci/run
#   scripts/setup/tools.sh release  clang, and dpkg-dev, which knows the packages of libraries
#   scripts/setup/tools.sh containers   what `./just release-test` needs: iproute2, and the types of Kubernetes into .tools/kubernetes
set -eu
root=$(cd "$(dirname "$0")/../.." && pwd)
. "$root/scripts/setup/install.sh"

main() {
    case ${1:-} in
    just) need_just ;;
    build) need_rust && need_compilers && need_libclang ;;
    lint) need_rust && need_lints ;;
    linters) need_linters ;;
    nextest) need_rust && need_nextest ;;
    pytest) need_python && need_requirements python "$root/node/tests/clients/requirements/pytest.txt" ;;
    deny) need_rust && need_deny ;;
    rsync) need_debian rsync rsync ;;
    fuzz) need_rust && need_fuzzer ;;
    release) need_debian clang++ clang && need_debian dpkg-shlibdeps dpkg-dev ;;
    containers) need_debian ip iproute2 && need_kubernetes ;;
    libclang) shift && have_libclang "$@" ;;
    *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" && exit 2 ;;
    esac
}

fail() {
    say "$*"
    exit 1
}

need_just() {
    [ -x "$tools/bin/just" ] && return
    say "installing just into .tools (once)"
    mkdir -p "$tools/bin"
    if pip_install "$tools/just" rust-just; then
        ln -sf ../just/bin/just "$tools/bin/just"
    elif have cargo; then
        say "pip cannot give it; compiling it with cargo instead, about 2 minutes"
        cargo install --quiet --root "$tools" just
    else
        say "neither pip nor cargo can install just: install just (https://just.systems) and run this again"
        exit 1
    fi
    "$tools/bin/just" --version >/dev/null || { say "the just in .tools does not start"; exit 1; }
}

need_rust() {
    have cargo && return
    say "cargo is not on the PATH: install Rust 1.100 or later with rustup (https://rustup.rs) and run this again"
    exit 1
}

need_compilers() {
    have cc && { have c++ || have clang++; } && return
    fail "a C and a C++ compiler are needed. On Debian: apt-get install g++"
}

need_python() {
    python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null ||
        fail "the tests need Python 3.11 or later as python3"
}

need_lints() {
    cargo fmt --version >/dev/null 2>&1 && cargo clippy --version >/dev/null 2>&1 && return
    have rustup || { say "rustfmt and clippy are missing, and there is no rustup to add them"; exit 1; }
    say "adding rustfmt and clippy to the Rust toolchain (once)"
    rustup component add rustfmt clippy
}

need_linters() {
    has_linters && return
    need_requirements linters "$root/scripts/lint/requirements.txt" --only-binary :all:
    wanted=$root/scripts/lint/package.json
    say "installing oxlint and tsc into .tools (once)"
    mkdir -p "$tools/linters-js" && cp "$wanted" "$tools/linters-js"
    run_npm install --ignore-scripts --prefix "$tools/linters-js" || exit 1
    cp "$wanted" "$tools/linters-js/installed.json"
}

# The Python packages of the file $2, in .tools/$1. Further arguments go to pip.
need_requirements() {
    has_requirements "$1" "$2" && return
    say "installing the packages of ${2#"$root"/} into .tools (once)"
    install_requirements "$@" || fail "Python 3 with pip is needed. On Debian: apt-get install python3-pip"
}

# It fails if nextest is older than .config/nextest.toml requires.
need_nextest() {
    (cd "$root" && scripts/env.sh cargo nextest show-config version) >/dev/null 2>&1 || install_cargo_tool cargo-nextest 0.9.133
}

need_deny() {
    have cargo-deny || [ -x "$tools/bin/cargo-deny" ] || install_cargo_tool cargo-deny 0.19.0
}

# The build of conda-forge where there is micromamba, or else from source.
install_cargo_tool() {
    say "installing $1 into .tools (once)"
    mkdir -p "$tools/bin"
    if conda_install "$1" "$1=$2"; then
        ln -sf "../$1/bin/$1" "$tools/bin/$1"
    else
        say "compiling it, which takes a few minutes"
        env -u CARGO_TARGET_DIR CARGO_PROFILE_DEV_DEBUG=false cargo install --quiet --debug --locked --force --root "$tools" "$1@$2"
    fi
}

need_fuzzer() {
    have cargo-fuzz || [ -x "$tools/bin/cargo-fuzz" ] && return
    say "compiling cargo-fuzz into .tools (once)"
    cargo install --quiet --locked --root "$tools" cargo-fuzz
}

need_libclang() {
    have_libclang && return
    say "installing libclang from PyPI into .tools (once)"
    pip_install "$tools/libclang" libclang==18.1.1 || fail "libclang is needed. On Debian: apt-get install libclang-dev"
}

# Whether the C interface of clang is in one of these folders, by default those of the system. Its C++ interface,
# libclang-cpp, is another library, and the only one in Debian's package llvm.
have_libclang() {
    if [ $# = 0 ]; then
        [ -n "${LIBCLANG_PATH:-}" ] && return
        set -- "$tools/libclang/clang/native" /usr/lib/llvm-*/lib /usr/lib/*-linux-gnu /usr/lib64 /usr/lib \
            /usr/local/lib /opt/homebrew/opt/llvm/lib
    fi
    for folder; do
        for file in "$folder"/libclang.so* "$folder"/libclang-[0-9]*.so* "$folder"/libclang.dylib; do
            [ -f "$file" ] && return
        done
    done
    return 1
}

# The program $1, from the package $2.
need_debian() {
    have "$1" && return
    can_apt || fail "$1 is missing, and this user cannot install packages. On Debian: apt-get install $2"
    say "installing with apt-get (once): $2"
    apt_install "$2" || exit 1
}

need_kubernetes() {
    [ -d "$tools/kubernetes/kubernetes" ] && return
    say "installing the types of Kubernetes into .tools (once)"
    pip_install "$tools/kubernetes" kubernetes==37.0.3 || exit 1
}

main "$@"
