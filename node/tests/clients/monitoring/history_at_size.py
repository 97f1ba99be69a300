"""Pages of a node with many sessions and messages, and live delivery while twenty readers page through the history.

It checks the answers. `./just bench at-size` sets HISTORY_SESSIONS and HISTORY_MESSAGES, and prints the times.
"""

import concurrent.futures
import http.client
import json
import multiprocessing
import os
import socket
import statistics
import struct
import time

import pytest
import raw as mqtt

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(1800)]
IS_TIMED = "HISTORY_MESSAGES" in os.environ
SESSIONS = int(os.environ.get("HISTORY_SESSIONS", 1_000))
MESSAGES = int(os.environ.get("HISTORY_MESSAGES", 50_000))
BATCH, NEEDLES, READERS = 500, 10, 20
LISTS = ["clients", "clients?order=backlog", "clients?user=nobody", "clients?prefix=device-0009", "clients/device-000007",
         "clients/device-000007/subscriptions", "clients/device-000007/events", "clients/device-000007/rates",
         "clients/device-000007/trace?topic=site/7/depth", "subscriptions", "subscriptions?topic=site/999/depth", "retained",
         "shared_subscriptions", "topics", "topics?under=site&order=messages", "health", "cluster", "cluster/events", "rates",
         "messages?from=first", "messages?from=-5s", "messages/3/1000", "messages/density"]
# Searches of the whole log, and the number of their hits.
SEARCHES = {"filter=site/%2B/alarm": NEEDLES, "filter=site/7/depth": MESSAGES // SESSIONS, "contains=needle": NEEDLES,
            "client_id=nobody": 0}


def fill(node):
    for first in range(0, SESSIONS, 200):
        hellos = (mqtt.connect(f"device-{number:06}", clean=False) + mqtt.subscribe(f"site/{number}/#", 1)
                  for number in range(first, first + 200))
        for device in [mqtt.Raw(node).send(hello) for hello in hellos]:
            device.expect(mqtt.CONNACK)
            device.expect(mqtt.SUBACK)
            # A reset leaves no port in TIME_WAIT.
            device.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            device.close()
    batches = [b"".join(mqtt.publish(f"site/{number}/depth", b"%064d" % number, 1, 1 + number % 60_000)
                        for number in range(first, first + BATCH)) for first in range(0, SESSIONS, BATCH)]
    publisher = connected(node, "publisher")
    for number in range(MESSAGES // BATCH):
        assert publisher.send(batches[number % len(batches)])._take(4 * BATCH)
        if number % (MESSAGES // BATCH // NEEDLES) == 0:
            publisher.publish(f"site/{number}/alarm", b"needle")
    publisher.close()


def connected(node, client_id):
    client = mqtt.Raw(node).send(mqtt.connect(client_id, keep_alive=0))
    client.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    client.socket.settimeout(60)
    client.expect(mqtt.CONNACK)
    return client


def timed(connection, path):
    began = time.perf_counter()
    connection.request("GET", "/api/v1/" + path)
    answer = connection.getresponse()
    body, ms = answer.read(), (time.perf_counter() - began) * 1_000
    assert answer.status == 200, (path, body)
    return json.loads(body), ms


def pages(address, query):
    connection, cursor = http.client.HTTPConnection(address), ""
    while cursor is not None:
        page, ms = timed(connection, f"messages?from=first&{query}{cursor}")
        cursor = page["next_cursor"] and "&cursor=" + page["next_cursor"]
        yield page["items"], ms
    connection.close()


def read_history(address, started, stop):
    """Twenty readers without pauses. They have the lowest priority, because real ones run on other machines."""
    os.sched_setscheduler(0, os.SCHED_IDLE if IS_TIMED else os.SCHED_OTHER, os.sched_param(0))

    def read(number):
        while True:
            for _ in pages(address, ["filter=%23", *SEARCHES][number % 5]):
                started.set()
                if stop.is_set():
                    return

    with concurrent.futures.ThreadPoolExecutor(READERS) as pool:
        list(pool.map(read, range(READERS)))


def delivery_times(publisher, subscriber):
    for number in range(1_000 if IS_TIMED else 20):
        began = time.perf_counter()
        publisher.send(mqtt.publish("live", b"%d" % number, 1, 1))
        message = subscriber.message()
        yield (time.perf_counter() - began) * 1_000
        assert message.payload == b"%d" % number
        subscriber.acknowledge(mqtt.PUBACK, message.packet_id)
        publisher.expect(mqtt.PUBACK)
        time.sleep(0.002)


def test_pages_are_fast_and_readers_do_not_delay_live_messages(own):
    fill(own)
    connection = http.client.HTTPConnection(own.http)
    times = {path: [timed(connection, path)[1] for _ in range(5)] for path in LISTS}
    for query, hits in SEARCHES.items():
        found, times[query] = zip(*pages(own.http, query))
        items = [item for page in found for item in page]
        assert len(items) == len({item["position"] for item in items}) == hits, query
        assert items == sorted(items, key=lambda item: item["time"])
    # The searches can take longer than the node keeps an idle connection. The next request opens a new one.
    connection.close()
    # The name of a publisher is found among all sessions.
    for client_id in ["a", "m", "z"]:
        publisher = connected(own, client_id).publish("named")
        assert timed(connection, "clients/device-000007/trace?topic=named")[0]["client_id"] == client_id
        publisher.close()
    for path, each in times.items():
        print(f"{len(each):4} pages, median {statistics.median(each):6.1f} ms, slowest {max(each):6.1f} ms: {path}")

    live = connected(own, "publisher"), connected(own, "subscriber").subscribe("live", 1)
    alone, beside, processes = [], [], multiprocessing.get_context("spawn")
    for _ in range(3 if IS_TIMED else 1):
        alone += delivery_times(*live)
        started, stop = processes.Event(), processes.Event()
        readers = processes.Process(target=read_history, args=(own.http, started, stop))
        readers.start()
        try:
            assert started.wait(120)
            beside += delivery_times(*live)
        finally:
            stop.set()
            readers.join()
        assert readers.exitcode == 0
    alone, beside = (statistics.quantiles(each, n=100) for each in (alone, beside))
    print(f"live delivery, median and p99: {alone[49]:.2f} and {alone[98]:.2f} ms; with readers {beside[49]:.2f} and {beside[98]:.2f} ms")
