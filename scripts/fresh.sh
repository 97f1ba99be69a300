#!/bin/sh
# Tries the README's two commands on a new machine: a minimal Debian in a folder, which has git, a C compiler, Python
# with pip, and a copy of this machine's Rust toolchain. Then it runs the tests again with the clock 45 days ahead.
# Prints how long each took. About 70 minutes on two cores; needs root, 15 GB and Debian's packages.
#
#   scripts/fresh.sh           from nothing
#   scripts/fresh.sh test      the tests alone, of the commit of now, in the machine that the last run left
#   scripts/fresh.sh sh        a shell in that machine
#
# FRESH_DIR is the folder (default /var/tmp/holdfast-fresh). It stays, for a look at what failed.
set -eu
root=$(cd "$(dirname "$0")/.." && pwd)
machine=${FRESH_DIR:-/var/tmp/holdfast-fresh}

main() {
    [ "$(id -u)" = 0 ] || { say "only root can make a new machine"; exit 1; }
    # Mounts and processes of the new machine end with this script.
    if [ "${FRESH_INSIDE:-}" != yes ]; then
        FRESH_INSIDE=yes exec unshare --mount --pid --fork --kill-child "$0" "$@"
    fi
    if [ "${1:-}" = sh ]; then
        mount_kernel && inside bash
        return
    fi
    if [ "${1:-}" = test ]; then
        git -C "$root" push -q --force "$machine/srv/holdfast" HEAD:refs/heads/now
        mount_kernel
        inside git checkout -q --detach now
    else
        make_machine
        mount_kernel
        timed "./just run, from clone to ready" inside sh -c "$until_ready"
    fi
    timed "./just test" inside ./just test
    inside apt-get install -qq -y --no-install-recommends faketime >/dev/null
    # Python and rustdoc do not run under faketime: the Rust tests do.
    timed "the Rust tests 45 days from now" inside env FAKETIME_DONT_FAKE_MONOTONIC=1 faketime -f +45d \
        scripts/env.sh cargo nextest run --workspace
}

say() { echo "fresh: $*" >&2; }

timed() {
    what=$1
    shift
    began=$(date +%s)
    "$@" || { say "FAILED after $(($(date +%s) - began)) s: $what"; exit 1; }
    took=$(($(date +%s) - began))
    say "$what: $((took / 60)) min $((took % 60)) s"
}

make_machine() {
    command -v debootstrap >/dev/null || apt-get install -y --no-install-recommends debootstrap
    say "a minimal Debian in $machine"
    rm -rf "$machine"
    debootstrap --variant=minbase --include=git,gcc,libc6-dev,python3-pip,ca-certificates \
        "$(. /etc/os-release && echo "$VERSION_CODENAME")" "$machine" >"$machine.log" ||
        { tail "$machine.log"; exit 1; }
    # The new machine needs the same settings as this one to reach the package registries.
    cp /etc/resolv.conf /etc/hosts "$machine/etc/"
    cp -r /etc/ssl/certs/. "$machine/etc/ssl/certs/"
    cp -r /etc/apt/apt.conf.d/. "$machine/etc/apt/apt.conf.d/"
    cp -r "$(rustc --print sysroot)" "$machine/opt/rust"
    git clone -q --no-hardlinks "$root" "$machine/srv/holdfast"
}

mount_kernel() {
    mount --make-rprivate /
    mount -t proc proc "$machine/proc"
    mount --rbind /dev "$machine/dev"
    mount --rbind /sys "$machine/sys"
}

inside() {
    chroot "$machine" env -i HOME=/srv TERM="${TERM:-dumb}" LANG=C.UTF-8 \
        PATH=/opt/rust/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
        sh -c 'cd /srv/holdfast && exec "$@"' sh "$@"
}

# Ends the node as soon as it serves.
until_ready='
    ./just run --mqtt 127.0.0.1:0 --http 127.0.0.1:0 --cluster 127.0.0.1:0 >/srv/run.log 2>&1 &
    until grep -q " ready " /srv/run.log; do
        kill -0 $! 2>/dev/null || { tail -20 /srv/run.log; exit 1; }
        sleep 1
    done
    kill $(grep -lx holdfast /proc/[0-9]*/comm | cut -d/ -f3)
    wait || true
'

main "$@"
