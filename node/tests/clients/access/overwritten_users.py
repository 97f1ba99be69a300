"""Commands and imports that meet an existing user, and empty passwords."""

import subprocess

import pytest
from access_api import EVERYTHING, attempt, put
from broker import call
from import_site import Site, succeeds
from shell import Shell

pytestmark = [pytest.mark.usefixtures("holdfast_only")]


def restrictions(node):
    user = call(node, "GET", "access/users/ann")[1]
    return user["disabled"], user["client_ids"]


def test_a_user_that_is_added_again_keeps_its_restrictions(own):
    shell = Shell(own)
    for role in ("device", "spare"):
        put(own, f"roles/{role}", {"rules": EVERYTHING})
    login = "ann", shell.json("user add ann --role device --role spare --client-id pump")["password"]
    shell.text("user disable ann")
    assert shell.text("user add ann --role device --yes").splitlines()[1:] == [
        "the user existed already, and keeps its password", "removed roles: spare", "it keeps its client ids: pump",
        "it stays disabled until `holdfast user enable`"]
    assert attempt(own, "pump", login)[1] == 0x87
    shell.text("user enable ann")
    assert shell.json("user add ann --yes").items() >= {"existed": True, "removed_roles": ["device"]}.items()
    assert [attempt(own, client_id, login)[1] for client_id in ("pump", "other")] == [0, 0x87]
    shell.text("user disable ann")
    assert "now valve, in place of pump" in shell.text("user add ann --client-id valve --password-stdin", data=b"kelp")
    assert restrictions(own) == (True, ["valve"])
    put(own, "users/ann", {})
    assert attempt(own, "other", ("ann", "kelp"))[1] == 0


def test_an_import_lifts_restrictions_only_where_its_line_says_so(own, tmp_path):
    users = Site(tmp_path).users("users", "ann")
    put(own, "users/ann", {"disabled": True, "client_ids": ["pump"]})
    succeeds("access", "import", "--mosquitto-passwords", users, "--http", own.http)
    assert restrictions(own) == (True, ["pump"]) and attempt(own, "pump", ("ann", "kelp"))[1] == 0x87
    line = {"user": "ann", "password_hash": users.read_text().strip().split(":")[1], "disabled": False, "client_ids": []}
    assert call(own, "POST", "access/import", line)[1]["written"] == 1
    assert attempt(own, "other", ("ann", "kelp"))[1] == 0


def test_an_empty_password_is_refused_as_by_mosquitto(own, tmp_path):
    def codes(place):
        return [attempt(place, "c", login)[1] for login in (("eve", ""), ("ann", "kelp"))]

    site = Site(tmp_path / "site")
    users = site.users("users", "ann")
    subprocess.run(["mosquitto_passwd", "-b", users, "eve", ""], check=True)
    assert "eve:$" in users.read_text()
    site.configure("listener <a>; password_file ~/users")
    assert site.compare(lambda: codes(site.at("a"))) == [0x87, 0]
    succeeds("access", "import", "--mosquitto-passwords", users, "--http", own.http)
    assert codes(own) == [0x87, 0]
    for command in ("add bob", "password ann"):
        assert "the password is empty" in Shell(own).text(f"user {command} --password-stdin", 1, b"\n")
