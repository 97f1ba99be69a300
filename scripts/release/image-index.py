#!/usr/bin/env python3
"""Joins archives of scripts/release/image.py, one for each architecture, into an OCI archive with one image index."""

import argparse
import hashlib
import io
import json
import tarfile

MEDIA_TYPE = "application/vnd.oci.image."
Descriptor = dict[str, object]


def read(archive: str, name: str) -> bytes:
    with tarfile.open(archive) as tar:
        file = tar.extractfile(name)
        assert file, f"{name} in {archive} is no file"
        return file.read()


def document(kind: str, **fields: object) -> bytes:
    return json.dumps({"schemaVersion": 2, "mediaType": MEDIA_TYPE + kind, **fields}).encode()


class Layout:
    """The files of an OCI image layout."""

    def __init__(self) -> None:
        self.files = {"oci-layout": b'{"imageLayoutVersion": "1.0.0"}'}

    def add_blob(self, kind: str, content: bytes) -> Descriptor:
        digest = hashlib.sha256(content).hexdigest()
        self.files[f"blobs/sha256/{digest}"] = content
        return {"mediaType": MEDIA_TYPE + kind, "digest": f"sha256:{digest}", "size": len(content)}

    def add_image(self, archive: str) -> Descriptor:
        listed, = json.loads(read(archive, "manifest.json"))
        config = read(archive, listed["Config"])
        layers = [self.add_blob("layer.v1.tar+gzip", read(archive, layer)) for layer in listed["Layers"]]
        manifest = document("manifest.v1+json", config=self.add_blob("config.v1+json", config), layers=layers)
        platform = {key: json.loads(config)[key] for key in ("architecture", "os")}
        return self.add_blob("manifest.v1+json", manifest) | {"platform": platform}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--out", required=True)
    parser.add_argument("archives", nargs="+")
    args = parser.parse_args()
    layout = Layout()
    index = document("index.v1+json", manifests=[layout.add_image(archive) for archive in args.archives])
    layout.files["index.json"] = document("index.v1+json", manifests=[layout.add_blob("index.v1+json", index)])
    with tarfile.open(args.out, "w", format=tarfile.GNU_FORMAT) as tar:
        for name, content in sorted(layout.files.items()):
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))


if __name__ == "__main__":
    main()
