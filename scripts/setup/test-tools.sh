#!/bin/sh
# Installs the servers and clients that the tests and the benchmarks use. It first lists what it will install, and what
# it cannot. If nothing is missing, it prints nothing.
#
#   scripts/setup/test-tools.sh test           all that `./just test-rest` uses
#   scripts/setup/test-tools.sh long           the same, and the programs of the tests with the mark `long`
#   scripts/setup/test-tools.sh interop        those of `test`, further MQTT clients, Home Assistant and Zigbee2MQTT
#   scripts/setup/test-tools.sh bench          mosquitto, to measure beside, and the servers and clients of Kafka
#   scripts/setup/test-tools.sh rabbitmq       mosquitto and RabbitMQ, to measure beside
#   scripts/setup/test-tools.sh differential   mosquitto and Hypothesis
#   scripts/setup/test-tools.sh fonts          the fonts of the pictures of the console
#
# Debian packages are installed with apt-get, as root or with sudo. All else goes into .tools.
# The exit code is 1 if something is still missing. With --optional before the group it is 0, because tests skip what they lack.
set -eu
root=$(cd "$(dirname "$0")/../.." && pwd)
# shellcheck source=scripts/setup/install.sh
. "$root/scripts/setup/install.sh"
tests=$root/node/tests
PATH=$PATH:/usr/sbin:/usr/local/sbin

main() {
    is_optional=no
    if [ "${1:-}" = --optional ]; then is_optional=yes && shift; fi
    case ${1:-} in
    test | long | interop | bench | rabbitmq | differential | fonts) ;;
    *) sed -n '2,/^set /s/^# \{0,1\}//p' "$0" && exit 2 ;;
    esac
    "$root/scripts/setup/tools.sh" pytest
    missing=
    for pass in plan install; do
        "group_$1"
    done
    [ -n "$missing" ] || return 0
    say "still missing:$missing"
    [ $is_optional = yes ]
}

group_test() {
    mosquitto_and_kafka
    group_differential
    debian mosquitto-clients have mosquitto_sub
    debian curl have curl
    # Prometheus scrapes three nodes, and runs every query of grafana/.
    server prometheus have_all prometheus promtool
    server haproxy have haproxy
    nginx_with_streams
    server postgresql exists /usr/lib/postgresql/*/bin/initdb
    server influxdb have influxd
    # SeaweedFS is the S3 server of the tests of backups. Debian has none.
    have weed || conda seaweedfs weed
    console_tools
    other_clients
    python sparkplug "$tests/clients/requirements/sparkplug.txt" --only-binary :all:
    python schemathesis "$tests/clients/requirements/schemathesis.txt" --only-binary :all:
    has_linters || step linters "from PyPI and npm into .tools" "$root/scripts/setup/tools.sh" linters
}

group_long() {
    group_test
    group_bench
    group_rabbitmq
    server clickhouse-server have clickhouse-server
    server victoria-metrics have victoria-metrics
    # The test of MQTT.js in a page drives the whole browser.
    debian chromium have chromium
    debian chromium-driver have chromedriver
    debian libnss3-tools have certutil
    javascript node-red node-red 5.0.12
    rumqttc
}

group_interop() {
    group_test
    rumqttc
    javascript zigbee2mqtt zigbee2mqtt 2.14.4
    home_assistant
}

group_bench() {
    mosquitto_and_kafka
    javascript kafkajs kafkajs 2.2.4
    python quix "$tests/clients/requirements/quix.txt" --only-binary :all:
}

group_rabbitmq() {
    server mosquitto have mosquitto
    conda rabbitmq-server rabbitmq-server 4.2.5
}

group_differential() {
    server mosquitto have mosquitto
    python hypothesis "$tests/differential/requirements.txt" --only-binary :all:
}

group_fonts() {
    debian fonts-inter fc-list -q Inter
    debian fonts-jetbrains-mono fc-list -q "JetBrains Mono"
}

mosquitto_and_kafka() {
    server mosquitto have mosquitto
    debian openssl have openssl
    debian kcat have kcat
    for name in librdkafka tansu consumers; do
        python $name "$tests/clients/requirements/$name.txt" --only-binary :all:
    done
}

# Playwright drives Chromium's headless shell, and axe checks accessibility.
console_tools() {
    debian chromium-headless-shell have chromium-headless-shell
    python playwright "$tests/console/requirements.txt"
    javascript oidc oidc-provider 9.17.0
    javascript axe axe-core 4.14.2
}

# Third-party clients for the interoperability tests: in Python and on Node.js.
other_clients() {
    python interop "$tests/interop/requirements.txt" --no-deps
    cmp -s "$tests/interop/package-lock.json" "$tools/js/package-lock.json" || step MQTT.js "into .tools" install_mqtt_js
}

rumqttc() {
    if [ -x "${CARGO_TARGET_DIR:-$root/target}/interop/debug/holdfast-interop-rumqttc" ]; then
        # Its source may have changed.
        [ "$pass" = plan ] || build_rumqttc
    else
        step rumqttc "into the target directory" build_rumqttc
    fi
}

install_mqtt_js() {
    rm -rf "$tools/js" && mkdir -p "$tools/js"
    cp "$tests/interop/package.json" "$tools/js"
    # The lock file gets its name after everything is installed, so that an interrupted installation is repeated.
    cp "$tests/interop/package-lock.json" "$tools/js/npm-shrinkwrap.json"
    (cd "$tools/js" && run_npm ci) || { rm -rf "$tools/js" && return 1; }
    mv "$tools/js/npm-shrinkwrap.json" "$tools/js/package-lock.json"
}

# It needs a newer Python than the tests do, so it gets an environment of its own.
home_assistant() {
    requirements_of_home=$tests/clients/requirements/home-assistant.txt
    if has_requirements home-assistant "$requirements_of_home"; then
        return
    elif have micromamba; then
        step home-assistant "from conda-forge and PyPI into .tools" install_home_assistant
    else
        lack home-assistant "that needs micromamba"
    fi
}

install_home_assistant() {
    environment=$tools/home-assistant
    rm -rf "$environment"
    conda_install home-assistant python=3.14.8 &&
        "$environment/bin/python" -m pip install --quiet --no-compile -r "$requirements_of_home" >"$tools/pip.log" 2>&1 &&
        cp "$requirements_of_home" "$environment/requirements.txt" && return
    say "Home Assistant could not be installed (details in .tools/micromamba.log and .tools/pip.log)"
    rm -rf "$environment"
    return 1
}

build_rumqttc() {
    "$root/scripts/env.sh" cargo build --quiet --locked --manifest-path "$tests/interop/rumqttc/Cargo.toml" \
        --target-dir "${CARGO_TARGET_DIR:-$root/target}/interop"
}

# The package of the module depends on Debian's nginx, and reloads it if it runs.
nginx_with_streams() {
    if ! have nginx; then
        server "nginx libnginx-mod-stream" false
    elif [ -e /usr/lib/nginx/modules/ngx_stream_module.so ]; then
        return
    elif dpkg-query --search "$(command -v nginx)" >/dev/null 2>&1 && [ ! -e /run/nginx.pid ]; then
        debian libnginx-mod-stream false
    else
        lack libnginx-mod-stream "its installation would touch this machine's nginx"
    fi
}

exists() { [ -e "$1" ]; }

have_all() {
    for program; do have "$program" || return 1; done
}

# Whether this is the first time in this pass that a tool is named. Groups share some.
is_new() {
    case ${seen:-} in *" $pass:$1 "*) return 1 ;; esac
    seen="${seen:-} $pass:$1 "
}

# step NAME WHERE COMMAND...: announces an installation in the first pass, and does it in the second.
step() {
    step_name=$1 where=$2 && shift 2
    is_new "$step_name" || return 0
    if [ "$pass" = plan ]; then
        say "will install $step_name $where"
    else
        say "installing $step_name"
        "$@" || missing="$missing $step_name"
    fi
}

# lack NAME REASON: notes a tool that cannot be installed.
lack() {
    is_new "$1" || return 0
    if [ "$pass" = plan ]; then say "will not install $1: $2"; else missing="$missing $1"; fi
}

# debian PACKAGE CHECK...: installs a package unless the check succeeds.
debian() {
    package=$1 && shift
    if "$@" >/dev/null 2>&1; then
        return
    elif can_apt; then
        step "$package" "with apt-get" apt_install "$package"
    else
        lack "$package" "that needs apt-get, and root or sudo"
    fi
}

# Like `debian`, for a package with a service of the same name; further packages may follow it in the first argument.
# A service that exists already belongs to the owner of the machine.
server() {
    package=$1 && shift
    if "$@" >/dev/null 2>&1; then
        return
    elif has_service "${package%% *}"; then
        lack "$package" "this machine has a service of that name"
    elif can_apt; then
        step "$package" "with apt-get, and disable the service that the package starts" install_server "$package"
    else
        lack "$package" "that needs apt-get, and root or sudo"
    fi
}

has_service() {
    [ -e "/etc/init.d/$1" ] || { have systemctl && systemctl cat "$1.service" >/dev/null 2>&1; }
}

# Debian starts what it installs as a service; only the program is wanted.
install_server() {
    # shellcheck disable=SC2086 # the packages are words
    apt_install $1 || return 1
    if have systemctl; then as_root systemctl disable --now "${1%% *}" >/dev/null 2>&1 || true; fi
}

# python FOLDER REQUIREMENTS [OPTION...]
python() {
    has_requirements "$1" "$2" || step "$1" "from PyPI into .tools" install_requirements "$@"
}

# javascript FOLDER PACKAGE VERSION
javascript() {
    grep -qs "\"version\": \"$3\"" "$tools/$1/node_modules/$2/package.json" ||
        step "$2" "from npm into .tools" install_javascript "$@"
}

install_javascript() {
    run_npm install --ignore-scripts --prefix "$tools/$1" "$2@$3" || { rm -rf "${tools:?}/$1" && return 1; }
}

# conda PACKAGE PROGRAM [VERSION]
conda() {
    if [ -x "$tools/$1/bin/$2" ]; then
        return
    elif have micromamba; then
        step "$1" "from conda-forge into .tools" conda_install "$1" "$1${3:+=$3}"
    else
        lack "$1" "that needs micromamba"
    fi
}

main "$@"
