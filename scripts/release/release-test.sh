#!/bin/sh
# Tries what `just release` has made in dist/: the Debian package on a new minimal Debian with systemd, the images and the
# compose file under podman, the Kubernetes manifests and the Helm chart. Needs root. It pulls no image, nothing of it reaches
# the network of this machine, and all processes end with this script. Run it through scripts/env.sh.
#
#   scripts/release/release-test.sh              all
#   scripts/release/release-test.sh containers   without the package and arm64; arguments after it go to pytest
#   scripts/release/release-test.sh arm64        under qemu-user: the image, a kill test, and the client tests of MQTT, or those named
#
# IMAGE is the archive of the image (default: the one in dist/ for this machine). CHAOS_BIN is a holdfast-chaos that is
# already compiled.
set -eu
root=$(cd "$(dirname "$0")/../.." && pwd)

main() {
    [ "$(id -u)" = 0 ] || { echo "release-test: only root can make containers" >&2; exit 1; }
    "$root/scripts/setup/release-tools.sh" test
    what=${1:-all}
    [ $# = 0 ] || shift
    case $what in
    all)
        "$root/scripts/release/package-test.sh" "$root"/dist/holdfast_*_"$(dpkg --print-architecture)".deb
        test_containers "${IMAGE:-$(image_for "$(uname -m)")}" "$@"
        if [ "$(uname -m)" = x86_64 ] && [ "${ARCHITECTURES:-}" != amd64 ]; then test_arm64; fi
        ;;
    containers) test_containers "${IMAGE:-$(image_for "$(uname -m)")}" "$@" ;;
    arm64) test_arm64 "$@" ;;
    *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" && exit 2 ;;
    esac
}

image_for() { ls "$root"/dist/*-"$1"-image.tar; }

isolated() {
    unshare --net --mount --pid --fork --kill-child --mount-proc sh -ec 'ip link set lo up; "$@"; exit' isolated "$@"
}

# podman keeps locks, sockets and a cache in these folders, wherever its storage is.
hide_podman_state='
    mkdir -p /var/lib/containers
    for folder in /run /dev/shm /var/lib/containers; do mount -t tmpfs tmpfs "$folder"; done
'

podman_cgroups() { find /sys/fs/cgroup -maxdepth 2 -name libpod_parent 2>/dev/null; }

# podman leaves them behind. The kernel refuses to remove one that is in use.
remove_podman_cgroups() {
    podman_cgroups | while read -r group; do find "$group" -depth -type d -exec rmdir {} + 2>/dev/null || true; done
}

test_containers() (
    [ -n "$(podman_cgroups)" ] || trap remove_podman_cgroups EXIT
    export IMAGE="$1" PATH="$root/.tools/compose/bin:$PATH:$root/.tools/helm/bin"
    export PYTHONPATH="$root/.tools/python:$root/.tools/kubernetes" PYTHONDONTWRITEBYTECODE=1
    shift
    cd "$root/packaging/tests"
    isolated sh -ec "$hide_podman_state"' exec python3 -m pytest -p no:cacheprovider -q "$@"' pytest "$@"
)

# The program of the package runs on a Cortex-A53, which has only the first version of the instruction set.
test_arm64() {
    test_containers "$(image_for aarch64)" test_image.py
    folder=$CARGO_TARGET_DIR/dist/arm64-test
    rm -rf "$folder" && mkdir -p "$folder"
    dpkg-deb --extract "$root"/dist/holdfast_*_arm64.deb "$folder"
    export HOLDFAST_BIN="$folder/holdfast"
    cat >"$HOLDFAST_BIN" <<TEXT
#!/bin/sh
exec $(command -v qemu-aarch64-static) -cpu cortex-a53 -L /usr/aarch64-linux-gnu "$folder/usr/bin/holdfast" "\$@"
TEXT
    chmod +x "$HOLDFAST_BIN"
    if [ -z "${CHAOS_BIN:-}" ]; then
        (cd "$root" && scripts/setup/rocksdb.sh && cargo build --workspace --bins --examples)
    fi
    isolated "${CHAOS_BIN:-$CARGO_TARGET_DIR/debug/holdfast-chaos}" kill --holdfast "$HOLDFAST_BIN" --rounds 20 --patience 120
    [ $# != 0 ] || set -- bad_input.py clean_session.py client_text.py connect.py delivery.py device_certificates.py disconnect.py \
        durable_session.py filters.py keep_alive.py maximum_packet_size.py message_expiry.py mosquitto_tools.py order.py qos2.py \
        receive_maximum.py released_data.py request_response.py retained.py shared_subscription.py statements.py subscribe.py \
        subscription_identifier.py takeover.py topic_alias.py transports.py version_3_1.py wildcard.py will.py
    # The tests of released data set the clock back with a preloaded library, and a release ignores that clock.
    export PRELOAD_CC=aarch64-linux-gnu-gcc RELEASE_PROGRAM=1
    # The test that is left out starts so many nodes that it takes minutes under the emulator.
    isolated "$root/scripts/test/clients.sh" -n 2 --timeout 300 -k "not a_kill_at_any_step_of_the_conversion" "$@"
}

main "$@"
