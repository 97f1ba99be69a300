#!/bin/sh
# Makes a release in dist/: an archive, a Debian package, a container image, checksums, a list of the components (SBOM)
# and the notes. The same commit gives the same files, wherever it is compiled, if compiler and libraries are the same.
# Run it through scripts/env.sh.
#
#   scripts/release.sh            of the tagged version; refuses anything else
#   scripts/release.sh untagged   of the commit of now, as a version before the next one
set -eu
# The modes of the files belong to the release.
umask 022
root=$(cd "$(dirname "$0")/.." && pwd)
dist=$root/dist
work=$CARGO_TARGET_DIR/dist
# Bytes of the program, at most.
program_bytes_max=40000000

main() {
    cd "$root"
    [ -z "$(git status --porcelain)" ] || fail "there are changes that are not committed"
    version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml | head -1)
    section=$version
    commit=$(git rev-parse --short=12 HEAD)
    SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
    export SOURCE_DATE_EPOCH
    if [ "${1:-}" = untagged ]; then
        version=$version~git$(date -u -d "@$SOURCE_DATE_EPOCH" +%Y%m%d%H%M%S).$commit
        section=Unreleased
    elif ! git tag --points-at HEAD | grep -qx "v$version"; then
        fail "this commit has no tag v$version; try the recipe with: ./just release untagged"
    fi
    rust_target=$(rustc -vV | sed -n 's/^host: //p')
    name=holdfast-$version-linux-$(uname -m)
    rm -rf "$dist" "$work/tree"
    mkdir -p "$dist" "$work/tree"
    notes >"$dist/notes.md"
    compile
    python3 scripts/sbom.py --target "$rust_target" --version "$version" --epoch "$SOURCE_DATE_EPOCH" \
        --sbom "$dist/$name.cdx.json" --licenses "$work/tree/third-party-licenses.txt"
    make_tree
    make_archive
    make_package
    python3 scripts/image.py --program "$work/tree/holdfast" --version "$version" --epoch "$SOURCE_DATE_EPOCH" \
        --out "$dist/$name-image.tar"
    (cd "$dist" && sha256sum -- * >"$work/SHA256SUMS" && mv "$work/SHA256SUMS" .)
    ls -l "$dist" >&2
}

fail() {
    echo "release: $*" >&2
    exit 1
}

# The section of CHANGELOG.md.
notes() {
    awk -v section="## $section" '
        index($0, "## ") == 1 { inside = ($0 == section || index($0, section " ") == 1); next }
        inside { print; found = 1 }
        END { exit !found }' CHANGELOG.md || fail "CHANGELOG.md has no section $section"
}

# In a target folder of its own, because the paths of this machine are replaced: in Rust and in C, RocksDB included.
compile() {
    cargo_home=${CARGO_HOME:-$HOME/.cargo}
    rust=$(rustc --print sysroot)
    build=$work/build
    flags=
    c_flags=
    for pair in "$root=/holdfast" "$build=/target" "$cargo_home=/cargo" "$rust=/rust"; do
        flags="$flags\"--remap-path-prefix=$pair\","
        c_flags="$c_flags -ffile-prefix-map=$pair"
    done
    CARGO_TARGET_DIR=$build ROCKSDB_LIB_DIR=$build/rocksdb CXXFLAGS=$c_flags
    # mimalloc names the time of its compilation, and clang before 16 ignores SOURCE_DATE_EPOCH.
    CFLAGS="$c_flags -Wno-builtin-macro-redefined -D__DATE__=__VERSION__ -D__TIME__=__VERSION__"
    HOLDFAST_GIT_HASH=$commit HOLDFAST_RUSTC=$(rustc -V | cut -d' ' -f2)
    (
        export CARGO_TARGET_DIR ROCKSDB_LIB_DIR CFLAGS CXXFLAGS HOLDFAST_GIT_HASH HOLDFAST_RUSTC
        scripts/rocksdb.sh
        cargo build --release --locked -p holdfast-node --bin holdfast --config "target.$rust_target.rustflags=[$flags]" \
            --config 'profile.release.debug=false' --config 'profile.release.strip="symbols"'
    )
    program=$build/release/holdfast
    size=$(stat -c %s "$program")
    [ "$size" -lt "$program_bytes_max" ] || fail "the program has $size bytes, and may have $program_bytes_max"
    for path in "$root" "$cargo_home" "$rust"; do
        ! grep -aoF -m 3 "$path/" "$program" >&2 || fail "the program names $path, which is a folder of this machine"
    done
}

# What both the archive and the package have.
make_tree() {
    cp "$program" LICENSE packaging/holdfast.toml packaging/holdfast.service "$work/tree"
    git archive HEAD packaging/compose packaging/kubernetes grafana | tar -C "$work/tree" -x
    "$program" man --out "$work/tree/man"
    mkdir "$work/tree/completions"
    "$program" completions bash >"$work/tree/completions/holdfast.bash"
    "$program" completions zsh >"$work/tree/completions/_holdfast"
    "$program" completions fish >"$work/tree/completions/holdfast.fish"
    chmod -R u=rwX,go=rX "$work/tree"
}

make_archive() {
    tar -C "$work/tree" --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner --format=gnu \
        --transform "s|^\.|$name|" -c . | gzip -n9 >"$dist/$name.tar.gz"
}

make_package() {
    package=$work/package
    rm -rf "$package"
    doc=$package/usr/share/doc/holdfast
    install -D -m 755 "$program" "$package/usr/bin/holdfast"
    install -D -m 644 packaging/holdfast.toml "$package/etc/holdfast/holdfast.toml"
    install -D -m 644 packaging/holdfast.service "$package/lib/systemd/system/holdfast.service"
    install -D -m 644 "$work/tree/completions/holdfast.bash" "$package/usr/share/bash-completion/completions/holdfast"
    install -D -m 644 "$work/tree/completions/_holdfast" "$package/usr/share/zsh/vendor-completions/_holdfast"
    install -D -m 644 "$work/tree/completions/holdfast.fish" "$package/usr/share/fish/vendor_completions.d/holdfast.fish"
    install -D -m 644 -t "$package/usr/share/man/man1" "$work"/tree/man/*.1
    install -D -m 644 CHANGELOG.md "$doc/changelog"
    install -D -m 644 "$work/tree/third-party-licenses.txt" "$doc/third-party-licenses.txt"
    gzip -n9 "$package"/usr/share/man/man1/* "$doc/changelog" "$doc/third-party-licenses.txt"
    install -D -m 644 LICENSE "$doc/copyright"
    mkdir "$package/DEBIAN"
    cp packaging/debian/postinst packaging/debian/prerm packaging/debian/postrm "$package/DEBIAN"
    echo /etc/holdfast/holdfast.toml >"$package/DEBIAN/conffiles"
    cat >"$package/DEBIAN/control" <<TEXT
Package: holdfast
Version: $version
Architecture: $(dpkg --print-architecture)
Maintainer: The Holdfast contributors
Installed-Size: $(du -sk --apparent-size "$package" | cut -f1)
Depends: $(libraries), passwd
Recommends: ca-certificates
Section: net
Priority: optional
Description: MQTT broker that keeps what it acknowledges
 Holdfast speaks MQTT 3.1, 3.1.1 and 5.0. Messages, sessions and retained
 messages are on disk before they are acknowledged, on a majority of the nodes
 of a cluster.
TEXT
    chmod 755 "$package"/DEBIAN/p*
    dpkg-deb --root-owner-group --threads-max=1 -Zxz --build "$package" "$dist" >/dev/null
}

# The packages of the libraries that the program loads.
libraries() {
    mkdir -p "$work/libraries/debian"
    echo "Source: holdfast" >"$work/libraries/debian/control"
    (cd "$work/libraries" && dpkg-shlibdeps -O "$program" 2>/dev/null) | sed 's/^shlibs:Depends=//'
}

main "$@"
