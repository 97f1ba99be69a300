"""Delivery by an integration while its target fails: retries, dead letters, memory, and the limit of its backlog."""

import pathlib
import re
import threading
import statistics
import time

import pytest
from broker import WAIT_SECONDS, call, until
from http_target import Answer, HttpTarget
from integration_api import FULL_SIZE, TIME_LIMIT, Integration, assert_arrive, load, node, numbers, publish, publish_all, running, running_cluster, sized, target

pytestmark = TIME_LIMIT


def test_one_refused_message_of_a_batch_is_a_dead_letter_and_can_be_sent_again(node, target, connect):
    reader = connect(broker=node)
    reader.subscribe("$dead_letter/out", 1)
    target.script = lambda request: Answer(400, b"no 37") if 37 in numbers(request) else 200
    out = Integration(node).to_http(target, batch={"messages_max": 100, "wait": "1m"})
    publish(node, range(100))
    assert_arrive(target, set(range(100)) - {37})
    assert len(numbers(target.requests[0])) == 100 and len(numbers(target)) == 99
    letter, first = reader.message(), next(one for one in target.requests[0].messages() if one["payload"] == "37")
    told = dict(letter.properties.UserProperty)
    assert (letter.payload, told["topic"], told["id"], told["status"]) == (b"37", "t/5", first["id"], "400")
    assert "400" in told["error"] and told["attempts"] == "1"
    assert out.wait_counts(delivered=99, dead_letter=1)["errors"][0]["body"] == "no 37"
    assert 'holdfast_integration_messages_total{integration="out",result="dead_letter"} 1' in node.get("/metrics")[2]
    target.script = lambda request: 200
    out.to_http(target).post("pause")
    assert out.post("dead_letters/retry", to="-1h") == {"retried": 0}
    assert out.post("dead_letters/retry") == {"retried": 1}
    node.restart()
    out.post("resume")
    assert target.wait_messages(100)[99] == first


def test_a_message_that_always_gets_500_is_a_dead_letter_after_20_attempts(node, target, connect):
    reader = connect(broker=node)
    reader.subscribe("$dead_letter/out", 1)
    target.script = lambda request: 500 if numbers(request) == [0] else 200
    Integration(node).to_http(target, **sized({}, {"retry": {"delay_max": "2s"}}))
    with load(node) as sent:
        attempts = int(dict(reader.inbox.get(timeout=WAIT_SECONDS).properties.UserProperty)["attempts"])
    assert_arrive(target, sent[1:])
    tried = [at for at, request in enumerate(target.requests) if numbers(request) == [0]]
    assert len(tried) == attempts >= 20 and (attempts == 20 or not FULL_SIZE)
    meanwhile = {request.json()["topic"] for request in target.requests[:tried[-1]] if request.status == 200}
    assert meanwhile == {f"t/{number}" for number in range(1, 8)}


def test_a_target_that_answers_401_costs_no_message(node, target):
    target.script = lambda request: 401
    out = Integration(node).to_http(target, attempts_max=2, **sized({}, {"retry": {}}))
    publish(node, range(40))
    # At full size the tenth probe comes after five minutes.
    status = out.wait(lambda status: sum(error["count"] for error in status["errors"]) >= 18 and status["oldest"])
    assert status["state"] == "misconfigured" and "401" in status["reason"] and status["next_attempt"]
    out.wait(lambda status: status["lag"]["messages"] == 40 and status["lag"]["seconds"] and status["lag"]["bytes"])
    target.script = lambda request: 200
    assert_arrive(target, range(40))
    assert out.wait_counts(delivered=40, dead_letter=0)["state"] == "running"


def test_a_slow_target_delays_neither_another_one_nor_a_subscriber(node, target, connect):
    done, count = threading.Event(), sized(400, 20_000)
    with HttpTarget(lambda request: [done.wait(sized(WAIT_SECONDS, 290)), 200][1]) as slow:
        Integration(node, "slow").to_http(slow, window=50, timeout="5m")
        Integration(node).to_http(target)
        reader = connect(broker=node)
        reader.subscribe("t/#", 1)
        publish(node, range(count))
        assert_arrive(target, range(count))
        assert len(set(reader.payloads(count))) == count
        assert until(lambda: slow.requests) and not slow.accepted
        done.set()
        assert_arrive(slow, range(count))


def memory(node):
    """Bytes of the process that are no file."""
    return int(re.search(r"RssAnon:\s+(\d+)", pathlib.Path(f"/proc/{node.process.pid}/status").read_text())[1]) << 10


def test_a_target_that_is_down_costs_disk_and_no_memory(tmp_path, target, holdfast_only):
    count, size, step = sized((1_200, 20_000, 100), (1_200_000, 100, 200))

    def measure():
        """Median memory of the last quarter, and the 99th percentile of the time until PUBACK, at 20,000 messages a second."""
        times, sizes, start = [], [], time.monotonic()
        for first in range(0, count, step):
            time.sleep(max(0, start + first / 20_000 - time.monotonic()))
            began = time.monotonic()
            publish(node, range(first, first + step), size=size)
            times.append(time.monotonic() - began)
            sizes.append(memory(node))
        return statistics.median(sizes[len(sizes) * 3 // 4:]), sorted(times)[len(times) * 99 // 100]

    with running(tmp_path, 'storage.memory = "64MiB"\n') as node:
        target.stop()
        # The first pass fills memtables and caches, which is no cost of the integration.
        before = FULL_SIZE and measure() and measure()
        out = Integration(node).to_http(target, batch={"messages_max": 1_000}, fields=["id", "topic", "payload"])
        after = measure()
        print(f"bytes of memory and p99: without {before}, with {after}")
        assert not before or after[0] < before[0] + (32 << 20)
        for _ in range(2):
            out.wait(lambda status: status["state"] == "retrying" and status["lag"]["messages"] == count)
            out.post("resume")
        unfinished = call(node, "GET", "clients/$integration%2Fout")[1]["inflight"]
        assert 0 < unfinished <= min(8_192, (16 << 20) // size + 1)
        target.start()
        assert_arrive(target, range(count))


def test_retention_cuts_a_backlog_above_its_limit_and_the_gap_is_counted(tmp_path, target, holdfast_only):
    size, limit = 1 << 16, sized(3 << 20, 1 << 30)
    count = sized(12 << 20, 4 << 30) // size
    with running(tmp_path, 'partitions = 1\nretention.bytes = "1MiB"\n') as node:
        out = Integration(node).to_http(target, backlog_max=limit, fields=["id"])
        out.post("pause")
        publish(node, range(count), size=size)
        first = lambda: call(node, "GET", "cluster")[1]["partitions"][0]["first_offset"]
        until(lambda: (count - first()) * size <= limit)
        status, lost = until(lambda: (out.status(), first()), lambda found: found[0]["messages"]["lost"] == found[1])
        assert [(gap["partition"], gap["from"], gap["to"]) for gap in status["gaps"]] == [(0, 0, lost)]
        until(lambda: str(node.get("/api/v1/health")[2]), lambda text: "beyond backlog_max" in text and "$integration/out" in text)
        # A worker may still have the removed messages in memory.
        node.restart()
        # The limit also counts the headers of records and entries.
        assert (count - lost) * (size + 128) > limit - (1 << 20)
        out.post("resume")
        out.wait_counts(lost=0, delivered=count - lost)
        assert sorted(int(one["id"].rsplit("-", 1)[1]) for one in target.messages()) == list(range(lost, count))


def test_retention_cuts_a_backlog_only_when_it_is_older_than_its_limit(tmp_path, target, holdfast_only):
    with running(tmp_path, 'partitions = 1\nretention.bytes = "1MiB"\n') as node:
        old = Integration(node, "old").to_http(target, backlog_age="1s", fields=["id"])
        old.post("pause")
        publish(node, range(48), size=1 << 16)
        young = Integration(node, "young").to_http(target, backlog_age="1h", fields=["id"])
        young.post("pause")
        publish(node, range(48), size=1 << 16)
        until(lambda: call(node, "GET", "cluster")[1]["partitions"][0]["first_offset"] >= 48)
        old.wait(lambda status: status["messages"]["lost"] == 48)
        # A worker may still have the removed messages in memory.
        node.restart()
        for integration in (old, young):
            integration.post("resume")
            integration.wait_counts(delivered=48, lost=0)


def test_an_integration_holds_only_the_messages_that_it_matches(tmp_path, target, connect, holdfast_only):
    def oldest_offsets():
        return [partition["first_offset"] for partition in call(nodes[1], "GET", "cluster")[1]["partitions"]]

    with running_cluster(tmp_path, lambda _: 'retention.bytes = "1MiB"\n') as nodes:
        until(lambda: call(nodes[1], "GET", "cluster")[1]["feature_level"] >= 18)
        out = Integration(nodes[1]).to_http(target)
        out.post("pause")
        publish(nodes[1], range(40))
        device = connect(broker=nodes[1])
        device.publish("t/0", b"40", 0)
        device.publish("other", b"", 1)
        publish_all(nodes[2], ((f"camera/{number}", bytes(1 << 16)) for number in range(300)))
        until(oldest_offsets, lambda offsets: min(offsets) > 41)
        holders = until(lambda: call(nodes[1], "GET", "retention")[1]["holders"])
        assert [holder["name"] for holder in holders] == ["$integration/out"]
        # A worker may still have the removed messages in memory.
        for node in nodes.values():
            node.restart()
        until(lambda: call(nodes[1], "POST", f"{out.path}/resume", {})[0] < 300)
        assert_arrive(target, range(41))
        assert out.status()["messages"]["lost"] == 0


@pytest.mark.parametrize("order_by, at_once", [("topic", {0, 1, 2}), ("client", {0, 3}), ("partition", {0}), ("none", set(range(6)))])
def test_only_the_first_message_of_each_ordering_key_is_under_way(tmp_path, target, connect, holdfast_only, order_by, at_once):
    answer = threading.Event()
    target.script = lambda request: answer.wait(WAIT_SECONDS) and 200
    with running(tmp_path, "partitions = 1\n") as node:
        out = Integration(node).to_http(target, order_by=order_by, timeout="5m")
        clients = [connect(client_id, node) for client_id in "ab"]
        for number in range(6):
            clients[number // 3].publish(f"t/{number % 3}", str(number), 1)
        until(lambda: call(node, "GET", "clients/$integration%2Fout")[1]["inflight"] == 6 and len(target.requests) >= len(at_once))
        assert {numbers(request)[0] for request in target.requests} == at_once
        answer.set()
        out.wait_counts(delivered=6)
    key = {"topic": lambda n: n % 3, "client": lambda n: n // 3, "partition": lambda n: 0, "none": lambda n: n}[order_by]
    assert sorted(numbers(target), key=key) == sorted(range(6), key=key)


def test_a_dead_letter_can_hold_the_integration_until_it_is_skipped(node, target):
    target.script = lambda request: 422 if numbers(request) == [2] else 200
    out = Integration(node).to_http(target, dead_letter="stop")
    publish(node, range(5), topics=1)
    oldest = out.wait(lambda status: status["state"] == "misconfigured" and (status["oldest"] or {}).get("offset") == 2)["oldest"]
    assert numbers(target) == [0, 1]
    assert call(node, "POST", "integrations/out/skip", {**oldest, "offset": 0})[0] == 409
    out.post("skip", **oldest)
    assert_arrive(target, [0, 1, 3, 4])
    out.wait_counts(delivered=4, skipped=1, dead_letter=0)
    assert call(node, "GET", "audit")[1]["items"][0]["changes"][1]["name"] == f"out/skip/{oldest['partition']}/2"


def test_dead_letters_do_not_multiply_and_expired_messages_are_not_sent(node, target, connect):
    target.script = lambda request: 503
    out = Integration(node).to_http(target, topics=["t/#", "$dead_letter/#"])
    dropping = Integration(node, "dropping").to_http(target, dead_letter="drop")
    connect(broker=node).publish("t/a", "1", 1, MessageExpiryInterval=4)
    out.wait_counts(expired=1)
    dropping.wait_counts(expired=1)
    target.script = lambda request: 400
    publish(node, [2])
    out.wait_counts(dead_letter=2)
    dropping.wait_counts(dead_letter=1)
    assert [one["topic"] for one in call(node, "GET", "messages?filter=$dead_letter/%23")[1]["items"]] == ["$dead_letter/out"]


def test_a_reply_does_not_come_back_to_its_integration(node, target, connect):
    target.script = lambda request: Answer(200, b"-1")
    Integration(node).to_http(target, reply={"topic": "t/0", "qos": 1})
    reader = connect(broker=node)
    reader.subscribe("t/0", 1)
    for number in range(3):
        publish(node, [number], topics=1)
        assert reader.payloads(2) == [str(number), "-1"]
    assert numbers(target) == [0, 1, 2]


def test_more_messages_than_packet_identifiers_pass_one_that_stays_unfinished(node, target, connect):
    target.script = lambda request: 500 if b'"t/stuck"' in request.body else 200
    out = Integration(node).to_http(target, batch={"messages_max": 2_000}, fields=["topic"], retry={"delay": "1h", "delay_max": "1h"})
    connect(broker=node).publish("t/stuck", "", 1)
    out.wait_state("retrying")
    publish(node, range(70_000))
    out.wait(lambda status: status["messages"]["delivered"] == 70_000 and status["lag"]["messages"] == 1)
    target.script = lambda request: 200
    out.post("resume")
    assert target.wait_messages(70_001)[70_000:] == [{"topic": "t/stuck"}]


def test_bad_messages_whose_topics_fill_the_window_stop_nothing(node, target):
    target.script = lambda request: 500 if numbers(request)[0] < 2 else 200
    out = Integration(node).to_http(target, window=10)
    publish(node, range(300), topics=3)
    assert_arrive(target, range(2, 300))
    out.wait_counts(dead_letter=2)


@pytest.mark.parametrize("failure, order_by", [(502, "topic"), (403, "none"), ("reset", "partition"), ("timeout", "topic")])
def test_a_message_that_looks_like_an_outage_is_a_dead_letter_and_stops_nothing(node, target, connect, failure, order_by):
    def script(request):
        if numbers(request) != [0]:
            return 200
        if failure == "timeout":
            done.wait(WAIT_SECONDS)
        return failure if isinstance(failure, int) else None

    target.script, done, reader = script, threading.Event(), connect(broker=node)
    reader.subscribe("$dead_letter/out", 1)
    settings = {"timeout": "2s", "attempts_max": 2} if failure == "timeout" else {}
    out = Integration(node).to_http(target, window=10, order_by=order_by, **settings)
    with load(node) as sent:
        assert reader.inbox.get(timeout=WAIT_SECONDS).payload == b"0"
    done.set()
    out.wait_counts(delivered=len(sent) - 1, dead_letter=1)
    if order_by != "none":
        assert_arrive(target, sent[1:])


@pytest.mark.parametrize("order_by", ["topic", "client"])
def test_a_url_that_is_down_costs_no_message_while_another_one_works(node, target, connect, order_by):
    target.script = lambda request: 502 if request.path == "/0" else 200
    out = Integration(node).to_http(target, url=target.url + "/${topic.2}", attempts_max=2, order_by=order_by)
    client = connect(broker=node)
    for number in range(20):
        client.publish(f"t/{number % 2}", str(number), 1)
    until(lambda: sum(request.status == 502 for request in target.requests) > 40)
    out.post("pause")
    # The target may still have to read a request of the paused run.
    paused = target.requests[-1].headers["holdfast-epoch"]
    target.script = lambda request: 502 if (request.path, request.headers["holdfast-epoch"]) == ("/0", paused) else 200
    out.post("resume")
    assert_arrive(target, range(20))
    out.wait_counts(dead_letter=0)


def test_the_status_names_a_message_that_always_gets_503(node, target):
    target.script = lambda request: 503 if numbers(request) == [0] else 200
    out = Integration(node).to_http(target)
    with load(node) as sent:
        found = until(lambda: re.search(r"partition (\d+), offset (\d+) can be skipped", out.status()["reason"] or ""))
    out.post("skip", partition=int(found[1]), offset=int(found[2]))
    assert_arrive(target, sent[1:])
