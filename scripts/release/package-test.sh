#!/bin/sh
# Tries a Debian package on a new minimal Debian in a folder, whose systemd runs as in a container: the package is
# installed, serves, survives kill -9 and a restart of the machine, keeps its settings at an upgrade, and is removed without
# a trace. Needs root and Debian's packages; nothing reaches the network or the services of this machine.
#
#   scripts/release/package-test.sh FILE.deb
#
# PACKAGE_TEST_DIR is the folder (default /var/tmp/holdfast-package-test). It is removed after a success; with
# PACKAGE_TEST_KEEP=1 it stays, and is used again.
set -eu
package=$1
machine=${PACKAGE_TEST_DIR:-/var/tmp/holdfast-package-test}
unified=$(findmnt -n -t cgroup2 -o TARGET | head -1)
group=$unified/holdfast-package-test
unshare=

main() {
    [ "$(id -u)" = 0 ] || fail "only root can make a machine"
    [ -n "$unified" ] || fail "this machine has no cgroup2"
    trap stop_machine EXIT
    [ -n "${PACKAGE_TEST_KEEP:-}" ] && [ -x "$machine/sbin/init" ] || make_machine
    cp "$package" "$machine/srv/holdfast.deb"
    start_machine

    say "install"
    inside env DEBIAN_FRONTEND=noninteractive sh -c 'cd /srv && apt install -y --no-install-recommends ./holdfast.deb'
    serves
    main_process=$(inside systemctl show -P MainPID holdfast)
    [ "$(inside systemctl show -P LimitNOFILE holdfast)" = 1048576 ] || fail "the limit of open files is not set"
    [ "$(inside stat -c %U "/proc/$main_process")" = holdfast ] || fail "the service has another user"
    [ "$(inside systemctl show -P Type holdfast)" = notify ] || fail "the service does not notify"
    inside mosquitto_pub -h 127.0.0.1 -q 1 -r -t kelp -m deep
    has_the_manual

    say "kill -9"
    inside systemctl kill --signal=KILL holdfast
    until_true "systemd starts it again" serves_other_than "$main_process"
    keeps_the_message

    say "restart of the machine"
    stop_machine
    start_machine
    until_true "it is started with the machine" inside systemctl is-active -q holdfast
    keeps_the_message

    say "upgrade with changed settings"
    inside sed -i '1i log.format = "json"' /etc/holdfast/holdfast.toml
    inside env DEBIAN_FRONTEND=noninteractive dpkg --install /srv/holdfast.deb
    serves
    inside grep -q json /etc/holdfast/holdfast.toml || fail "the settings are lost"
    keeps_the_message

    say "backup and restore"
    inside sh -ec 'cd /srv && rm -rf backup && holdfast backup --out backup
        systemctl stop holdfast && holdfast set-aside
        holdfast restore backup --config /etc/holdfast/holdfast.toml
        systemctl start holdfast'
    keeps_the_message

    say "upgrade of a node that waits for others"
    inside sh -c 'systemctl stop holdfast && rm -rf /var/lib/holdfast/*'
    # The other nodes run as another user, so they do not share a generated key.
    inside sh -c 'rm -f /srv/link.key && holdfast cert key --out /srv/link.key && chown holdfast /srv/link.key'
    printf '[cluster]\nlink_key_file = "/srv/link.key"\nseeds = ["127.0.0.1:7881", "127.0.0.1:7882", "127.0.0.1:7883"]\n' \
        >>"$machine/etc/holdfast/holdfast.toml"
    inside timeout 120 dpkg --install /srv/holdfast.deb || fail "the installation waits for the other nodes"
    [ "$(inside systemctl is-active holdfast)" = activating ] || fail "the node does not wait for the others"
    for number in 1 2; do
        inside systemd-run --quiet --unit "kelp-$number" holdfast start --seeds 127.0.0.1:7881,127.0.0.1:7882,127.0.0.1:7883 \
            --link-key-file /srv/link.key --cluster "127.0.0.1:788$number" \
            --mqtt "127.0.0.1:188$number" --http "127.0.0.1:808$number" --data-dir "/srv/kelp-$number"
    done
    until_true "it serves with the others" inside systemctl is-active -q holdfast
    inside systemctl stop kelp-1 kelp-2
    inside rm -rf /srv/kelp-1 /srv/kelp-2

    say "remove"
    inside dpkg --remove holdfast
    ! inside systemctl is-active -q holdfast || fail "the service still runs"
    [ -e "$machine/etc/holdfast/holdfast.toml" ] && [ -d "$machine/var/lib/holdfast/log" ] || fail "the data is gone"

    say "install with the files of a folder"
    inside dpkg --purge holdfast
    install_with_files

    say "purge"
    inside dpkg --purge holdfast
    left=$(find "$machine/etc" "$machine/usr" "$machine/lib/systemd" "$machine/var/lib" -name '*holdfast*' | head)
    [ -z "$left" ] || fail "left behind: $left"
    ! inside getent passwd holdfast || fail "the user is left"
    stop_machine
    [ -n "${PACKAGE_TEST_KEEP:-}" ] || rm -rf "$machine" "$machine.log"
    say "the package is good"
}

say() { echo "package: $*" >&2; }

fail() {
    say "FAILED: $*"
    [ -z "$unshare" ] || inside journalctl --no-pager -n 30 -u holdfast >&2 || true
    exit 1
}

serves() {
    inside systemctl is-active -q holdfast || fail "the service is not active"
    inside holdfast ready || fail "it is active and not ready"
}

has_the_manual() {
    doc=$machine/usr/share/doc/holdfast
    pages=$(zcat "$doc/changelog.gz" | grep -o '](\([^):#]\+\)[)#]' | sed 's/^](//; s/.$//' | sort -u)
    [ -n "$pages" ] || fail "the changelog has no links"
    for page in $pages; do
        [ -e "$doc/$page" ] || fail "the changelog links to $page, which the package lacks"
    done
    [ -s "$machine/usr/share/holdfast/alerts.yml" ] || fail "the package lacks the alerts"
}

# As in docs/guides/three-nodes.md, with real users and the real systemd.
install_with_files() {
    inside sh -ec 'rm -rf /srv/setup && mkdir /srv/setup && cd /srv/setup
        dpkg-deb --extract /srv/holdfast.deb unpacked
        unpacked/usr/bin/holdfast cert server --out .
        rm -r unpacked
        echo BACKUP_URL=/tmp/backup >backup.env'
    cat >"$machine/srv/setup/holdfast.toml" <<TEXT
data_dir = "/var/lib/holdfast"
http.tls = true
tls.cert = "/etc/holdfast/server.pem"
tls.key = "/etc/holdfast/server.key"
TEXT
    inside env DEBIAN_FRONTEND=noninteractive HOLDFAST_SETUP_DIR=/srv/setup \
        apt-get install -y --no-install-recommends /srv/holdfast.deb
    serves
    [ "$(inside stat -c %U:%a /etc/holdfast/server.key)" = holdfast:600 ] || fail "the key has another owner or mode"
    [ ! -e "$machine/etc/holdfast/ca.key" ] || fail "the node has the key of the CA"
    inside systemctl enable --now holdfast-backup.timer holdfast-backup.service || fail "the first backup has failed"
    inside systemctl is-active -q holdfast-backup.timer || fail "the timer does not run"
    [ "$(inside systemctl show -P ExecMainStartTimestampMonotonic holdfast-backup)" != 0 ] || fail "no backup was made"
    inside systemctl stop holdfast-backup.timer
    inside rm -r /srv/setup
}

serves_other_than() {
    [ "$(inside systemctl show -P MainPID holdfast)" != "$1" ] && inside systemctl is-active -q holdfast
}

keeps_the_message() {
    [ "$(inside mosquitto_sub -h 127.0.0.1 -q 1 -t kelp -C 1 -W 10)" = deep ] || fail "the retained message is lost"
}

until_true() {
    what=$1
    shift
    tries=0
    until "$@"; do
        tries=$((tries + 1))
        [ "$tries" -lt 300 ] || fail "never: $what"
        sleep 0.2
    done
}

make_machine() {
    command -v debootstrap >/dev/null || apt-get install -y --no-install-recommends debootstrap
    say "a minimal Debian in $machine"
    rm -rf "$machine"
    debootstrap --variant=minbase --include=systemd,systemd-sysv,mosquitto-clients \
        "$(. /etc/os-release && echo "$VERSION_CODENAME")" "$machine" >"$machine.log" ||
        { tail "$machine.log"; exit 1; }
}

# systemd as process 1 of namespaces of its own, with a control group below that of this script.
start_machine() {
    mkdir -p "$group"
    sh -c 'echo $$ >"$1/cgroup.procs" && exec unshare --mount --pid --net --uts --ipc --cgroup --fork --kill-child \
        sh -c "$2" init "$3"' machine "$group" "$become_machine" "$machine" >"$machine.log" 2>&1 &
    unshare=$!
    until_true "the machine has started" machine_runs
}

machine_runs() {
    first=$(cat "/proc/$unshare/task/$unshare/children" 2>/dev/null | tr -d ' ')
    [ -n "$first" ] && [ "$(cat "/proc/$first/comm")" = systemd ] &&
        inside systemctl is-system-running 2>/dev/null | grep -qE '^(running|degraded)$'
}

become_machine='
    set -e
    machine=$1
    mount --make-rprivate /
    mount --bind "$machine" "$machine"
    mount -t proc proc "$machine/proc"
    mount -t sysfs -o ro sysfs "$machine/sys"
    mount -t cgroup2 cgroup2 "$machine/sys/fs/cgroup"
    mount -t tmpfs -o mode=755 tmpfs "$machine/dev"
    mount -t tmpfs -o mode=755 tmpfs "$machine/run"
    for device in null:3 zero:5 full:7 random:8 urandom:9; do
        mknod -m 666 "$machine/dev/${device%:*}" c 1 "${device#*:}"
    done
    mknod -m 666 "$machine/dev/tty" c 5 0
    mkdir "$machine/dev/pts" "$machine/dev/shm"
    mount -t devpts -o newinstance,ptmxmode=666 devpts "$machine/dev/pts"
    ln -s pts/ptmx "$machine/dev/ptmx"
    mount -t tmpfs tmpfs "$machine/dev/shm"
    ip link set lo up
    cd "$machine"
    mount --move . / 
    exec env -i container=holdfast-test PATH=/usr/sbin:/usr/bin:/sbin:/bin chroot . /sbin/init
'

inside() {
    nsenter --target "$first" --mount --pid --net --uts --ipc --cgroup --root --wd \
        env -i LANG=C.UTF-8 TERM=dumb PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$@"
}

stop_machine() {
    [ -n "$unshare" ] || return 0
    # The services get their SIGTERM first.
    inside systemctl --force exit >/dev/null 2>&1 || inside systemctl poweroff >/dev/null 2>&1 || true
    tries=0
    while kill -0 "$unshare" 2>/dev/null && [ "$tries" -lt 100 ]; do
        tries=$((tries + 1))
        sleep 0.2
    done
    kill -9 "$unshare" 2>/dev/null || true
    wait "$unshare" 2>/dev/null || true
    unshare=
    find "$group" -depth -type d -exec rmdir {} + 2>/dev/null || true
}

main "$@"
