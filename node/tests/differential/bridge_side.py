"""One side of a bridge: it publishes there, and records what arrives and what is retained."""

import collections
import socket

import raw as mqtt
from access_api import enter

SYNC = "$sync"
STATES = "$SYS/broker/connection/#"
RETAIN_AS_PUBLISHED, NO_RETAINED = 0x08, 0x20


class Side:
    """`filters` cover all topics of the test. Messages below SYNC only show progress."""

    def __init__(self, place, filters):
        self.place, self.filters = place, filters
        self.publisher = enter(place, "").publish(f"{SYNC}/end", b"end", retain=True)
        self.observer = enter(place, "")
        for client in (self.publisher, self.observer):
            client.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for one in [*filters, f"{SYNC}/#"]:
            self.observer.subscribe(one, 2 | RETAIN_AS_PUBLISHED | NO_RETAINED)
        self.messages = collections.defaultdict(list)
        self.tokens = set()

    def close(self):
        self.publisher.close()
        self.observer.close()

    def read(self):
        """Returns the messages so far, in their order for each topic and QoS."""
        self.observer.send(mqtt.PING)
        while (packet := self.observer.receive())[0] != mqtt.PINGRESP:
            kind, flags, body = packet
            if kind == mqtt.PUBREL:
                self.observer.send(mqtt.packet(mqtt.PUBCOMP << 4, body[:2]))
            else:
                self._record(mqtt.message(flags, body, 5))
        return {key: list(found) for key, found in self.messages.items()}

    def _record(self, message):
        if message.qos:
            self.observer.acknowledge(mqtt.PUBACK if message.qos == 1 else mqtt.PUBREC, message.packet_id)
        if message.topic.startswith(SYNC):
            self.tokens.add((message.topic, message.payload))
        # Mosquitto repeats a state at each attempt, so states are compared as retained values.
        elif message.payload not in (b"0", b"1"):
            self.messages[message.topic, message.qos].append((message.payload, message.retain))

    def retained(self):
        """What a new subscriber gets, by topic."""
        client, found = enter(self.place, ""), {}
        for number, one in enumerate([*self.filters, STATES, f"{SYNC}/end"], 1):
            client.send(mqtt.subscribe(one, 0, number, 5))
        while f"{SYNC}/end" not in found:
            kind, flags, body = client.receive()
            if kind == mqtt.PUBLISH and (message := mqtt.message(flags, body, 5)).retain:
                found[message.topic] = message.payload
        client.close()
        return found
