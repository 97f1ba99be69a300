"""One wave of the soak: clients, topics and objects of the API get names that were never used, do some work, and end."""

from typing import Any

from broker import Broker, call, until
from http_target import HttpTarget

from .client import Device
from .ledger import Incomplete
from .swarm import Swarm

DEVICES = 200
TOKENS = 2
# Messages to the subscriber that has one message unacknowledged, and their size. With so many, a leak of 90 bytes for each
# exceeds the tolerance of a short soak.
STEADY_MESSAGES = 10_000
STEADY_BYTES = 100


class Api:
    """The admin API of a node, for an operator."""

    def __init__(self, node: Broker, headers: dict[str, str]) -> None:
        self._node = node
        self._headers = headers

    def __call__(self, method: str, path: str, body: object = None) -> Any:
        status, response = call(self._node, method, path, body, self._headers)
        if status >= 300:
            raise Incomplete(f"{method} {path} got {status}: {response}")
        return response


def connect_stuck_subscriber(swarm: Swarm) -> None:
    """It never acknowledges one message, as after an exception in its handler, and acknowledges all later ones."""
    stuck = Device("stuck", ["steady/#"])
    swarm.join([stuck])
    # What is left from before a restart comes first, and is acknowledged.
    swarm.publish(["steady/resumed"])
    swarm.wait_for_deliveries()
    swarm[stuck].hold_acks()
    swarm.publish(["steady/unacknowledged"])
    swarm.wait_for_deliveries()
    swarm[stuck].drop_held_acks()


def _clients_come_and_go(swarm: Swarm, name: str) -> None:
    patterns = ["{}/{}/down", "{}/{}/#", "+/{1}-{0}/down", "$share/{0}-{1}/{0}/{1}/down"]
    devices = [
        Device(f"{name}-{number}", [patterns[number % 4].format(name, number)], node=number, is_durable=number % 5 > 0)
        for number in range(DEVICES)
    ]
    swarm.join(devices)
    swarm.publish(f"any/{number}-{name}/down" if number % 4 == 2 else f"{name}/{number}/down" for number in range(DEVICES))
    swarm.wait_for_deliveries()
    durable = [device for device in devices if device.is_durable]
    for device in devices:
        if not device.is_durable:
            swarm.cut(device)
    swarm.leave(durable[::2], expiry_seconds=0)
    swarm.leave(durable[1::2], expiry_seconds=1)


def _retained_topics_come_and_go(swarm: Swarm, name: str) -> None:
    topics = [f"state/{name}/{number}" for number in range(DEVICES)]
    swarm.ledger.expect(swarm.publish(topics, receivers=0, retain=True))
    reader = [Device(f"{name}-reader", [f"state/{name}/#"], is_durable=False)]
    swarm.join(reader)
    swarm.wait_for_deliveries()
    swarm.leave(reader)
    for topic in topics:
        swarm[swarm.publisher].publish(topic, b"", retain=True)
    swarm.wait_for_pubacks()


def _objects_come_and_go(swarm: Swarm, api: Api, target: HttpTarget, name: str) -> None:
    topics = [f"export/{name}"]
    objects = {
        f"access/roles/{name}": {"rules": [{"allow": "both", "topic": f"{name}/#"}]},
        f"access/users/{name}": {"roles": [name]},
        f"access/topic_rules/{name}": {"filter": topics[0], "require": "qos > 0"},
        f"kafka/views/{name}": {"topics": topics, "readers": [f"user:{name}"]},
        f"integrations/{name}": {"kind": "http", "url": f"{target.url}/{name}", "topics": topics},
    }
    for path, body in objects.items():
        api("PUT", path, body)
    for number in range(TOKENS):
        api("POST", "tokens", {"name": f"{name}-{number}", "role": "viewer", "expires_in": 1})
    # The rule refuses the first message, and the integration forwards the second. So both get their series.
    swarm[swarm.publisher].publish(topics[0], b"refused", qos=0)
    swarm.publish(topics, receivers=0)
    until(lambda: any(request.path.endswith(name) for request in target.accepted))
    for path in reversed(objects):
        api("DELETE", path)


def run_wave(swarm: Swarm, api: Api, target: HttpTarget, number: int) -> None:
    name = f"wave-{number}"
    _clients_come_and_go(swarm, name)
    _retained_topics_come_and_go(swarm, name)
    _objects_come_and_go(swarm, api, target, name)
    swarm.publish((f"steady/{name}/{index % 100}" for index in range(STEADY_MESSAGES)), STEADY_BYTES)
    swarm.wait_for_deliveries()
