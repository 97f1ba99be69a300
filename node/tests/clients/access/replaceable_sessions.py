"""`replaceable_sessions` of a role with reshapes, backups, commands and imports. Its rules are tested on the testbed."""

import json

import pytest
import raw as mqtt
from access_api import EVERYTHING, add_user, enter, put
from broker import call, holdfast, until
from http_target import Answer, HttpTarget
from import_site import Site, login, run, succeeds
from integration_api import running
from reshaping import reshape

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(120)]
FACTORY = login("factory")
REPLACEABLE = {"rules": EVERYTHING, "replaceable_sessions": ["device"]}
REFUSED, NEW, RESUMED = "refused", "new", "resumed"


def connect(place, client_id, user):
    """The client, and what its CONNACK says."""
    client = mqtt.Raw(place, 5).send(mqtt.connect(client_id, 5, False, props=mqtt.HOUR, login=user))
    present, code = client.expect(mqtt.CONNACK)[:2]
    assert code in (0, 0x87), hex(code)
    return client, REFUSED if code else RESUMED if present else NEW


def visit(node, client_id, user):
    """What the CONNACK of a durable session says. The client leaves again."""
    client, result = connect(node, client_id, user)
    if result != REFUSED:
        client.send(b"\xe0\0").end()
        until(lambda: call(node, "GET", f"clients/{client_id}")[1], lambda row: row["state"] == "disconnected")
    return result


def test_the_roles_that_a_service_has_given_survive_a_reshape_and_a_restore(tmp_path):
    def name_the_role(request):
        return Answer(body=json.dumps({"result": "success", "roles": [request.json()["user"]]}).encode())

    with HttpTarget(name_the_role) as service:
        with running(tmp_path, "partitions = 2\nsession_groups = 1\n") as node:
            for role, document in [("device", {}), ("guest", {}), ("provisioning", REPLACEABLE)]:
                put(node, f"roles/{role}", document)
            put(node, "providers/service", {"http": {"url": service.url}})
            ids = [f"pump-{number}" for number in range(4)]
            assert [visit(node, client_id, login("provisioning")) for client_id in ids] == [NEW] * 4
            reshape([node], "--session-groups", "4")
            holdfast("backup", "--out", tmp_path / "restored/data", "--http", node.http)
        with running(tmp_path / "restored") as node:
            for client_id in ids:
                assert [visit(node, client_id, login(role)) for role in ("guest", "device")] == [REFUSED, NEW]


def test_commands_keep_the_setting_and_name_mistakes(own, name, tmp_path):
    http, file = ("--http", own.http), tmp_path / "cluster.toml"
    file.write_text(f'[roles.{name}]\nreplaceable_sessions = ["{name}-new"]\n')
    code, text = run("apply", file, *http)
    assert code == 1 and f'there is no role "{name}-new"' in text, text
    file.write_text(file.read_text() + f"[roles.{name}-new]\n")
    succeeds("apply", file, *http)
    assert json.loads(holdfast("role", "show", name, *http))["replaceable_sessions"] == [f"{name}-new"]
    file.write_text(holdfast("export", *http))
    assert f'replaceable_sessions = ["{name}-new"]' in file.read_text()
    succeeds("apply", file, "--dry-run", *http)
    assert "loses its replaceable_sessions" in run("role", "set", name, "--allow", "a", *http)[1]
    file.write_text('replaceable_sessions = ["devcie", "anonymous"]')
    code, text = run("role", "set", name, file, *http)
    assert code == 0 and 'there is no role "devcie"' in text and "anonymous clients never replace" in text, text
    assert f"lets users with the role devcie end offline sessions of the role {name}" in text
    assert call(own, "PUT", f"access/roles/{name}", {"replaceable_sessions": True})[0] == 400


def test_an_imported_session_follows_the_stored_user_with_the_name_of_its_owner(tmp_path):
    site = Site(tmp_path)
    site.users("users", "factory")
    site.configure("password_file ~/users; persistence true; persistence_location ~/; listener <plain>")
    with site.mosquitto():
        enter(site.at("plain"), "pump-1", FACTORY, True).subscribe("keys", 1).send(b"\xe0\0").end()
    succeeds(*site.command())
    # The user moves from the file, where it cannot have a role, to the cluster.
    (users,) = (tmp_path / "node").rglob("passwords*")
    users.write_text("")
    with site.node() as node:
        device = add_user(node, "device")
        assert connect(site.at("plain"), "pump-1", device)[1] == REFUSED
        put(node, "roles/provisioning", REPLACEABLE)
        put(node, "users/factory", {"roles": ["provisioning"]})
        assert connect(site.at("plain"), "pump-1", device)[1] == NEW
