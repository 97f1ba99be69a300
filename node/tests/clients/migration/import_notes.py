"""A setting that has another effect than in its source is a note, which needs no consent."""

import tomllib

import pytest
from access_api import enter, put
from broker import call, until
from import_site import Site, succeeds
from integration_api import running

pytestmark = pytest.mark.usefixtures("holdfast_only")
NOTES = {
    "queue_qos0_messages true": "an absent session gets no message that was published with QoS 0",
    "max_queued_messages 10": "an absent one keeps all its messages",
    "max_queued_bytes 1000": "an absent one keeps all its messages",
    "max_inflight_bytes 1000": "mqtt.inflight_max",
    "max_keepalive 60": "applies only to MQTT 5.0",
    "persistence false": "outlast a restart",
    "log_dest topic": "nothing is published below $SYS/broker/log",
    "user mosquitto": "keeps the user that starts it",
    "ciphers AES128-SHA": "it has no effect",
}


def outcomes(site, directives, *flags):
    site.configure(f"listener <a>; allow_anonymous true; {';'.join(directives)}")
    return succeeds(*site.command(*flags))


def test_a_directive_with_another_effect_is_a_note_that_states_the_difference_and_turns_nothing_on(tmp_path):
    report = outcomes(Site(tmp_path), NOTES).splitlines()
    for directive, difference in NOTES.items():
        assert any(f": note: {directive.split()[0]}: " in line and difference in line for line in report), directive
    settings = tomllib.loads((tmp_path / "node/holdfast.toml").read_text())
    assert "retention" not in settings and settings["mqtt"]["queue_qos0_subscriptions"]


def test_aliases_towards_clients_are_those_of_the_strictest_listener(tmp_path):
    outcomes(Site(tmp_path), ["max_topic_alias_broker 10", "listener <b>", "max_topic_alias_broker 4"])
    assert tomllib.loads((tmp_path / "node/holdfast.toml").read_text())["mqtt"]["topic_alias_out_max"] == 4


def test_a_value_with_the_same_effect_is_no_note(tmp_path):
    same = ["queue_qos0_messages false", "max_queued_messages 0", "max_inflight_bytes 0", "max_keepalive 0", "log_dest stdout"]
    report = outcomes(Site(tmp_path), same, "--dry-run")
    assert not any(f": note: {directive.split()[0]}: " in report for directive in same), report


def test_the_import_names_the_events_that_replace_the_system_topics_of_emqx(tmp_path):
    def report(topic):
        (tmp_path / "acl.conf").write_text(f'{{allow, {{username, "watch"}}, subscribe, ["{topic}"]}}.\n')
        return succeeds("import", "emqx", "--acl", tmp_path / "acl.conf", "--dry-run", "--http", node.http)

    with running(tmp_path, 'events.publish = ["connected", "disconnected"]\n') as node:
        until(lambda: call(node, "GET", "cluster")[1]["feature_level"] >= 17)
        for topic, is_noted in {"$SYS/#": True, "$SYS/brokers/+/clients/#": True, "#": False}.items():
            assert ("$events/client/+" in report(topic)) == is_noted, topic
        put(node, "roles/watch", {"rules": [{"allow": "subscribe", "topic": "$events/#"}]})
        login = "watch", put(node, "users/watch", {"roles": ["watch"]})["password"]
        watcher = enter(node, "watcher", login).subscribe("$events/client/+", 0)
        enter(node, "pump-17", login).close()
        until(lambda: watcher.message().topic == "$events/client/pump-17")
