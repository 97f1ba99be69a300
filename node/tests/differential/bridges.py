"""Plays outages on a configuration with bridges: under mosquitto, and imported under Holdfast. The remote is a mosquitto."""

import collections
import contextlib
import itertools
import pprint

from access_api import enter
from bridge_target import StallingProxy
from broker import reserve_port, until
from import_site import Site, succeeds
from paho.mqtt.client import topic_matches_sub

from .bridge_side import SYNC, Side

WAIT_SECONDS = 30
KEPT = b" kept"
# The filters of one direction of a `topic` line.
Mapping = collections.namedtuple("Mapping", "direction local remote")


def mappings(bridge):
    for words in (line.split() for line in bridge.split(";")):
        if words[:1] == ["topic"]:
            pattern, direction, _, local, remote = (word.strip('"') for word in [*words, "", "", "", ""][1:6])
            for one in ("out", "in") if direction == "both" else [direction or "out"]:
                yield Mapping(one, local + pattern, remote + pattern)


def topic_of(topic_filter, level):
    return topic_filter.replace("+", level).replace("#", level)


class Play:
    """One run. With the results of mosquitto as `expected`, each step waits for them and compares."""

    def __init__(self, site, remote, bridges, expected=None):
        self.site, self.remote, self.bridges, self.expected = site, remote, bridges, expected
        self.mappings = [one for bridge in bridges.values() for one in mappings(bridge) if "$SYS" not in one.local + one.remote]
        roots = {text.split("/")[0] for one in self.mappings for text in one[1:] if text.startswith("$")}
        self.filters = ["#", *(f"{root}/#" for root in roots)]
        self.sides, self.results, self.numbers = {}, {}, itertools.count()
        # The last step that has published, by direction, and whether the link has been up since.
        self.latest, self.is_live = {}, False

    @contextlib.contextmanager
    def running(self, direction):
        """Runs the broker from which the messages of a direction come."""
        site = self.site if direction == "out" else self.remote
        broker = site.node if self.expected and direction == "out" else site.mosquitto
        with broker(), contextlib.closing(Side(site.at("clients"), self.filters)) as self.sides[direction]:
            yield
        del self.sides[direction]

    @contextlib.contextmanager
    def linked(self, step):
        with StallingProxy(self.remote.at("bridges"), self.site.ports["link"]):
            self.record(step)
            yield
        self.record(f"the link is cut after: {step}", is_linked=False)

    def is_two_way(self, mapping):
        local, remote = (topic_of(text, "x") for text in mapping[1:])
        goes_out = any(one.direction == "out" and topic_matches_sub(one.local, local) for one in self.mappings)
        return goes_out and any(one.direction == "in" and topic_matches_sub(one.remote, remote) for one in self.mappings)

    def publish(self, step, deletes, is_linked=False):
        """Sends messages of each QoS to each mapping whose side runs, and changes or deletes retained values."""
        self.latest |= {direction: f"{step} {direction}".encode() for direction in self.sides}
        self.is_live = is_linked
        for mapping in (one for one in self.mappings if one.direction in self.sides):
            publisher = self.sides[mapping.direction].publisher
            source = mapping.local if mapping.direction == "out" else mapping.remote
            payload = self.latest[mapping.direction]
            for qos in range(3):
                publisher.publish(topic_of(source, f"{mapping.direction}-plain"), payload + b" %d" % qos, qos)
            publisher.publish(topic_of(source.removesuffix("/#"), "parent"), payload + b"." * 300)
            # At a reconnect mosquitto swaps the values of a two-way topic, and Holdfast does not. Another test has that.
            if is_linked or not self.is_two_way(mapping):
                for qos in (1, 0):
                    value = payload + b" %d" % qos + KEPT
                    gone = topic_of(source, f"{mapping.direction}-gone{qos}")
                    publisher.publish(gone, b"" if deletes else value, qos, retain=True)
                    value = b"" if deletes and self.is_two_way(mapping) else value
                    publisher.publish(topic_of(source, f"{mapping.direction}-state"), value, qos, retain=True)
            publisher.publish(f"{SYNC}/stored")

    def round_trip(self):
        """Passes a token over each bridge, in each direction. Returns the messages so far."""
        token = b"%d" % next(self.numbers)

        def has_crossed(direction, receiver):
            missing = {(f"{SYNC}/{name}/{direction}", token) for name in self.bridges} - receiver.tokens
            for topic, _ in missing:
                self.sides[direction].publisher.publish(topic, token, 0)
            receiver.read()
            return not missing

        until(lambda: has_crossed("out", self.sides["in"]), seconds=WAIT_SECONDS)
        until(lambda: has_crossed("in", self.sides["out"]), seconds=WAIT_SECONDS)
        return [side.read() for side in self.sides.values()]

    def comparable(self, messages):
        """Mosquitto queues the retained values once more at each attempt to connect, so their number depends on time."""
        kept = {one for one in messages if one[0].endswith(KEPT) and not self.is_live}
        current = [one for one in kept if self.expected or one[0].startswith(tuple(self.latest.values()))]
        # The echo of a message may arrive before or after the next one.
        return sorted([one for one in messages if one not in kept] + current)

    def observe(self):
        found = {}
        for direction, side in self.sides.items():
            name = "local" if direction == "out" else "remote"
            found |= {(name, *key): left for key, messages in side.read().items() if (left := self.comparable(messages))}
            found |= {(name, topic, "retained"): payload for topic, payload in side.retained().items()}
        return found

    def record(self, step, is_linked=True):
        if self.expected:
            with contextlib.suppress(AssertionError):
                until(self.observe, self.expected[step].__eq__, WAIT_SECONDS)
        settle = self.round_trip if is_linked else self.observe
        until(lambda: settle() == settle() == settle())
        found = self.results[step] = self.observe()
        for side in self.sides.values():
            side.messages.clear()
        if self.expected:
            self.compare(step, self.expected[step], found)

    def compare(self, step, expected, found):
        both = {key: {"mosquitto": expected.get(key), "holdfast": found.get(key)} for key in expected | found}
        differences = {key: values for key, values in both.items() if expected.get(key) != found.get(key)}
        assert not differences, f"{step}:\n{pprint.pformat(differences, width=160)}"

    def run(self):
        with contextlib.ExitStack() as local, contextlib.ExitStack() as remote:
            remote.enter_context(self.running("in"))
            local.enter_context(self.running("out"))
            self.publish("early", deletes=False)
            with self.linked("the first connection"):
                for step, deletes in [("live", False), ("deletions", True)]:
                    self.publish(step, deletes, is_linked=True)
                    self.record(step)
            self.publish("cut", deletes=False)
            with self.linked("an outage of the link"):
                pass
            local.close()
            self.publish("local down", deletes=True)
            local.enter_context(self.running("out"))
            with self.linked("a restart of the local broker"):
                pass
            remote.close()
            self.publish("remote down", deletes=True)
            remote.enter_context(self.running("in"))
            with self.linked("the remote has lost its data"):
                pass
        return self.results


@contextlib.contextmanager
def reserved(ports):
    """Keeps other tests from getting these ports during an outage. Nothing listens, so connections are refused."""
    with contextlib.ExitStack() as stack:
        for port in ports:
            stack.enter_context(reserve_port(port))
        yield


def compare(folder, bridges, settings="", remote_settings="", flags=()):
    """`bridges` has the directives of each connection, without its address. Returns the common results, by step."""
    site, remote = Site(folder / "local"), Site(folder / "remote")
    common = "set_tcp_nodelay true; allow_anonymous true; listener <clients>"
    remote.configure(f"{common}; max_queued_messages 0; listener <bridges>; {remote_settings}")
    connections = "".join(f"""connection {name}; address 127.0.0.1:{site.ports["link"]}; {text}; restart_timeout 1
        topic {SYNC}/{name}/out out 0; topic {SYNC}/{name}/in in 0;""" for name, text in bridges.items())
    site.configure(f"{common}; persistence true; persistence_location ~/; {settings}; {connections}")
    with reserved([*site.ports.values(), *remote.ports.values()]):
        with site.mosquitto():
            enter(site.at("clients"), "").close()
        succeeds(*site.command(*flags))
        return Play(site, remote, bridges, Play(site, remote, bridges).run()).run()
