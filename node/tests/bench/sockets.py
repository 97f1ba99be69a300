"""Fills a cluster with pairs of clients on real sockets, and measures their traffic. It fails if a message is lost.

A process may have few open files, so each node gets a load generator of its own. Each generator connects to all nodes.
"""

import argparse
import contextlib
import json
import pathlib
import re
import subprocess
import tempfile
import time

from broker import binary, call, until

from cluster import Cluster

CONNECT_SECONDS_MAX = 900


def start_generator(nodes, args):
    command = [pathlib.Path(binary()).with_name("holdfast-chaos"), "load", "p2p", "--quiet", "--qos", 1, "--durable", "--fleet",
               "--publishers", args.clients // 2, "--rate", args.rate // len(nodes), "--warmup", args.warmup,
               "--duration", args.seconds, "--port", nodes[0].port]
    for node in nodes[1:]:
        command += ["--also", f"{node.host}:{node.port}"]
    return subprocess.Popen(list(map(str, command)), stdout=subprocess.PIPE)


def wait_until_connected(node, generators, clients):
    def connected():
        assert all(generator.poll() is None for generator in generators), "a generator has ended too early"
        time.sleep(1)
        status, cluster = call(node, "GET", "cluster?partitions=false")
        return cluster["sessions"]["connected"] if status == 200 else 0

    until(connected, lambda count: count >= clients, CONNECT_SECONDS_MAX)


def peak_memory_mib(node):
    status = pathlib.Path(f"/proc/{node.process.pid}/status").read_text()
    return int(re.search(r"VmHWM:\s*(\d+)", status)[1]) // 1024


def measure(nodes, args):
    """Returns the figures by their names."""
    clients = len(nodes) * (args.clients // 2 * 2)
    began = time.monotonic()
    with contextlib.ExitStack() as stack:
        generators = [stack.enter_context(start_generator(nodes, args)) for _ in nodes]
        for generator in generators:
            stack.callback(generator.kill)
        wait_until_connected(nodes[0], generators, clients)
        connect_seconds = time.monotonic() - began
        results = [json.loads(generator.communicate()[0]) for generator in generators]
    return {
        "connected clients": clients,
        "seconds until all are connected": connect_seconds,
        "messages a second, in and out": sum(result["messages_per_second"] for result in results),
        "lost deliveries": sum(result["lost_deliveries"] for result in results),
        "latency p50 of the slowest generator, ms": max(result["latency_p50_us"] for result in results) / 1000,
        "latency p99 of the slowest generator, ms": max(result["latency_p99_us"] for result in results) / 1000,
        "peak memory of the largest node, MiB": max(map(peak_memory_mib, nodes)),
    }


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=9)
    parser.add_argument("--clients", type=int, default=18_000, help="of each node")
    parser.add_argument("--rate", type=int, default=1_800, help="messages that all clients together publish in a second")
    parser.add_argument("--warmup", type=int, default=45, help="seconds in which the other generators finish connecting")
    parser.add_argument("--seconds", type=int, default=45)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as folder:
        cluster = Cluster(folder, args.nodes)
        try:
            cluster.start()
            cluster.wait_for_preferred_leaders()
            figures = measure(cluster.nodes, args)
        finally:
            cluster.stop()
    print(f"| figure | {args.nodes} nodes |\n| --- | ---: |")
    for name, value in figures.items():
        print(f"| {name} | {value:,.0f} |")
    raise SystemExit(1 if figures["lost deliveries"] else 0)


if __name__ == "__main__":
    main()
