"""MQTT 3.x cannot refuse a PUBLISH, so a client gets no acknowledgement for a message that is stored nowhere."""

import subprocess

import pytest
import raw as mqtt
from access_api import EVERYTHING, add_user, findings, put, refusal
from broker import binary, call, holdfast, until
from integration_api import TIME_LIMIT, running, running_cluster

pytestmark = [TIME_LIMIT, pytest.mark.usefixtures("holdfast_only")]
ONLY_OPEN = [{"allow": "both", "topic": "open/#"}]


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with running_cluster(tmp_path_factory.mktemp("refused"), lambda _: "mqtt.payload_bytes_max = 10\n") as started:
        yield list(started.values())


def stored(node, topics):
    return [item["topic"] for item in call(node, "GET", f"messages?filter={topics.replace('#', '%23')}")[1]["items"]]


@pytest.mark.parametrize("version", [3, 4])
@pytest.mark.parametrize("qos", [1, 2])
def test_a_reading_outlasts_a_typo_in_its_role(nodes, speak, name, version, qos):
    login = add_user(nodes[0], name, rules=ONLY_OPEN)
    before, refused, after = (f"open/{name}/before", f"plant/{name}", f"open/{name}/after")
    device = speak(version, name, nodes[1], login=login, clean=False)
    device.send(b"".join(mqtt.publish(topic, b"x", qos, at) for at, topic in enumerate([before, refused, after], 1)))
    device.expect(mqtt.PUBACK if qos == 1 else mqtt.PUBREC, 1)
    device.expect_closed()
    assert refusal(nodes[1], f"may not publish to {refused}")["client_id"] == name

    put(nodes[0], f"roles/{name}", {"rules": EVERYTHING})
    device = speak(version, name, nodes[2], login=login, clean=False)
    for at, topic in [(2, refused), (3, after)]:
        device.send(mqtt.publish(topic, b"x", qos, at, dup=True)).expect(mqtt.PUBACK if qos == 1 else mqtt.PUBREC, at)
    assert until(lambda: stored(nodes[2], refused)) == [refused]
    assert sorted(stored(nodes[2], f"open/{name}/#")) == [after, before]


@pytest.mark.parametrize(("topic", "payload"), [("$SYS/a", b"x"), ("$delayed/soon/a", b"x"), ("open/large", b"x" * 11)])
def test_no_other_refusal_is_acknowledged_and_none_disconnects_at_qos_0(nodes, speak, name, topic, payload):
    device = speak(4, name, nodes[0], login=add_user(nodes[0], name, rules=ONLY_OPEN))
    device.publish("forbidden", b"x", 0).publish(topic, payload, 0).publish("open/alive", b"x", 1)
    device.publish(f"$SYS/broker/connection/{name}/state", b"1", 1, retain=True)
    device.send(mqtt.publish(topic, payload, 1, 9)).expect_closed()


def test_a_finding_names_the_clients_that_loop_with_their_topics(tmp_path, speak):
    with running(tmp_path) as node:
        login = add_user(node, "pumps", rules=ONLY_OPEN)
        for client_id in ["pump-1", "pump-2"] * 2:
            speak(4, client_id, node, login=login).send(mqtt.publish(f"plant/{client_id}", b"x", 1, 1)).expect_closed()
        named = "pump-1 on plant/pump-1 and pump-2 on plant/pump-2"
        finding = until(lambda: findings(node).get("publish_refused"), lambda found: found and named in found["detail"], 30)
        assert 'access.refused_3x = "acknowledge"' in finding["advice"]


@pytest.mark.parametrize("source", ["emqx", "mosquitto"])
def test_imported_users_are_acknowledged_as_by_their_former_broker(nodes, speak, name, tmp_path, source):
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
    until(lambda: call(nodes[0], "GET", "cluster")[1]["feature_level"] >= 18)
    assert 'refused_3x = "acknowledge"' in holdfast(*words, "--http", nodes[0].http)
    speak(4, name, nodes[1], login=(name, password)).publish(f"plant/{name}", b"x", 1).publish(f"open/{name}", b"x", 1)
    assert not stored(nodes[1], f"plant/{name}")
