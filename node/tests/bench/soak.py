"""Sends waves of new names through nodes, and checks that memory, files, descriptors and series stay level.

One node and three run side by side, each with and without restarts. The program exits with code 1 if something keeps growing.
"""

import argparse
import contextlib
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from access_api import administer, allow_anonymous, bearer
from broker import Broker, call, until
from http_target import HttpTarget
from sizing.case import FAILURES
from sizing.fleets import FEW, new_devices
from sizing.levels import Sample, levels_of, take_sample
from sizing.nodes import raise_file_limit, running_cluster
from sizing.swarm import Swarm
from sizing.waves import Api, connect_stuck_subscriber, run_wave

# Caches and history are small, so that the first third of a short run fills them.
CONFIG = """
allow_anonymous = true
integrations.targets_allowed = ["127.0.0.1"]
memory_max = "256MiB"
storage.memory = "32MiB"
retention.age = "1m"
retention.node_bytes = "16MiB"
"""
WAVE_SECONDS = 5
WAVES_PER_RESTART = 4
WAIT_SECONDS = 60


def restart(nodes: list[Broker], headers: dict[str, str], number: int) -> None:
    """Stops and kills the nodes in turn."""
    node = nodes[number % len(nodes)]
    if number % 2:
        node.stop()
    else:
        node.kill()
    node.start()
    for node in nodes:
        until(lambda node=node: call(node, "GET", "cluster", headers=headers)[1], has_preferred_leaders)


def has_preferred_leaders(view: dict) -> bool:
    groups = view.get("partitions", []) + view.get("session_groups", [])
    return bool(groups) and all(group["leader"] and group["leader"] == group["preferred_leader"] for group in groups)


def soak(node_count: int, restarts: bool, waves: int) -> list[Sample]:
    """Returns one sample for each wave."""
    samples: list[Sample] = []
    with running_cluster(node_count, CONFIG) as cluster, HttpTarget() as target:
        nodes = cluster.nodes
        # The devices have no names, and the users of the waves would take their topics away.
        allow_anonymous(nodes[0])
        # The operator's key is valid for one start of one node, and a token for all.
        token = Api(nodes[0], administer(nodes[0]))("POST", "tokens", {"name": "soak", "role": "admin"})
        headers = bearer(token["token"])
        with contextlib.closing(Swarm(nodes, WAIT_SECONDS)) as swarm:
            absent = new_devices(FEW, "seldom/{}/#", "absent")
            swarm.join(absent)
            swarm.leave(absent)
        began = time.monotonic()
        waves_per_start = WAVES_PER_RESTART if restarts else waves
        for first in range(0, waves, waves_per_start):
            if first:
                restart(nodes, headers, first // waves_per_start)
            with contextlib.closing(Swarm(nodes, WAIT_SECONDS)) as swarm:
                swarm.connect([swarm.publisher])
                connect_stuck_subscriber(swarm)
                for number in range(first, min(first + waves_per_start, waves)):
                    run_wave(swarm, Api(nodes[0], headers), target, number)
                    swarm.idle(began + (number + 1) * WAVE_SECONDS - time.monotonic())
                    samples.append(take_sample(nodes, headers))
    return samples


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=360, help="the duration (default: 360)")
    parser.add_argument("--nodes", type=int, nargs="+", default=[1, 3], help="numbers of nodes (default: 1 3)")
    options = parser.parse_args()
    waves = options.seconds // WAVE_SECONDS
    if waves < 3:
        parser.error(f"--seconds must be at least {3 * WAVE_SECONDS}")
    raise_file_limit()
    setups = [(count, restarts) for count in options.nodes for restarts in (False, True)]
    with ThreadPoolExecutor(len(setups)) as pool:
        results = {setup: pool.submit(soak, *setup, waves) for setup in setups}
    print("| nodes | restarts | quantity | middle third | last third | result |\n| ---: | --- | --- | ---: | ---: | --- |")
    has_passed = True
    for (count, restarts), result in results.items():
        start = f"| {count} | {'yes' if restarts else 'no'} |"
        try:
            levels = levels_of(result.result())
        except FAILURES as error:
            print(f"{start} - | - | - | MISS: not completed: {error} |")
            has_passed = False
            continue
        for level in levels:
            print(f"{start} {level.name} | {level.middle:,.0f} | {level.last:,.0f} | {'ok' if level.is_level else 'MISS'} |")
            has_passed &= level.is_level
    return 0 if has_passed else 1


if __name__ == "__main__":
    sys.exit(main())
