"""Imported users keep the acknowledgements of their former broker. The rules for MQTT 3.x are tested on the testbed."""

import subprocess

import pytest
from broker import binary, call, holdfast
from integration_api import TIME_LIMIT

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]


def stored(node, topics):
    return [item["topic"] for item in call(node, "GET", f"messages?filter={topics.replace('#', '%23')}")[1]["items"]]


@pytest.mark.parametrize("source", ["emqx", "mosquitto"])
def test_imported_users_are_acknowledged_as_by_their_former_broker(own, speak, name, tmp_path, source):
    users, acl = tmp_path / "users", tmp_path / "acl"
    if source == "emqx":
        users.write_text(f"user_id,password,is_superuser\n{name},kelp,false\n")
        acl.write_text('{allow, all, all, ["open/#"]}.\n')
        words, password = ["import", "emqx", "--users", users, "--acl", acl], "kelp"
    else:
        password = "kelp"
        subprocess.run([binary(), "passwd", users, name, "--password-stdin"], input=password, text=True, check=True)
        acl.write_text(f"user {name}\ntopic open/#\n")
        words = ["access", "import", "--mosquitto-passwords", users, "--mosquitto-acl", acl]
    assert 'refused_3x = "acknowledge"' in holdfast(*words, "--http", own.http)
    speak(4, name, own, login=(name, password)).publish(f"plant/{name}", b"x", 1).publish(f"open/{name}", b"x", 1)
    assert not stored(own, f"plant/{name}")
