#!/bin/sh
# Installs what only releases and their tests need. If nothing is missing, it prints nothing.
#
#   scripts/setup/release-tools.sh arm64   the cross compilers, Rust's library for arm64, and qemu-user
#   scripts/setup/release-tools.sh test    podman with runc, skopeo, qemu-user and the cross compiler; Compose 2, into .tools/compose;
#                                    helm and a control plane of Kubernetes, into .tools/helm
set -eu
root=$(cd "$(dirname "$0")/../.." && pwd)
tools=$root/.tools
rust_target=aarch64-unknown-linux-gnu

main() {
    mkdir -p "$tools"
    case ${1:-} in
    arm64)
        need_debian clang++ clang
        need_debian aarch64-linux-gnu-g++ g++-aarch64-linux-gnu
        need_debian qemu-aarch64-static qemu-user-static
        need_rust_for_arm64
        ;;
    test)
        need_podman
        need_compose
        need_debian skopeo skopeo
        need_debian aarch64-linux-gnu-gcc g++-aarch64-linux-gnu
        need_debian qemu-aarch64-static qemu-user-static
        need_control_plane
        ;;
    *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" && exit 2 ;;
    esac
}

say() { echo "set-up: $*" >&2; }
have() { command -v "$1" >/dev/null 2>&1; }

# The program $1, from the package $2.
need_debian() {
    have "$1" && return
    say "installing with apt-get (once): $2"
    apt_get install -y --no-install-recommends "$2" && return
    apt_get update && apt_get install -y --no-install-recommends "$2" && return
    say "apt-get could not install $2 (details in .tools/apt.log)"
    exit 1
}

apt_get() {
    set -- env DEBIAN_FRONTEND=noninteractive apt-get -q -o DPkg::Lock::Timeout=600 "$@"
    [ "$(id -u)" = 0 ] || set -- sudo "$@"
    "$@" >"$tools/apt.log" 2>&1
}

# Packages of conda-forge, in .tools/$1.
need_conda() {
    folder=$tools/$1 && shift
    [ "$(cat "$folder/installed" 2>/dev/null)" != "$*" ] || return 0
    say "installing from conda-forge into .tools (once): $*"
    rm -rf "$folder"
    micromamba create --yes --override-channels -c conda-forge -p "$folder" "$@" >"$tools/micromamba.log" 2>&1 || {
        say "micromamba could not install them (details in .tools/micromamba.log)"
        exit 1
    }
    echo "$*" >"$folder/installed"
}

need_rust_for_arm64() {
    [ -d "$(rustc --print target-libdir --target "$rust_target")" ] || rustup target add "$rust_target"
}

# runc comes first, or the package of podman would bring crun, which refuses a machine with both versions of cgroups.
need_podman() {
    need_debian runc runc
    need_debian iptables iptables
    need_debian /usr/lib/podman/netavark netavark
    need_debian /usr/lib/podman/aardvark-dns aardvark-dns
    have podman && return
    need_debian podman podman
    # Debian enables what it installs; only the program is wanted.
    systemctl disable --now podman.socket podman.service podman-restart.service podman-auto-update.timer \
        podman-auto-update.service >/dev/null 2>&1 || true
}

# Debian 12 has only Compose 1.
need_compose() {
    if have micromamba; then
        need_conda compose docker-compose=2.40.1
    elif ! docker-compose version --short 2>/dev/null | grep -q '^v\{0,1\}[2-9]'; then
        say "install micromamba, or put Compose 2 on the PATH as docker-compose"
        exit 1
    fi
}

need_control_plane() {
    have helm && have kubectl && have kube-apiserver && have kube-controller-manager && have etcd && return
    have micromamba || {
        say "install micromamba, or put helm, kubectl, kube-apiserver, kube-controller-manager and etcd on the PATH"
        exit 1
    }
    need_conda helm kubernetes-helm=4.2.0 kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16
}

main "$@"
