"""The image index of a release, as skopeo reads it."""

import json
import os
import pathlib
import tarfile

from containers import run

# Architecture, and e_machine of an ELF header.
PROCESSORS = {"x86_64": ("amd64", 62), "aarch64": ("arm64", 183)}


def test_each_architecture_of_the_release_gets_its_own_program_and_libraries(tmp_path):
    dist = pathlib.Path(os.environ["IMAGE"]).parent
    index, = dist.glob("*-oci.tar")
    released = dict(PROCESSORS[file.name.split("-")[-2]] for file in dist.glob("*-image.tar"))
    listed = json.loads(run("skopeo", "inspect", "--raw", f"oci-archive:{index}"))["manifests"]
    assert released and sorted(image["platform"]["architecture"] for image in listed) == sorted(released)
    for architecture, machine in released.items():
        folder = tmp_path / architecture
        run("skopeo", "--override-arch", architecture, "copy", f"oci-archive:{index}", f"dir:{folder}")
        layer, = json.loads((folder / "manifest.json").read_text())["layers"]
        with tarfile.open(folder / layer["digest"].removeprefix("sha256:")) as tar:
            headers = [tar.extractfile(member).read(20) for member in tar if member.isfile()]
        assert {header[18] for header in headers if header.startswith(b"\x7fELF")} == {machine}
