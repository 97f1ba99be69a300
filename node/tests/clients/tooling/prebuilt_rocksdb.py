"""Builds use the RocksDB of conda-forge only if it is installed and usable, and never for a release."""

import os
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[4]
# The last argument but one of `micromamba create` is the directory.
WRONG_HEADER = 'eval "prefix=\\${$(($# - 1))}"; mkdir -p "$prefix/include/rocksdb"; echo other >"$prefix/include/rocksdb/c.h"'


def in_environment(target, *command, **variables):
    inherited = {name: value for name, value in os.environ.items() if "RUSTFLAGS" not in name and "ROCKSDB" not in name}
    environment = {**inherited, "CARGO_TARGET_DIR": str(target), **variables}
    return subprocess.run([ROOT / "scripts/env.sh", *command], env=environment, capture_output=True, text=True, check=False)


def linking(target, *prefix, **variables):
    """The directory of the library, whether it is static, and how often the flags name a path for shared libraries."""
    lines = in_environment(target, *prefix, "env", **variables).stdout.splitlines()
    values = dict(line.split("=", 1) for line in lines if "=" in line)
    paths = sum(value.count("-rpath,") for name, value in values.items() if name.endswith("RUSTFLAGS"))
    return Path(values["ROCKSDB_LIB_DIR"]).relative_to(target).as_posix(), "ROCKSDB_STATIC" in values, paths


@pytest.mark.parametrize(("micromamba", "cause"), [("echo unreachable; exit 1", "unreachable"), (WRONG_HEADER, "differ")])
def test_a_failed_installation_leaves_the_build_from_source(tmp_path, micromamba, cause):
    program = tmp_path / "micromamba"
    program.write_text(f"#!/bin/sh\n{micromamba}\n")
    program.chmod(0o755)
    result = in_environment(tmp_path, ROOT / "scripts/setup/rocksdb-prebuilt.sh", PATH=f"{tmp_path}:{os.environ['PATH']}")
    assert result.returncode == 1 and "is not usable here" in result.stderr, result.stderr
    assert cause in (tmp_path / "rocksdb-prebuilt.log").read_text()
    assert linking(tmp_path) == ("rocksdb", True, 0)


def test_an_installed_library_is_linked_shared_unless_the_source_is_asked_for(tmp_path):
    (tmp_path / "rocksdb-prebuilt").mkdir()
    (tmp_path / "rocksdb-prebuilt/stamp").touch()
    again = ROOT / "scripts/env.sh"
    shared = ("rocksdb-prebuilt/lib", False, 1)
    assert linking(tmp_path) == linking(tmp_path, again) == linking(tmp_path, RUSTFLAGS="-Cdebuginfo=1") == shared
    assert linking(tmp_path, HOLDFAST_ROCKSDB="source") == ("rocksdb", True, 0)
    assert linking(tmp_path, "env", "HOLDFAST_ROCKSDB=source", again) == ("rocksdb", True, 0)
