"""Listeners with `session_id` and certificates, and the import of mosquitto's `use_username_as_clientid`."""

import pytest
import raw as mqtt
from access_api import attempt, enter
from broker import call, holdfast
from import_configuration import TLS, over_tls
from import_site import Site, login, rights, run, succeeds

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(120)]
ANN, BOB = login("ann"), login("bob")


def assigned_id(place, user):
    client = mqtt.Raw(place, 5).send(mqtt.connect("", 5, props=mqtt.HOUR, login=user))
    return dict(mqtt.take_properties(client.expect(mqtt.CONNACK)[2:])[0])[0x12].decode()


def test_a_certificate_names_the_session_of_a_user_with_a_password(tmp_path):
    site = Site(tmp_path)
    holdfast("cert", "server", "--out", tmp_path)
    for name in ("one", "two"):
        holdfast("cert", "client", "--out", tmp_path, "--name", name)
    site.users("users", "ann")
    site.configure(f"""password_file ~/users; listener <plain>
        listener <tls>; {TLS}; require_certificate true; use_username_as_clientid true""")
    succeeds(*site.command())
    settings = tmp_path / "node/holdfast.toml"
    settings.write_text(settings.read_text().replace("${user}", "${cn}"))
    with site.node() as node:
        clients = [over_tls(site, "tls", "ann", name) for name in ("one", "two")]
        for client in clients:
            client.nothing()
        assert [row["client_id"] for row in call(node, "GET", "clients")[1]["items"]] == ["one", "two"]


def test_an_imported_use_username_as_clientid_behaves_as_in_mosquitto(tmp_path):
    site = Site(tmp_path)
    site.users("users", "ann", "bob", "cod")
    site.write("acl", "pattern own/%c/#; user bob; topic own/#")
    site.configure("""password_file ~/users; acl_file ~/acl; allow_anonymous true; persistence true; persistence_location ~/
        listener <names>; use_username_as_clientid true; listener <plain>""")
    names, plain = site.at("names"), site.at("plain")
    with site.mosquitto():
        enter(names, "old", ANN, True).subscribe("own/ann/in", 1).send(b"\xe0\0").end()
        enter(names, "old", BOB).publish("own/ann/in", b"queued")

    def script():
        bob = enter(names, "new", BOB).subscribe("own/ann/will", 1)
        ann = enter(names, "new", ANN, True, will=mqtt.Will("own/ann/will", b"gone", 1))
        queued = ann.message().payload
        ann.close()
        will = bob.message().payload
        enter(names, "another", BOB)
        bob.expect_closed()
        allowed = [rights(place, "cod", ["own/cod/a", "own/c/a"]) for place in (names, plain)]
        return queued, will, allowed, attempt(names, "nameless")[1], assigned_id(names, login("cod"))

    assert site.compare(script) == (b"queued", b"gone", [["own/cod/a"], ["own/c/a"]], 0x87, "cod")


@pytest.mark.parametrize(("kind", "value", "cause"), [
    ("mqtt", "${client_id}", "must be"), ("mqtt", "${cn}", "${cn} needs client certificates"),
    ("kafka", "${user}", "applies only")])
def test_a_wrong_setting_is_named(tmp_path, kind, value, cause):
    (tmp_path / "a.toml").write_text(f'listener.a = {{kind = "{kind}", address = "127.0.0.1:0", session_id = "{value}"}}')
    code, text = run("check-config", "--config", tmp_path / "a.toml")
    assert (code, f"listener.a.session_id: {cause}" in text) == (2, True), text
