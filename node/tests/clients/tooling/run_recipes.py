"""The scripts of `./just run` and `./just cluster` give each node one data directory."""

import os
import subprocess
from pathlib import Path

import pytest

SCRIPTS = Path(__file__).parents[4] / "scripts"
NAMED = [["--data-dir", "a b", "--partitions", "2"], ["--partitions", "2", "--data-dir=a b"]]


def starts(folder, script, arguments):
    """The arguments of each `holdfast` that the script starts, and the script's own text."""
    program = folder / "local/holdfast"
    program.parent.mkdir()
    program.write_text('#!/bin/sh\nprintf "%s\\n" "$@" >"start.$$"\n')
    program.chmod(0o755)
    variables = {"PATH": os.environ["PATH"], "CARGO_TARGET_DIR": str(folder), "XDG_DATA_HOME": str(folder / "share")}
    done = subprocess.run([SCRIPTS / script, *arguments], cwd=folder, env=variables, capture_output=True, text=True, check=True)
    return [file.read_text().splitlines() for file in folder.glob("start.*")], done.stderr


def test_a_node_gets_the_default_directory(tmp_path):
    assert starts(tmp_path, "run.sh", [])[0] == [["start", "--data-dir", str(tmp_path / "share/holdfast/run")]]


@pytest.mark.parametrize("arguments", NAMED)
def test_a_named_directory_replaces_the_default(tmp_path, arguments):
    nodes, text = starts(tmp_path, "run.sh", arguments)
    assert nodes == [["start", *arguments]]
    assert "data   a b\n" in text and not (tmp_path / "share").exists()


@pytest.mark.parametrize("arguments", NAMED)
def test_the_nodes_of_a_cluster_get_their_directories_in_the_named_one(tmp_path, arguments):
    nodes, _ = starts(tmp_path, "cluster.sh", arguments)
    assert sorted(node[node.index("--data-dir") + 1] for node in nodes) == [f"a b/node-{number}" for number in (1, 2, 3)]
    for node in nodes:
        assert " ".join(node).count("--data-dir") == 1 and node[-2:] == ["--partitions", "2"]
