#!/bin/sh
# Makes a release in dist/: for each architecture an archive, a Debian package, a container image and a list of the components
# (SBOM); then one index of the images, the Helm chart, checksums and the notes.
# The same commit gives the same files, wherever it is compiled, if compiler and libraries are the same.
# Run it through scripts/env.sh.
#
#   scripts/release/release.sh            of the tagged version; refuses anything else
#   scripts/release/release.sh untagged   of the commit of now, as a version before the next one
#
# ARCHITECTURES is amd64, arm64 or both (default: that of this machine, and arm64).
set -eu
# The modes of the files belong to the release.
umask 022
root=$(cd "$(dirname "$0")/../.." && pwd)
dist=$root/dist
work=$CARGO_TARGET_DIR/dist
native=$(dpkg --print-architecture)
# Bytes of the program, at most.
program_bytes_max=64000000
# The manual, and the pages that it links to.
manual="README.md CHANGELOG.md CONTRIBUTING.md ARCHITECTURE.md LICENSE chaos/README.md docs grafana"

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
    chart_version=$(echo "$version" | tr '~' -)
    rm -rf "$dist"
    mkdir -p "$dist" "$work"
    notes >"$dist/notes.md"
    for architecture in ${ARCHITECTURES:-$(printf '%s\n' "$native" arm64 | uniq)}; do
        make_for_architecture
    done
    python3 scripts/release/image-index.py --out "$dist/holdfast-$version-oci.tar" "$dist"/*-image.tar
    pack "$work/tree/packaging/helm/holdfast" holdfast >"$dist/holdfast-$chart_version.tgz"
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

make_for_architecture() {
    case $native/$architecture in
    amd64/amd64) processor=x86_64 cross="" emulator="" ;;
    arm64/arm64) processor=aarch64 cross="" emulator="" ;;
    amd64/arm64) processor=aarch64 cross=scripts/release/arm64.sh emulator="qemu-aarch64-static -L /usr/aarch64-linux-gnu" ;;
    *) fail "a machine of $native cannot compile for $architecture" ;;
    esac
    [ -z "$cross" ] || scripts/setup/release-tools.sh arm64
    rust_target=$processor-unknown-linux-gnu
    name=holdfast-$version-linux-$processor
    program=$work/tree/holdfast
    rm -rf "$work/tree"
    mkdir "$work/tree"
    $cross scripts/release/release-build.sh "$rust_target" "$program"
    size=$(stat -c %s "$program")
    [ "$size" -lt "$program_bytes_max" ] || fail "the program has $size bytes, and may have $program_bytes_max"
    python3 scripts/release/sbom.py --target "$rust_target" --version "$version" --epoch "$SOURCE_DATE_EPOCH" \
        --sbom "$dist/$name.cdx.json" --licenses "$work/tree/third-party-licenses.txt"
    make_tree
    pack "$work/tree" "$name" >"$dist/$name.tar.gz"
    make_package
    python3 scripts/release/image.py --program "$program" --architecture "$architecture" --version "$version" \
        --commit "$commit" --epoch "$SOURCE_DATE_EPOCH" --out "$dist/$name-image.tar"
}

# The files of the archive. The package takes some of them.
make_tree() {
    cp packaging/holdfast.service packaging/holdfast-backup.* "$work/tree"
    # A node does not start beside a holdfast.toml that it is not told to read.
    cp packaging/holdfast.toml "$work/tree/holdfast.example.toml"
    git archive HEAD $manual packaging/compose packaging/helm packaging/kubernetes | tar -C "$work/tree" -x
    sed -i -e '/^ *# scripts.release.release.sh /d' -e "/[vV]ersion: /s/0\.0\.0/$chart_version/" -e "/revision: /s/unknown/$commit/" \
        "$work/tree/packaging/helm/holdfast/Chart.yaml" "$work/tree/packaging/kubernetes/statefulset.yaml"
    $emulator "$program" man --out "$work/tree/man"
    mkdir "$work/tree/completions"
    $emulator "$program" completions bash >"$work/tree/completions/holdfast.bash"
    $emulator "$program" completions zsh >"$work/tree/completions/_holdfast"
    $emulator "$program" completions fish >"$work/tree/completions/holdfast.fish"
    chmod -R u=rwX,go=rX "$work/tree"
}

# Prints an archive of the folder $1, which is called $2 there. Links become files.
pack() {
    tar -C "$1" --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner --format=gnu \
        --dereference --hard-dereference --transform "s|^\.|$2|" -c . | gzip -n9
}

make_package() {
    package=$work/package
    rm -rf "$package"
    doc=$package/usr/share/doc/holdfast
    install -D -m 755 "$program" "$package/usr/bin/holdfast"
    install -D -m 644 packaging/holdfast.toml "$package/etc/holdfast/holdfast.toml"
    install -D -m 644 packaging/holdfast.service "$package/lib/systemd/system/holdfast.service"
    install -D -m 644 -t "$package/lib/systemd/system" packaging/holdfast-backup.service packaging/holdfast-backup.timer
    install -D -m 644 "$work/tree/completions/holdfast.bash" "$package/usr/share/bash-completion/completions/holdfast"
    install -D -m 644 "$work/tree/completions/_holdfast" "$package/usr/share/zsh/vendor-completions/_holdfast"
    install -D -m 644 "$work/tree/completions/holdfast.fish" "$package/usr/share/fish/vendor_completions.d/holdfast.fish"
    install -D -m 644 -t "$package/usr/share/man/man1" "$work"/tree/man/*.1
    install -D -m 644 grafana/alerts.yml "$package/usr/share/holdfast/alerts.yml"
    install -D -m 644 CHANGELOG.md "$doc/changelog"
    # The pages keep their paths and are not compressed, so that their links work.
    tar -C "$work/tree" -c $manual | tar -C "$doc" -x
    install -D -m 644 "$work/tree/third-party-licenses.txt" "$doc/third-party-licenses.txt"
    gzip -n9 "$package"/usr/share/man/man1/* "$doc/changelog" "$doc/third-party-licenses.txt"
    install -D -m 644 LICENSE "$doc/copyright"
    mkdir "$package/DEBIAN"
    cp packaging/debian/postinst packaging/debian/prerm packaging/debian/postrm "$package/DEBIAN"
    echo /etc/holdfast/holdfast.toml >"$package/DEBIAN/conffiles"
    cat >"$package/DEBIAN/control" <<TEXT
Package: holdfast
Version: $version
Architecture: $architecture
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
 .
 This is version $version, built from commit $commit.
TEXT
    chmod 755 "$package"/DEBIAN/p*
    dpkg-deb --root-owner-group --threads-max=1 -Zxz --build "$package" "$dist" >/dev/null
}

# The packages of the libraries that the program loads.
libraries() {
    mkdir -p "$work/libraries/debian"
    echo "Source: holdfast" >"$work/libraries/debian/control"
    if [ -z "$cross" ]; then
        (cd "$work/libraries" && dpkg-shlibdeps -O "$program" 2>/dev/null)
    else
        # The packages of the cross compiler have other names, and give no version for libstdc++.
        (cd "$work/libraries" && DEB_HOST_ARCH=arm64 dpkg-shlibdeps -O -l/usr/aarch64-linux-gnu/lib "$program" 2>/dev/null) |
            sed -E "s/:arm64|-arm64-cross//g; s/(libstdc\+\+6)(,|$)/\1 (>= $(aarch64-linux-gnu-gcc -dumpversion))\2/"
    fi | sed 's/^shlibs:Depends=//'
}

main "$@"
