"""Accepted differences in mosquitto's messages.

Mosquitto decides which messages a session gets, and with what content. A `Session` stands between it and the client. It
merges the copies that have the same identifier, and applies the two limits that mosquitto gets wrong.
"""

import itertools
from collections import defaultdict
from dataclasses import dataclass, field

import raw

from . import encoding
from .accepted import MOSQUITTO_VERSION
from .allowances import Allowances
from .brokers import mosquitto_version
from .client import Client
from .packets import Packet
from .steps import FOREVER, OBSERVER, Connect, Publish, Step, Subscribe, Will
from .subscriptions import Subscription

numbers = itertools.count()


@dataclass
class Delivery:
    message: Packet
    # Whether a SUBSCRIBE brought it as a retained message.
    is_replay: bool
    may_be_shared: bool
    # The protocol level of the connection on which mosquitto first sent it.
    version: int
    number: int = field(default_factory=numbers.__next__)

    @property
    def stream(self) -> tuple[bytes, bool] | None:
        """Messages of one stream keep their order. A payload begins with the name of its publisher's connection."""
        publisher, dot, _ = self.message.payload.partition(b".")
        return (publisher, self.message.dup) if dot and not self.is_replay and not self.may_be_shared else None

    def must_precede(self, other: "Delivery") -> bool:
        if self.may_be_shared or other.may_be_shared or self.number > other.number:
            return False
        if self.message.dup != other.message.dup:
            return self.message.dup
        if self.is_replay and not other.is_replay:
            return not self.message.dup
        return self.stream is not None and self.stream == other.stream


def combine(message: Packet, copies: list[Packet]) -> Packet:
    return message._replace(retain=any(copy.retain for copy in copies))


def identifier(message: Packet) -> int:
    """Its Subscription Identifier, or 0."""
    return max(message.property("subscription_ids", ()), default=0)


class Session:
    def __init__(self, options: Connect, allowances: Allowances) -> None:
        self.options = options
        self.allowances = allowances
        self.is_durable = options.is_durable
        # A will that has a Will Delay Interval, and that is not cancelled.
        self.delayed_will: Will | None = None
        self.subscriptions: dict[str, Subscription] = {}
        # By mosquitto's Packet Identifier, which it does not use twice within a script.
        self.known: dict[int, Delivery] = {}
        # The copies that a message stands for when it is sent again. Those at QoS 0 are not repeated.
        self.merged: dict[int, list[Packet]] = {}
        self.discarded: set[int] = set()
        # These wait for room in the Receive Maximum.
        self.waiting: list[Delivery] = []
        # The client has got these during the present step.
        self.passed: list[Delivery] = []

    def resume(self, options: Connect) -> None:
        size_max = self.options.number("maximum_packet_size", FOREVER)
        raises_limit = options.number("maximum_packet_size", FOREVER) > size_max
        if raises_limit and any(encoding.size(delivery.message) > size_max for delivery in self.known.values()):
            # No packet shows whether the old connection has already dropped that message.
            self.allowances.skip_step("maximum-packet-size")
        self.options = options
        self.is_durable = options.is_durable
        self.delayed_will = options.will if options.delays_will else None
        # Mosquitto sends them again.
        self.waiting.clear()

    def matching(self, topic: str) -> list[Subscription]:
        return [subscription for subscription in self.subscriptions.values() if subscription.matches(topic)]

    def check_change(self, client: Client, text: str, new: Subscription | None) -> None:
        """Skips a change of a subscription if it can change a message that is still to be sent, or to be sent again."""
        old = self.subscriptions.get(text)
        if not old or old == new:
            return
        matches = old.matches
        if any(matches(delivery.message.topic) for delivery in self.waiting):
            self.allowances.skip_step("changed-subscription" if new else "unsubscribe-drops-backlog")
        marks_messages = any(one and (one.identifiers or one.retain_as_published) for one in (old, new))
        may_be_resent = ([*client.flights.values(), *self.waiting] if self.is_durable
                         else [delivery for delivery in self.waiting if delivery.message.dup])
        if marks_messages and any(matches(entry.message.topic) for entry in may_be_resent):
            self.allowances.skip_step("changed-subscription")

    def accept(self, client: Client, messages: list[Packet], step: Step) -> None:
        """Takes the messages that one step has caused."""
        is_replay = isinstance(step, Subscribe)
        copies: dict[object, list[Packet]] = defaultdict(list)
        for position, message in enumerate(messages):
            if message.packet_id in self.known:
                self.accept_again(client, message)
                continue
            overlaps = not is_replay and len(self.matching(message.topic)) > 1
            copies[(message.topic, message.payload) if overlaps else position].append(message)
        for group in copies.values():
            if len(group) > 1 and not group[0].payload and step == self.options:
                # In the backlog of a client that returns, two empty messages look like two copies of one.
                self.allowances.skip_step("overlapping-subscriptions")
            by_identifier = [list(same) for _, same in itertools.groupby(sorted(group, key=identifier), identifier)]
            merged = [message for same in by_identifier for message in self.merge(client, same)]
            # The order of the copies is open. This is Holdfast's.
            for message in sorted(merged, key=lambda copy: copy.qos):
                may_be_shared = not is_replay and any(match.is_shared for match in self.matching(message.topic))
                self.waiting.append(Delivery(message, is_replay, may_be_shared, self.options.version))
                if message.qos:
                    self.known[message.packet_id] = self.waiting[-1]
        # Copies are sent again in the order in which the client got them.
        self.waiting.sort(key=lambda delivery: delivery.number)

    def accept_again(self, client: Client, message: Packet) -> None:
        """Mosquitto repeats only the copy that was kept, and does not know whether the client has seen it."""
        delivery = self.known[message.packet_id]
        matches = [match for match in self.matching(message.topic) if not match.is_shared]
        copies = self.merged.get(message.packet_id)
        may_have_copies = len(matches) > 1 and any(match.identifiers for match in matches)
        if delivery.version != self.options.version and (copies or may_have_copies):
            # The copies on a connection of MQTT 3.x do not show their identifiers.
            self.allowances.skip_step("overlapping-subscriptions")
        if copies:
            message = combine(message, copies)
        delivery.message = message._replace(dup=message.dup and message.packet_id in client.flights)
        self.waiting.append(delivery)

    def merge(self, client: Client, copies: list[Packet]) -> list[Packet]:
        matches = self.matching(copies[0].topic)
        unshared = [match for match in matches if not match.is_shared]
        if len(copies) == 1 or len(unshared) <= 1 or not self.allowances.use("overlapping-subscriptions"):
            return copies
        if len(unshared) < len(matches):
            # The copy for a shared subscription stays separate, but looks like the others.
            self.allowances.skip_step("overlapping-subscriptions")
        kept, *others = sorted(copies, key=lambda copy: -copy.qos)
        for copy in others:
            self.discard(client, copy)
        self.merged[kept.packet_id] = [copy for copy in copies if copy.qos]
        return [combine(kept, copies)]

    def discard(self, client: Client, message: Packet) -> None:
        if message.qos:
            self.discarded.add(message.packet_id)
            kinds = [raw.PUBACK] if message.qos == 1 else [raw.PUBREC, raw.PUBCOMP]
            client.connection.send(b"".join(raw.acknowledge(kind, message.packet_id) for kind in kinds))

    def is_full(self, client: Client) -> bool:
        return len(client.current_flights) >= self.options.number("receive_maximum", 65535)

    def next_message(self, client: Client) -> Packet | None:
        """The next message for which the client has room."""
        size_max = self.options.number("maximum_packet_size", FOREVER)
        for delivery in list(self.waiting):
            message = delivery.message
            if message.qos and self.is_full(client) and self.allowances.use("receive-maximum"):
                continue
            self.waiting.remove(delivery)
            if size_max < FOREVER and encoding.size(message) > size_max and self.allowances.use("maximum-packet-size"):
                self.discard(client, message)
                client.flights.pop(message.packet_id, None)
                continue
            self.passed.append(delivery)
            return message
        return None

    def check_return(self, client: Client) -> None:
        """Skips the CONNECT of a member whose last connection has left QoS 1 messages of a shared subscription unacknowledged."""
        topics = [flight.message.topic for flight in client.flights.values() if flight.message.qos == 1]
        if self.is_durable and any(match.is_shared for topic in topics for match in self.matching(topic)):
            self.allowances.skip_step("returned-to-share")

    def check_publish(self, client: Client, message: Publish | Will) -> None:
        """Skips a publish or a will if mosquitto's result does not tell what this session must get."""
        is_own_will = message is self.options.will and self.matching(message.topic)
        if is_own_will and mosquitto_version() != MOSQUITTO_VERSION:
            # Later versions send it on any connection that ends.
            self.allowances.skip_step("own-will")
        replays = (delivery.message.topic for delivery in (*self.passed, *self.waiting) if delivery.is_replay)
        if message.retain and message.topic in replays:
            self.allowances.skip_step("overwritten-retained")
        shares = [one for one in self.subscriptions.values() if one.is_shared and one.matches(message.topic)]
        # The observer publishes only wills, in mosquitto's place.
        is_will = isinstance(message, Will) or message.client == OBSERVER
        is_stored = is_will or message.qos > 0 or message.retain
        cannot_receive = self.is_full(client) if client.connection.is_open else self.is_durable
        if cannot_receive and is_stored and any(min(share.qos, message.qos) == 0 for share in shares):
            self.allowances.skip_step("backlog-of-share")

    def end_step(self) -> list[list[Packet]]:
        """The sequences of messages whose order is promised."""
        for passed, waiting in itertools.product(self.passed, self.waiting):
            is_copy = (passed.message.topic, passed.message.payload) == (waiting.message.topic, waiting.message.payload)
            # A copy at QoS 0 waits for room together with the others.
            if not passed.must_precede(waiting) or is_copy and not passed.message.qos and not passed.is_replay:
                self.allowances.skip_step("open-order" if passed.message.qos else "qos0-behind-backlog")
        streams = defaultdict(list)
        for delivery in self.passed:
            streams[delivery.stream].append(delivery.message)
        streams.pop(None, None)
        pairs = [[first.message, second.message] for first, second in itertools.combinations(self.passed, 2)
                 if first.stream != second.stream and first.must_precede(second)]
        self.passed = []
        return [*streams.values(), *pairs]
