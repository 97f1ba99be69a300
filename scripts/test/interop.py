#!/usr/bin/env python3
"""Tests all features of third-party clients over each transport, with one node and with three, and writes the table of
docs/internals/conformance.md. Run it through scripts/env.sh.

    scripts/test/interop.py [CLIENT...]    with names, only prints
"""

import concurrent.futures
import pathlib
import sys
import tempfile

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path[:0] = [str(ROOT / "node/tests/clients/helpers"), str(ROOT / "node/tests/interop")]

from cluster import Cluster  # noqa: E402
from conformance import PAGE, replace, table  # noqa: E402
from matrix import CLIENTS, FEATURES, TRANSPORTS, VERSIONS, attempt, open_listeners, place  # noqa: E402

AT_ONCE = 8


def run(nodes, ca, clients):
    """The results of all features, by client, version and transport."""
    places = {transport: [place(node, transport, ca) for node in nodes] for transport in TRANSPORTS}
    with concurrent.futures.ThreadPoolExecutor(AT_ONCE) as pool:
        tries = {(client.name, VERSIONS[version], transport.name):
                 [pool.submit(attempt, client, version, places[transport], feature) for feature in FEATURES]
                 for client in clients for version in client.versions for transport in client.transports}
        results = {key: [one.result() for one in features] for key, features in tries.items()}
    # What a client does not speak cannot be tried.
    missing = {(client.name, VERSIONS[version], transport.name): ["-"] * len(FEATURES)
               for client in clients for version in client.versions for transport in TRANSPORTS
               if transport not in client.transports}
    return results | missing


def join(rows, column):
    """Makes one row of those that differ in this column alone."""
    joined = {}
    for row in rows:
        joined.setdefault((*row[:column], *row[column + 1:]), []).append(row[column])
    return [[*key[:column], ", ".join(values), *key[column:]] for key, values in joined.items()]


def main():
    clients = [client for client in CLIENTS if len(sys.argv) == 1 or client.name in sys.argv[1:]]
    rows = []
    for count in (1, 3):
        with tempfile.TemporaryDirectory() as folder:
            cluster = Cluster(folder, count)
            ca = open_listeners(cluster.nodes, folder)
            cluster.start()
            try:
                cluster.wait_for_preferred_leaders()
                rows += [[*key, str(count), *results] for key, results in run(cluster.nodes, ca, clients).items()]
            finally:
                cluster.stop()
    for column in (3, 2, 1):
        rows = join(rows, column)
    order = [client.name for client in clients]
    rows.sort(key=lambda row: order.index(row[0]))
    lines = table(["client", "MQTT", "transport", "nodes", *FEATURES], rows)
    print("\n".join(lines))
    if len(clients) == len(CLIENTS):
        PAGE.write_text(replace(PAGE.read_text(), "clients", lines))
    return any("**no**" in line for line in lines)


if __name__ == "__main__":
    sys.exit(main())
