"""The sizes: each function fills new nodes with `run.size` of something, and says how messages reach it."""

import dataclasses
from dataclasses import dataclass, field

from access_api import put

from .case import Growth, Run
from .client import Device

# The number of devices in a fleet whose size counts something else.
FEW = 20
# Devices that are connected at a time while absent sessions are created.
BATCH = 2_000
# Topics of a fleet that get messages, at most. It keeps the largest sizes short.
TOPICS_MAX = 10_000
RETAINED_NAMES = 1_000
RETENTION_ROUND_SECONDS = 10
Rule = dict[str, str]


@dataclass
class Fleet:
    run: Run
    # Connected devices with durable sessions.
    devices: list[Device]
    # A message to one of these topics reaches exactly one device.
    topics: list[str]
    # How the cost may grow if all these devices return, subscribe or lag.
    growth: Growth = Growth.EACH
    # The rules of the role that all clients have.
    rules: list[Rule] = field(default_factory=lambda: [{"allow": "both", "topic": "#"}])
    large_message_bytes: int = 100_000
    rest_seconds: int = 2

    def with_long_rest(self) -> "Fleet":
        """The rest includes a round of retention, in which the hub also checks the members of all shares."""
        return dataclasses.replace(self, rest_seconds=RETENTION_ROUND_SECONDS)


def new_devices(count: int, pattern: str, name: str = "device") -> list[Device]:
    """Devices with one filter each, spread over the nodes. `{}` in the pattern stands for the number of a device."""
    return [Device(f"{name}-{number}", [pattern.format(number)], node=number) for number in range(count)]


def command_topics(count: int) -> list[str]:
    return [f"device/{number}/down" for number in range(0, count, max(count // TOPICS_MAX, 1))]


def _join(run: Run, devices: list[Device], topics: list[str], growth: Growth = Growth.EACH) -> Fleet:
    run.swarm.join(devices)
    return Fleet(run, devices, topics, growth)


def _few_devices(run: Run) -> Fleet:
    return _join(run, new_devices(FEW, "device/{}/#"), command_topics(FEW), Growth.SAME)


def _backends(run: Run, pattern: str) -> Fleet:
    """A few sessions that divide `run.size` filters among them."""
    devices = [
        Device(f"backend-{first}", [pattern.format(number) for number in range(first, run.size, FEW)], node=first)
        for first in range(min(FEW, run.size))
    ]
    return _join(run, devices, command_topics(run.size))


def sessions(run: Run) -> Fleet:
    return _join(run, new_devices(run.size, "device/{}/down"), command_topics(run.size))


def absent_sessions(run: Run) -> Fleet:
    absent = new_devices(run.size, "seldom/{}/#", "absent")
    for first in range(0, run.size, BATCH):
        run.swarm.join(absent[first : first + BATCH])
        run.swarm.leave(absent[first : first + BATCH])
    return _few_devices(run).with_long_rest()


def filters_of_a_session(run: Run) -> Fleet:
    filters = [f"device/{number}/{'#' if number % 2 else 'down'}" for number in range(run.size)]
    return _join(run, [Device("gateway", filters)], command_topics(run.size))


def wildcard_sessions(run: Run) -> Fleet:
    return _join(run, new_devices(run.size, "device/{}/#"), command_topics(run.size))


def leading_wildcards(run: Run) -> Fleet:
    """Filters that no prefix can narrow down, so each of them concerns every partition."""
    return _backends(run, "+/{}/down")


def shares(run: Run) -> Fleet:
    return _backends(run, "$share/backend/device/{}/down").with_long_rest()


def members(run: Run) -> Fleet:
    return _join(run, new_devices(run.size, "$share/crew/device/+/down"), command_topics(run.size)).with_long_rest()


def rules(run: Run) -> Fleet:
    """Of the further rules one half allows and one half denies, and some begin with a wildcard or have a placeholder."""
    needed = [{"allow": "both", "topic": f"{root}/#"} for root in ("device", "other", "all", "bystander")]
    patterns = ["plant/{}/#", "plant/{}/secret", "+/line-{}/${{client_id}}", "device/+/secret-{}"]
    further = [
        {"deny" if number % 2 else "allow": "both", "topic": patterns[number % len(patterns)].format(number)}
        # A change of access adds one more rule.
        for number in range(run.size - len(needed) - 1)
    ]
    put(run.nodes[0], "roles/anonymous", {"rules": needed + further})
    fleet = _join(run, new_devices(200, "device/{}/down"), command_topics(200), Growth.SAME)
    fleet.rules = needed + further
    return fleet


def store_retained(run: Run, topics_per_site: int) -> list[int]:
    """Stores `run.size` retained topics `site/SITE/NAME`. Returns their serial numbers, site after site."""
    topics = (f"site/{number // topics_per_site}/name-{number % RETAINED_NAMES}" for number in range(run.size))
    return run.swarm.publish(topics, receivers=0, retain=True)


def retained_topics(run: Run) -> Fleet:
    store_retained(run, 100)
    return _few_devices(run)


def slow_readers(run: Run) -> Fleet:
    """Beside a few fast devices, `run.size` others have full sockets and a backlog, and read nothing."""
    readers = [Device(f"slow-{number}", ["bulk/#"], node=number, read_rate=0) for number in range(run.size)]
    run.swarm.join(readers)
    # The first message shows that they are subscribed.
    run.swarm.publish(["bulk/0"], receivers=run.size)
    run.swarm.wait_for_deliveries()
    run.swarm.throttle(readers)
    run.swarm.publish((f"bulk/{number}" for number in range(200)), size=2_000, receivers=0)
    fleet = _few_devices(run)
    # Above 1 MiB a message uses the budget of the node.
    fleet.large_message_bytes = 1_500_000
    return fleet
