#!/bin/sh
# The package managers, for the scripts that install tools. They set `root`, and source this file.
# Only apt-get writes outside .tools and the caches.
tools=${root:?}/.tools

say() { echo "set-up: $*" >&2; }
have() { command -v "$1" >/dev/null 2>&1; }

# Whether .tools/$1 has the Python packages of the file $2.
has_requirements() { cmp -s "$2" "$tools/$1/requirements.txt"; }

has_linters() {
    has_requirements linters "$root/scripts/lint/requirements.txt" &&
        cmp -s "$root/scripts/lint/package.json" "$tools/linters-js/installed.json"
}

# Installs the Python packages of the file $2 into .tools/$1. Further arguments go to pip. A failure leaves no folder.
install_requirements() {
    folder=$tools/$1 requirements=$2 && shift 2
    rm -rf "$folder"
    pip_install "$folder" "$@" -r "$requirements" || { rm -rf "$folder" && return 1; }
    cp "$requirements" "$folder/requirements.txt"
}

# Into a folder of its own, with the system's pip or else the pip of a throw-away venv: a Python that forbids
# installing into itself (PEP 668) allows both.
pip_install() {
    target=$1 && shift
    log=$tools/pip.log
    mkdir -p "$tools"
    if python3 -m pip install --quiet --disable-pip-version-check --target "$target" "$@" >"$log" 2>&1; then
        return
    fi
    if python3 -m venv "$tools/pip" >>"$log" 2>&1 &&
        "$tools/pip/bin/python" -m pip install --quiet --target "$target" "$@" >>"$log" 2>&1; then
        return
    fi
    say "pip could not install $* (details in .tools/pip.log)"
    return 1
}

run_npm() {
    node -e 'process.exit(parseInt(process.versions.node) >= 26 ? 0 : 1)' 2>/dev/null || {
        say "Node.js 26 or later is needed, with npm (https://nodejs.org)"
        return 1
    }
    mkdir -p "$tools"
    npm "$@" --no-audit --no-fund >"$tools/npm.log" 2>&1 && return
    say "npm has failed (details in .tools/npm.log)"
    return 1
}

# Installs the package $2 of conda-forge into .tools/$1.
conda_install() {
    mkdir -p "$tools"
    have micromamba && conda_create "$tools/$1" "$2" >"$tools/micromamba.log" 2>&1
}

# Installs the package $2 of conda-forge into the folder $1. micromamba would add that folder to the user's list of environments
# in ~/.conda, so it gets a home that has only the user's settings and caches.
conda_create() (
    home=$(mktemp -d)
    trap 'rm -rf "$home"' EXIT
    for entry in .cache .condarc .config .local .mamba .mambarc .netrc micromamba; do
        [ ! -e "$HOME/$entry" ] || ln -s "$HOME/$entry" "$home/$entry"
    done
    HOME=$home micromamba create --yes --override-channels -c conda-forge -p "$1" "$2"
)

can_apt() {
    have apt-get || return 1
    [ "$(id -u)" = 0 ] && return
    have sudo && { sudo -n true 2>/dev/null || [ -t 0 ]; }
}

as_root() {
    if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi
}

# Installs Debian packages, and removes none.
apt_install() {
    mkdir -p "$tools"
    set -- install -y --no-install-recommends --no-upgrade --no-remove "$@"
    apt_quietly "$@" && return
    apt_quietly update && apt_quietly "$@" && return
    tail -5 "$tools/apt.log" >&2
    say "apt-get has failed (details in .tools/apt.log)"
    return 1
}

# Waits for another installation: a new machine often updates itself in its first minutes.
# needrestart, which Ubuntu has, would restart the services whose libraries change.
apt_quietly() {
    as_root env DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 apt-get -q -o DPkg::Lock::Timeout=600 "$@" \
        >"$tools/apt.log" 2>&1
}
