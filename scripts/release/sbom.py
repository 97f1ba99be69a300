#!/usr/bin/env python3
"""Lists what the program consists of: a CycloneDX file of its components, and the texts of their licences.

Only crates that are linked into the program count, the C and C++ libraries inside some of them, and the
JavaScript packages of the console.
"""
import argparse
import datetime
import json
import pathlib
import subprocess
import tomllib
import urllib.parse
import uuid

ROOT = pathlib.Path(__file__).resolve().parents[2]
# Libraries whose source is inside a crate: crate, name, licence.
BUNDLED = [
    ("aws-lc-sys", "AWS-LC", "ISC AND (Apache-2.0 OR ISC) AND OpenSSL"),
    ("libmimalloc-sys", "mimalloc", "MIT"),
    ("librocksdb-sys", "RocksDB", "Apache-2.0"),
    ("lz4-sys", "LZ4", "BSD-2-Clause"),
    ("zstd-sys", "Zstandard", "BSD-3-Clause"),
]
VENDOR = ROOT / "node/web/vendor"
LICENSE_FILES = ("license*", "licence*", "copying*", "notice*", "copyright*")


def linked_packages(target):
    """Packages of the program, without build scripts, macros and tests."""
    metadata = json.loads(subprocess.run(
        ["cargo", "metadata", "--format-version", "1", "--locked", "--filter-platform", target],
        cwd=ROOT, check=True, capture_output=True).stdout)
    packages = {package["id"]: package for package in metadata["packages"]}
    nodes = {node["id"]: node for node in metadata["resolve"]["nodes"]}
    is_macro = {key: any("proc-macro" in target["kind"] for target in package["targets"])
                for key, package in packages.items()}
    waiting = [key for key, package in packages.items() if package["name"] == "holdfast-node"]
    found = set()
    while waiting:
        key = waiting.pop()
        if key in found or is_macro[key]:
            continue
        found.add(key)
        waiting += [dependency["pkg"] for dependency in nodes[key]["deps"]
                    if any(kind["kind"] is None for kind in dependency["dep_kinds"])]
    return sorted((packages[key] for key in found), key=lambda package: (package["name"], package["version"]))


def component(package, checksums):
    name, version = package["name"], package["version"]
    entry = {"type": "library", "bom-ref": f"{name}@{version}", "name": name, "version": version}
    if package["license"]:
        entry["licenses"] = [{"expression": package["license"].replace("/", " OR ")}]
    if package["source"]:
        entry["purl"] = f"pkg:cargo/{name}@{version}"
        entry["hashes"] = [{"alg": "SHA-256", "content": checksums[name, version]}]
    inside = [{"type": "library", "name": library, "licenses": [{"expression": license}]}
              for crate, library, license in BUNDLED if crate == name]
    return entry | ({"components": inside} if inside else {})


def console_packages():
    """The JavaScript packages of the console. A package may have several files."""
    return {file["name"]: file for file in json.loads((VENDOR / "manifest.json").read_text())}.values()


def console_component(package):
    purl = f"pkg:npm/{urllib.parse.quote(package['name'])}@{package['version']}"
    return {"type": "library", "bom-ref": purl, "name": package["name"], "version": package["version"],
            "licenses": [{"expression": package["license"]}], "purl": purl}


def licence_texts(packages):
    """The licence files of all packages. Packages with the same text share it."""
    texts = {}
    for package in packages:
        folder = pathlib.Path(package["manifest_path"]).parent
        files = [file for file in folder.rglob("*") if file.is_file() and "test" not in str(file.relative_to(folder))
                 and any(file.match(pattern) for pattern in LICENSE_FILES + tuple(map(str.upper, LICENSE_FILES)))
                 and file.suffix.lower() in ("", ".md", ".txt", ".rst", ".lz4", ".apache", ".leveldb") and file.stat().st_size < 200_000]
        for file in sorted(files):
            text = file.read_text(errors="replace").strip()
            texts.setdefault(text, []).append(f"{package['name']} {package['version']}")
    for package in console_packages():
        text = (VENDOR / package["license_file"]).read_text().strip()
        texts.setdefault(text, []).append(f"{package['name']} {package['version']}")
    parts = []
    for text, names in sorted(texts.items(), key=lambda item: item[1]):
        parts.append("=" * 80 + "\n" + ", ".join(dict.fromkeys(names)) + "\n" + "=" * 80 + f"\n\n{text}\n")
    return "\n".join(parts)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("target", "version", "epoch", "sbom", "licenses"):
        parser.add_argument(f"--{name}", required=True)
    args = parser.parse_args()
    packages = linked_packages(args.target)
    lock = tomllib.loads((ROOT / "Cargo.lock").read_text())
    checksums = {(package["name"], package["version"]): package.get("checksum") for package in lock["package"]}
    time = datetime.datetime.fromtimestamp(int(args.epoch), datetime.timezone.utc)
    own = {"type": "application", "bom-ref": "holdfast", "name": "holdfast", "version": args.version,
           "licenses": [{"expression": "Apache-2.0"}]}
    sbom = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "serialNumber": f"urn:uuid:{uuid.uuid5(uuid.NAMESPACE_URL, f'holdfast {args.version} {args.target}')}",
        "version": 1,
        "metadata": {"timestamp": time.strftime("%Y-%m-%dT%H:%M:%SZ"), "component": own},
        "components": [component(package, checksums) for package in packages] + [*map(console_component, console_packages())],
    }
    pathlib.Path(args.sbom).write_text(json.dumps(sbom, indent=1) + "\n")
    others = [package for package in packages if package["source"]]
    pathlib.Path(args.licenses).write_text(licence_texts(others))


if __name__ == "__main__":
    main()
