"""The options of a bridge that need mosquitto or TLS: retained values in both directions, statistics, and the handshake."""

import ssl

import pytest
from access_api import enter
from bridge_target import Mosquitto, StallingProxy
from broker import until
from import_site import Site, retained, succeeds
from integration_bridge import document, hub, listener, node, run, save, started

__all__ = ["hub", "listener", "node", "started"]
pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(120)]


def values(broker, topic_filter):
    client = enter(broker, "").publish("end", b"x", retain=True)
    found = retained(client, topic_filter)
    client.close()
    return {topic: payload for topic, (payload, _) in found.items()}


def test_a_bridge_without_new_settings_keeps_the_retain_flag_of_live_messages(node, hub):
    there = enter(hub, "").publish("s/a", b"old", retain=True).publish("s/b", b"old", retain=True)
    run(node, "plain", document(hub, [], ["s/#"], mqtt_version=4))
    there.publish("s/a", b"new", retain=True).publish("s/b", b"", retain=True)
    until(lambda: values(node, "s/#") == {"s/a": b"new"})
    assert values(node, "$SYS/broker/connection/#") == values(hub, "$SYS/broker/connection/#") == {}


@pytest.mark.parametrize(("version", "qos"), [({"mqtt_version": 4, "try_private": True}, 0), ({}, 2)], ids=str)
def test_both_sides_keep_the_retained_value_that_has_changed(node, hub, tmp_path, name, version, qos):
    here, there, both = enter(node, ""), enter(hub, ""), [{"filter": f"{name}/#", "qos_max": qos}]
    expected = {f"{name}/{level}": b"old" for level in ("here", "there", "conflict", "same")}

    def await_agreement(remote):
        node.status(name, lambda status: status["state"] == "running")
        until(lambda: [values(side, f"{name}/#") for side in (node, remote)], [expected, expected].__eq__, 20)

    for topic in expected:
        here.publish(topic, b"old", retain=True)
    with StallingProxy(hub) as link:
        save(node, name, document(link, both, both, resend_retained=True, qos0="connected", **version))
        await_agreement(hub)
        # The ping that confirms the values is answered before the second of these exchanges ends.
        watchers = [enter(side, "").subscribe(f"{name}/{level}") for side, level in [(hub, "up"), (node, "down")]]
        for client, level, watcher in zip([here, there] * 2, ["up", "down"] * 2, watchers * 2, strict=True):
            client.publish(f"{name}/{level}")
            watcher.message()
    node.status(name, lambda status: status["state"] == "retrying")
    changes = [(there, "there", b"a"), (there, "conflict", b"b"), (here, "conflict", b"c"), (here, "here", b"d")]
    for client, level, value in changes:
        client.publish(f"{name}/{level}", value, 2, retain=True)
        expected[f"{name}/{level}"] = value
    with StallingProxy(hub, link.port):
        await_agreement(hub)
    with Mosquitto(tmp_path / "empty") as empty, StallingProxy(empty, link.port):
        await_agreement(empty)


def test_the_handshake_has_the_alpn_and_the_lowest_version(node, listener, name):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(node.secrets / "server.pem", node.secrets / "server.key")
    context.set_alpn_protocols(["kelp"])
    server = f"mqtts://127.0.0.1:{listener.getsockname()[1]}"
    save(node, name, document(listener, [name], server=server, tls={"ca_file": "ca.pem"}, alpn="kelp", tls_version_min="1.3"))
    with context.wrap_socket(listener.accept()[0], server_side=True) as secured:
        assert secured.selected_alpn_protocol() == "kelp"
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    with pytest.raises(ssl.SSLError, match="UNSUPPORTED_PROTOCOL"):
        context.wrap_socket(listener.accept()[0], server_side=True)


def test_an_imported_bridge_sends_the_statistics_and_the_states(hub, tmp_path):
    site = Site(tmp_path)
    site.configure(f"""listener <a>; sys_interval 1
        connection b; clientid b; address 127.0.0.1:{hub.port}; topic # out 0 $SYS/ site/""")
    succeeds(*site.command())
    there = enter(hub, "").subscribe("site/broker/uptime")
    with site.node():
        assert there.message().payload != there.message().payload
        found = values(hub, "site/#")
        assert found["site/broker/version"].startswith(b"holdfast") and found["site/broker/connection/b/state"] == b"1"
