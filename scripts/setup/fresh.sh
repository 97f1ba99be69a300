#!/bin/sh
# Tries the README's two commands as a stranger would: as a user without root, sudo or micromamba, on a minimal Debian in a
# folder. That machine has only what the README lists, with a copy of this machine's Rust toolchain.
# Making it needs root, 15 GB and Debian's packages.
#
#   scripts/setup/fresh.sh [STEP...]    without a step: machine run test later
#
#   machine   makes the machine anew
#   run       ./just run, until the node is ready
#   test      ./just test; it fails too if that has written outside the checkout, the temp folder and the caches
#   later     the Rust tests with the clock 45 days ahead; this installs faketime in the machine
#   sh        a shell in the machine
#
# Each step uses the commit of now, and prints its time. FRESH_DIR is the folder (default /var/tmp/holdfast-fresh). It stays,
# for a look at what failed.
set -eu
root=$(cd "$(dirname "$0")/../.." && pwd)
machine=${FRESH_DIR:-/var/tmp/holdfast-fresh}
# What README.md lists beside Rust. The certificates are those of the package registries.
packages=git,g++,python3-pip,ca-certificates
user=stranger
home=/home/$user

main() {
    [ "$(id -u)" = 0 ] || { say "only root can make a new machine"; exit 1; }
    # Mounts and processes of the new machine end with this script.
    if [ "${FRESH_INSIDE:-}" != yes ]; then
        FRESH_INSIDE=yes exec unshare --mount --pid --fork --kill-child "$0" "$@"
    fi
    [ $# != 0 ] || set -- machine run test later
    if [ "$1" = machine ]; then
        make_machine
        shift
    fi
    mount_kernel
    check_out
    for step; do
        case $step in
        run) timed "./just run, until the node is ready" inside sh -c "$until_ready" ;;
        test) run_tests ;;
        later) run_tests_later ;;
        sh) inside bash ;;
        *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" && exit 2 ;;
        esac
    done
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
    debootstrap --variant=minbase --include=$packages \
        "$(. /etc/os-release && echo "$VERSION_CODENAME")" "$machine" >"$machine.log" ||
        { tail "$machine.log"; exit 1; }
    # The new machine needs the same settings as this one to reach the package registries.
    cp /etc/resolv.conf /etc/hosts "$machine/etc/"
    cp -r /etc/ssl/certs/. "$machine/etc/ssl/certs/"
    cp -r /etc/apt/apt.conf.d/. "$machine/etc/apt/apt.conf.d/"
    cp -r "$(rustc --print sysroot)" "$machine/opt/rust"
    chroot "$machine" useradd --create-home $user
}

mount_kernel() {
    mount --make-rprivate /
    mount -t proc proc "$machine/proc"
    mount --rbind /dev "$machine/dev"
    mount --rbind /sys "$machine/sys"
}

# Files that have not changed since the last step keep their times, so cargo does not compile them again.
check_out() {
    git -C "$root" bundle create --quiet "$machine/srv/holdfast.bundle" HEAD
    as_user git init --quiet $home/holdfast
    inside git fetch --quiet /srv/holdfast.bundle HEAD
    inside git checkout --quiet --detach FETCH_HEAD
}

# With the environment and the limit of open files of a new login.
as_user() {
    prlimit --nofile=1024: chroot --userspec=$user:$user "$machine" env -i HOME=$home USER=$user TERM="${TERM:-dumb}" \
        LANG=C.UTF-8 PATH=/opt/rust/bin:/usr/local/bin:/usr/bin:/bin "$@"
}

inside() { as_user env --chdir=$home/holdfast "$@"; }

run_tests() {
    touch "$machine/srv/tests-began"
    timed "./just test" inside ./just test
    written=$(chroot "$machine" find / -xdev \( -path $home/holdfast -o -path $home/.cargo -o -path $home/.cache/pip -o -path /tmp \) \
        -prune -o -user $user ! -type d -newer /srv/tests-began -print)
    [ -z "$written" ] || { say "FAILED: ./just test has written $written"; exit 1; }
}

run_tests_later() {
    chroot "$machine" apt-get install -qq -y --no-install-recommends faketime >/dev/null
    # Python and rustdoc do not run under faketime: the Rust tests do.
    timed "the Rust tests 45 days from now" inside env FAKETIME_DONT_FAKE_MONOTONIC=1 faketime -f +45d \
        scripts/env.sh sh -c '. scripts/test/test-env.sh && exec cargo nextest run --workspace -E "not test(/::needs_|^tooling::/)"'
}

# Ends the node as soon as it serves.
until_ready='
    ./just run --mqtt 127.0.0.1:0 --http 127.0.0.1:0 --cluster 127.0.0.1:0 >/tmp/run.log 2>&1 &
    until grep -qs " ready " /tmp/run.log; do
        kill -0 $! 2>/dev/null || { tail -20 /tmp/run.log; exit 1; }
        sleep 1
    done
    kill $(grep -lx holdfast /proc/[0-9]*/comm | cut -d/ -f3)
    wait || true
'

main "$@"
