"""What a bridge offers to its target and does without, its fallback servers, and retained values in both directions."""

import socket
import ssl

import pytest
from access_api import enter, put
from bridge_target import CONNECT, Accepted, Mosquitto, StallingProxy
from broker import until
from import_site import Site, free_port, retained, succeeds
from integration_bridge import document, hub, listener, node, run, save, started
from raw import PUBACK, SUBSCRIBE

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


def test_a_refused_bridge_bit_is_left_out_and_an_echo_goes_no_further(node, listener, name):
    save(node, name, document(listener, [name], [name], mqtt_version=4, try_private=True))
    assert Accepted(listener, reason=1).has_bridge_bit
    target = Accepted(listener)
    target.answer(SUBSCRIBE)
    for payload in (b"first", b"second"):
        node.publish_all([(name, payload)])
        message = target.message()
        assert message.payload == payload
        target.acknowledge(PUBACK, message.packet_id).publish(name, payload)
    target.close()
    assert not target.has_bridge_bit and not Accepted(listener).has_bridge_bit


@pytest.mark.parametrize("settings", [{}, {"try_private": True}], ids=str)
def test_a_target_that_closes_at_the_bridge_bit_is_served_without_it(node, listener, name, settings):
    save(node, name, document(listener, [], [name], mqtt_version=4, **settings))
    with listener.accept()[0] as closed:
        assert closed.recv(100)[0] == CONNECT << 4
    target = Accepted(listener)
    target.answer(SUBSCRIBE)
    target.close()
    assert (target.has_bridge_bit, Accepted(listener).has_bridge_bit) == (False, bool(settings))


def test_one_slow_connack_does_not_cost_the_bridge_bit(node, listener, name):
    save(node, name, document(listener, [], [name], mqtt_version=4, timeout="2s"))
    with listener.accept()[0]:
        assert Accepted(listener).has_bridge_bit


def test_the_will_is_lowered_to_what_the_target_supports(node, listener, name):
    save(node, name, document(listener, [name], notifications="both", notification_topic="link"))
    assert [Accepted(listener, reason=code).connect[7] for code in (0x9A, 0x9B)] == [0x2C, 0x0C]
    target = Accepted(listener, props=b"\x24\0\x25\0")
    state = target.message()
    assert (target.connect[7], state.topic, state.payload, state.qos, state.retain) == (0x04, "link", b"1", 0, False)


def test_a_paused_bridge_is_disconnected_at_both_ends(node, hub, name):
    run(node, name, document(hub, ["a"], notifications="both", notification_topic=name))
    until(lambda: values(node, name) == values(hub, name) == {name: b"1"})
    node.api("POST", f"{name}/pause")
    until(lambda: values(node, name) == values(hub, name) == {name: b"0"})


def test_the_role_of_a_bridge_must_allow_its_state(node, listener, name):
    put(node, f"roles/{name}", {"rules": [{"allow": "both", "topic": "a"}]})
    status, answer = node.api("PUT", name, document(listener, ["a"], role=name, notifications="local", notification_topic="b"))
    assert status == 400 and "may not publish to b" in answer["detail"]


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


def test_a_bridge_returns_from_a_fallback_server_unless_it_has_round_robin(node, hub, name):
    port = free_port()
    servers = {"server": f"mqtt://127.0.0.1:{port}", "fallback_servers": [f"mqtt://127.0.0.1:{hub.port}"]}
    epoch = run(node, "stays", document(hub, [name], client_id="stays", round_robin=True, **servers))["epoch"]
    run(node, name, document(hub, [name], **servers))
    with socket.create_server(("127.0.0.1", port)) as first:
        first.accept()[0].close()
        target, there = Accepted(first), enter(hub, "").subscribe(name)
        node.publish_all([(name, b"x")])
        assert target.message().payload == there.message().payload == b"x"
        assert b"site7" in target.connect and node.status("stays")["epoch"] == epoch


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


@pytest.mark.parametrize("change", [
    {"try_private": True}, {"alpn": "a"}, {"tls_version_min": "1.1", "server": "mqtts://127.0.0.1"}, {"packet_bytes_max": 0},
    {"fallback_servers": ["mqtts://127.0.0.1"]}, {"notification_topic": "a"},
    {"notification_topic": "a/#", "notifications": "both"},
    {"notification_topic": "$events/a", "notifications": "local"}, {"out": [{"filter": "a", "remote_prefix": "b"}]}], ids=str)
def test_a_mistake_names_its_setting(node, listener, change):
    status, answer = node.api("PUT", "mistake", document(listener, ["a"]) | change)
    assert status == 400 and f"`{next(iter(change))}`" in answer["detail"]


def test_more_retained_values_than_the_window_follow_a_long_backlog(node, hub, name):
    port, here = free_port(), enter(node, "")
    out = [{"filter": f"{name}/#", "qos_max": 1}]
    save(node, name, document(hub, out, out, server=f"mqtt://127.0.0.1:{port}", window=4, resend_retained=True, qos0="connected"))
    expected = {f"{name}/{number}": b"new" for number in range(30)}
    for topic in expected:
        here.publish(topic, b"old", 1, retain=True).publish(topic, b"new", 0, retain=True)
    until(lambda: values(node, f"{name}/#") == expected)
    with StallingProxy(hub, port):
        until(lambda: values(hub, f"{name}/#"), expected.__eq__, 30)


def test_a_retained_value_that_a_dead_link_has_swallowed_wins_at_the_reconnect(node, hub, name):
    both = [{"filter": name, "qos_max": 0}]
    enter(hub, "").publish(name, b"old", retain=True)
    with StallingProxy(hub) as link:
        run(node, name, document(link, both, both, resend_retained=True, qos0="connected"))
        node.wait_delivered(name, 1)
        link.allow(0)
        enter(node, "").publish(name, b"new", retain=True)
        node.wait_delivered(name, 2)
    with StallingProxy(hub, link.port):
        until(lambda: values(hub, name) == values(node, name) == {name: b"new"}, seconds=20)
