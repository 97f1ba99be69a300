"""Readers that must write before they release the log, when their own backlog has filled the disk."""

import base64
import concurrent.futures
import random
import time

import pytest
import raw as mqtt
from access_api import enter, findings
from broker import call, holdfast, until
from http_target import Answer, HttpTarget
from integration_api import Integration, publish_all, running, running_cluster
from integration_republish import save

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(400)]
MIB = 1 << 20
LIMIT = 12 * MIB
SMALL = "workers = 1\npartitions = 4\nsession_groups = 2\n"
# The log is compressed, so the text is random.
PAYLOAD = b'{"copies": [1, 2, 3, 4], "text": "%s"}' % base64.b64encode(random.Random(1).randbytes(96 << 10))
COUNT = LIMIT // len(PAYLOAD) + 1
# Any full disk takes 16 MiB of dead letters and replies. The rest of the backlog must still fill it.
LARGE_COUNT = COUNT + 16 * MIB // len(PAYLOAD)
SMALL_COUNT = 22_000
HEALING_SECONDS = 180


def fill(count, *nodes):
    """Stores a backlog, and then sets the limit. With an earlier limit, garbage would decide how much is accepted."""
    publish_all(nodes[0], ((f"t/{number % 16}", PAYLOAD) for number in range(count)))
    limit_disks(*nodes)


def limit_disks(*nodes):
    for node in nodes:
        node.stop()
        node.config += f"storage.bytes_max = {LIMIT}\n"
    with concurrent.futures.ThreadPoolExecutor() as pool:
        list(pool.map(lambda node: node.start(), nodes))
    until(lambda: not is_accepted(nodes[0]))


def is_accepted(node):
    return call(node, "POST", "publish", {"topic": "probe"})[0] == 204


def slowly_until(ask, is_good=bool):
    """Retention takes several rounds, and the nodes of all cases need the CPU meanwhile."""
    until(lambda: time.sleep(0.5) or ask(), is_good, HEALING_SECONDS)


def heal(node):
    slowly_until(lambda: is_accepted(node))


def advice(node, text):
    return until(lambda: findings(node).get("disk_full", {}).get("advice", ""), lambda found: text in found)


def work_off(integration, result, count, *other_nodes, meanwhile=lambda: None):
    node = integration.node
    integration.post("pause")
    fill(count, node, *other_nodes)
    text = advice(node, "is paused")
    assert "Integration out holds back" in text and "resume" in text and "absent sessions" not in text
    integration.post("resume")

    def is_done(status):
        return status.get("messages", {}).get(result, 0) >= count and not status["lag"]["bytes"]

    slowly_until(lambda: meanwhile() or call(node, "GET", f"{integration.path}/status")[1], is_done)
    meanwhile()
    heal(node)
    assert integration.status()["messages"]["lost"] == 0


def discard(node, path):
    """Dead letters are owed, so they would only take the place of their messages."""
    call(node, "POST", f"{path}/discard", {})


def outputs(directory):
    with running(directory, SMALL) as node:
        work_off(save(node, "out", "t/#", "copy/${topic.2}"), "delivered", COUNT)


def outputs_of_three_nodes(directory):
    with running_cluster(directory, lambda _: "workers = 1\n") as nodes:
        until(lambda: call(nodes[1], "GET", "cluster")[1]["feature_level"] >= 15)
        work_off(save(nodes[1], "out", "t/#", "copy/${topic.2}"), "delivered", COUNT, nodes[2], nodes[3])


def outputs_of_small_messages(directory):
    """Its window is full of them, so each commit of that window is large."""
    with running(directory, SMALL) as node:
        integration = save(node, "out", "t/#", "copy/${topic.2}")
        integration.post("pause")
        publish_all(node, ((f"t/{number % 16}", random.Random(number).randbytes(600)) for number in range(SMALL_COUNT)))
        limit_disks(node)
        integration.post("resume")
        slowly_until(integration.status, lambda status: status["messages"]["delivered"] >= SMALL_COUNT)
        heal(node)


def replies(directory):
    with running(directory, SMALL) as node, HttpTarget(lambda _: Answer(200, PAYLOAD)) as target:
        work_off(Integration(node).to_http(target, format="raw", reply={"topic": "reply", "qos": 1}), "delivered", LARGE_COUNT)


def dead_letters(directory):
    with running(directory, SMALL) as node, HttpTarget() as target:
        out = Integration(node).to_http(target, url=target.url + "/${payload.missing}")
        work_off(out, "dead_letter", LARGE_COUNT, meanwhile=lambda: discard(node, "integrations/out/dead_letters"))


def dead_letters_of_a_share(directory):
    with running(directory, SMALL) as node:
        holdfast("shared", "set", "jobs", "--attempts-max", "1", "--http", node.http)
        enter(node, "member", durable=True).subscribe("$share/jobs/t/#", 1).send(mqtt.packet(0xE0, b"")).end()
        fill(LARGE_COUNT, node)
        member = enter(node, "member", durable=True)
        member.socket.settimeout(HEALING_SECONDS)
        for _ in range(LARGE_COUNT):
            member.send(mqtt.packet(mqtt.PUBACK << 4, member.message().packet_id.to_bytes(2, "big") + b"\x80"))
            discard(node, "shared_dead_letters/jobs")
        slowly_until(lambda: discard(node, "shared_dead_letters/jobs") or is_accepted(node))


def larger_outputs(directory):
    with running(directory, SMALL) as node:
        integration = save(node, "out", "t/#", "copy/${topic.2}/${index}", {"value": "payload"}, each="${payload.copies}")
        integration.post("pause")
        fill(COUNT, node)
        # So small a store has 8 MiB of headroom. One entry may pass its end.
        ceiling = call(node, "GET", "cluster")[1]["nodes"][0]["stored_bytes"] + 8 * MIB + 2 * MIB
        integration.post("resume")
        text = advice(node, "larger than their sources")
        assert "Integration out holds back" in text and "seek past it" in text and "absent sessions" not in text
        # At least two rounds of retention.
        for _ in range(25):
            # Files would be no measure, because their rewrites need more space for a moment.
            assert call(node, "GET", "cluster")[1]["nodes"][0]["storage"]["message_bytes"] < ceiling
            time.sleep(1)
        assert 0 < integration.status()["messages"]["delivered"] < COUNT
        integration.post("seek", to="now")
        heal(node)


CASES = [
    outputs, outputs_of_three_nodes, outputs_of_small_messages, replies, dead_letters, dead_letters_of_a_share, larger_outputs,
]


@pytest.fixture(scope="module")
def results(request, tmp_path_factory):
    """The chosen cases run at the same time, because each mostly waits for retention."""
    cases = [item.callspec.params["case"] for item in request.session.items if item.module is request.module]
    with concurrent.futures.ThreadPoolExecutor(len(cases)) as pool:
        yield {case: pool.submit(case, tmp_path_factory.mktemp(case.__name__)) for case in cases}


@pytest.mark.parametrize("case", CASES)
def test_a_reader_frees_the_disk_or_the_health_names_it(results, case):
    results[case].result()
