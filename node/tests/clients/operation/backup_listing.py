"""What an operator does after a loss: find the newest backup, and restore it with the settings of a node."""

import json
import os

import pytest
from backup_archives import expect_restored, fill, run, succeed
from backup_stores import at
from integration_api import running
from object_store import ObjectStore

pytestmark = pytest.mark.usefixtures("holdfast_only")


def listed(folder, variables=None):
    items = json.loads(succeed("backup", "list", folder, "--json", variables=variables))["items"]
    return [(item["location"], item["bytes"]) for item in items]


@pytest.mark.parametrize("namespace", [True, False])
def test_all_pages_of_a_folder_of_a_bucket_are_listed_with_the_newest_last(namespace):
    with ObjectStore(namespace=namespace) as store:
        for name in ("nights/", "nights/c", "nights/a & b+", "nights/b", "nights/old/d", "nights-2/e", "f"):
            store.objects[f"kelp/{name}"] = {"parts": {"1": b"seven b"}}
        expected = [(f"s3://kelp/nights/{name}", 7) for name in ("c", "a & b+", "b")]
        assert listed("s3://kelp/nights/", at(store)) == listed("s3://kelp/nights", at(store)) == expected
        assert listed("s3://kelp", at(store)) == [("s3://kelp/f", 7)]
        assert b"no backup" in succeed("backup", "list", "s3://kelp/days/", variables=at(store))


def test_a_folder_that_cannot_be_read_does_not_look_empty(tmp_path):
    with ObjectStore() as store:
        store.before = lambda _: 403
        for folder in ("s3://kelp/nights/", tmp_path / "missing", "-"):
            code, _, errors = run("backup", "list", folder, variables=at(store))
            assert code == 1 and "cannot list" in errors, errors


def test_a_backup_of_a_directory_is_listed_and_restored_with_the_settings(tmp_path):
    backups, new = tmp_path / "backups", tmp_path / "new"
    for folder in (backups / "other", new, tmp_path / "old"):
        folder.mkdir(parents=True)
    (backups / "notes").write_text("no backup")
    os.mkfifo(backups / "pipe")
    archive = backups / "archive"
    with running(tmp_path / "old") as node:
        payloads = fill(node)
        succeed("backup", "--out", backups / "directory", "--http", node.http)
        archive.write_bytes(succeed("backup", "--out", "-", "--http", node.http))
    directory, newest = listed(backups)
    assert directory[0] == str(backups / "directory") and newest == (str(archive), archive.stat().st_size)

    settings = tmp_path / "settings.toml"
    settings.write_text(f'data_dir = "{new}/data"\nretention.agee = "1d"\n')
    assert run("restore", archive, "--config", settings)[0] == run("restore", archive)[0] == 2
    assert not (new / "data").exists()
    settings.write_text(f'data_dir = "{new}/data"\n')
    succeed("restore", archive, "--config", settings)
    expect_restored(new, payloads)
