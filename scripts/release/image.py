#!/usr/bin/env python3
"""Writes a container image as an archive that `docker load` and `podman load` read.

The image has the program, the libraries that it loads, and certificates of public authorities, all from packages of
Debian; it has no shell. The same packages and the same program give the same bytes. Needs apt-get and dpkg-deb.
"""
import argparse
import datetime
import gzip
import hashlib
import io
import json
import pathlib
import re
import subprocess
import tarfile
import tempfile

# Each package, and which of its files are taken.
PACKAGES = {
    "base-files": r"usr/lib/os-release|etc/os-release|etc/debian_version",
    "ca-certificates": r"usr/share/ca-certificates/mozilla/.*\.crt",
    "libc6": r"lib64/.*|lib/ld-[^/]*|lib/[^/]*/(ld-|lib)[^/]*\.so[^/]*",
    "libgcc-s1": r"lib/.*\.so[^/]*",
    "libstdc++6": r"usr/lib/[^/]*/[^/]*\.so[^/]*",
}
COPYRIGHT = r"usr/share/doc/[^/]*/copyright"
USER = 10001
DATA = "/var/lib/holdfast"
# Folders that the user of the program owns.
OWNED = ["var/lib/holdfast", "etc/holdfast"]
TEXTS = {
    "etc/passwd": f"root:x:0:0:root:/:/none\nholdfast:x:{USER}:{USER}::{DATA}:/none\n",
    "etc/group": f"root:x:0:\nholdfast:x:{USER}:\n",
    "etc/nsswitch.conf": "hosts: files dns\n",
}
ENVIRONMENT = {
    "PATH": "/usr/bin",
    "HOLDFAST_DATA_DIR": DATA,
    "HOLDFAST_LISTENERS_MQTT": "0.0.0.0:1883",
    "HOLDFAST_LISTENERS_HTTP": "0.0.0.0:8083",
    "HOLDFAST_ALLOW_ANONYMOUS": "false",
}
SECOND = 1_000_000_000


def apt_options(folder, architecture):
    """Another architecture gets package lists of its own, so that those of the machine stay as they are."""
    if architecture == subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip():
        return []
    # As root, apt downloads as the user _apt.
    pathlib.Path(folder).chmod(0o755)
    pathlib.Path(folder, "lists/partial").mkdir(parents=True)
    settings = {"APT::Architecture": architecture, "APT::Architectures": architecture, "Dir::Cache": folder,
                "Dir::State::Lists": f"{folder}/lists", "Dir::State::Status": "/dev/null"}
    options = [f"--option={name}={value}" for name, value in settings.items()]
    subprocess.run(["apt-get", *options, "update", "-qq"], check=True)
    return options


def package_files(folder, architecture):
    """Path, mode, content and link target of all files from Debian's packages."""
    subprocess.run(["apt-get", *apt_options(folder, architecture), "download", "-q", *PACKAGES], cwd=folder, check=True,
                   stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    authorities = []
    for package, pattern in PACKAGES.items():
        file, = pathlib.Path(folder).glob(f"{package}_*.deb")
        control = subprocess.run(["dpkg-deb", "--field", file], check=True, capture_output=True).stdout
        yield f"var/lib/dpkg/status.d/{package}", 0o644, control, None
        data = subprocess.run(["dpkg-deb", "--fsys-tarfile", file], check=True, capture_output=True).stdout
        with tarfile.open(fileobj=io.BytesIO(data)) as tar:
            for member in tar:
                path = member.name.removeprefix("./")
                if member.isdir() or not re.fullmatch(f"{pattern}|{COPYRIGHT}", path):
                    continue
                content = b"" if member.issym() else tar.extractfile(member).read()
                if path.endswith(".crt"):
                    authorities.append((path, content))
                else:
                    yield path, member.mode, content, member.linkname if member.issym() else None
    yield "etc/ssl/certs/ca-certificates.crt", 0o644, b"".join(content for _, content in sorted(authorities)), None


def entry(path, epoch, **fields):
    info = tarfile.TarInfo(path)
    info.mtime = epoch
    for name, value in fields.items():
        setattr(info, name, value)
    return info


def make_layer(program, architecture, epoch):
    with tempfile.TemporaryDirectory() as folder:
        files = {path: (mode, content, link) for path, mode, content, link in package_files(folder, architecture)}
    files |= {path: (0o644, text.encode(), None) for path, text in TEXTS.items()}
    files["usr/bin/holdfast"] = (0o755, pathlib.Path(program).read_bytes(), None)
    folders = {str(parent) for path in [*files, *(f"{path}/x" for path in [*OWNED, "tmp"])]
               for parent in pathlib.PurePosixPath(path).parents if str(parent) != "."}
    layer = io.BytesIO()
    with tarfile.open(fileobj=layer, mode="w", format=tarfile.GNU_FORMAT) as tar:
        for path in sorted(folders | set(files)):
            if path in folders:
                owner = USER if path in OWNED else 0
                mode = 0o1777 if path == "tmp" else 0o755
                tar.addfile(entry(path, epoch, type=tarfile.DIRTYPE, mode=mode, uid=owner, gid=owner))
                continue
            mode, content, link = files[path]
            if link:
                tar.addfile(entry(path, epoch, type=tarfile.SYMTYPE, mode=0o777, linkname=link))
            else:
                tar.addfile(entry(path, epoch, mode=mode, size=len(content)), io.BytesIO(content))
    return layer.getvalue()


def make_config(layer, architecture, version, commit, epoch):
    created = datetime.datetime.fromtimestamp(epoch, datetime.timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ")
    return {
        "architecture": architecture,
        "os": "linux",
        "created": created,
        "config": {
            "User": f"{USER}:{USER}",
            "Env": [f"{name}={value}" for name, value in ENVIRONMENT.items()],
            "Entrypoint": ["/usr/bin/holdfast"],
            "Cmd": ["start"],
            "WorkingDir": DATA,
            "Volumes": {DATA: {}},
            "ExposedPorts": {port: {} for port in ("1883/tcp", "7883/udp", "8083/tcp", "8883/tcp")},
            "StopSignal": "SIGTERM",
            "Healthcheck": {"Test": ["CMD", "/usr/bin/holdfast", "ready"], "Interval": 10 * SECOND,
                            "Timeout": 6 * SECOND, "StartPeriod": 60 * SECOND, "Retries": 3},
            "Labels": {"org.opencontainers.image.title": "holdfast", "org.opencontainers.image.version": version,
                       "org.opencontainers.image.revision": commit, "org.opencontainers.image.licenses": "Apache-2.0"},
        },
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
        "history": [{"created": created, "created_by": "scripts/release/image.py"}],
    }


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("program", "architecture", "version", "commit", "epoch", "out"):
        parser.add_argument(f"--{name}", required=True)
    args = parser.parse_args()
    epoch = int(args.epoch)
    layer = make_layer(args.program, args.architecture, epoch)
    config = json.dumps(make_config(layer, args.architecture, args.version, args.commit, epoch)).encode()
    names = f"{hashlib.sha256(config).hexdigest()}.json", f"{hashlib.sha256(layer).hexdigest()}/layer.tar"
    # A tag may not have every character of a version.
    tags = [f"holdfast:{re.sub('[^A-Za-z0-9_.-]', '-', args.version)}", "holdfast:latest"]
    manifest = json.dumps([{"Config": names[0], "RepoTags": tags, "Layers": [names[1]]}]).encode()
    # podman reads compressed layers, and no compressed archives.
    packed = gzip.compress(layer, 9, mtime=0)
    with tarfile.open(args.out, "w", format=tarfile.GNU_FORMAT) as tar:
        for name, content in ((names[0], config), (names[1], packed), ("manifest.json", manifest)):
            tar.addfile(entry(name, epoch, mode=0o644, size=len(content)), io.BytesIO(content))


if __name__ == "__main__":
    main()
