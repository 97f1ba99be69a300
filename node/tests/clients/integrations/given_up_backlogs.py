"""An integration that gives up a backlog leaves an event, and the seek in that event brings the backlog back."""

import json
import os
import re
import shlex
import signal

import pytest
from access_api import put
from broker import call, holdfast, until
from integration_api import QUICK_RETRY, TIME_LIMIT, Integration, publish_all, running, running_cluster, target

__all__ = ["target"]
pytestmark = [pytest.mark.usefixtures("holdfast_only"), TIME_LIMIT]
READS_ALL = {"rules": [{"allow": "subscribe", "topic": "#"}]}
READS_A_PART = {"rules": READS_ALL["rules"] + [{"deny": "subscribe", "topic": f"erp/{level}/order"} for level in range(7)]}


def command(node, *arguments):
    return holdfast(*map(str, arguments), "--http", node.http)


def events(node, name):
    items = call(node, "GET", "cluster/events")[1]["items"]
    return [one["detail"] for one in items if one["kind"] == "backlog_given_up" and one["client_id"] == f"$integration/{name}"]


def run_printed_seek(node, name):
    command(node, *shlex.split(re.search(rf"`holdfast (integration seek {name} [^`]+)`", command(node, "events"))[1]))


def settings(target, name, **changes):
    url = f"{target.url}/{name}"
    return {"kind": "http", "url": url, "topics": ["erp/+/order"], "retry": QUICK_RETRY, "window": 16} | changes


def order(node, numbers):
    publish_all(node, ((f"erp/{number % 8}/order", b"%d" % number) for number in numbers))


def arrived(target, name):
    return {int(request.json()["payload"]) for request in list(target.accepted) if request.path == f"/{name}"}


def wait_for_level(node):
    until(lambda: call(node, "GET", "cluster")[1]["feature_level"] >= 17)


def test_a_mistyped_filter_in_an_apply_is_an_event_on_every_node_and_outlasts_the_one_that_took_it(tmp_path, target):
    def apply(topic):
        file = tmp_path / "cluster.json"
        file.write_text(json.dumps({"integrations": {"erp": settings(target, "erp", topics=[topic])}}))
        command(nodes[1], "apply", file, "--yes")

    with running_cluster(tmp_path) as nodes:
        wait_for_level(nodes[1])
        apply("erp/+/order")
        erp = Integration(nodes[2], "erp")
        erp.wait_state("running")
        target.script = lambda request: 503
        order(nodes[3], range(300))
        erp.wait(lambda status: status["lag"]["messages"] == 300)
        # The 16 unfinished ones are still sent, once the session has committed them.
        mistyped = settings(target, "erp", topics=["erp/+/orders"])
        mistake = {"request": {"method": "PUT", "path": "integrations/erp", "body": mistyped}}
        until(lambda: call(nodes[2], "POST", "harm", mistake)[1]["messages"], lambda count: count == 284)
        apply("erp/+/orders")
        target.script = lambda request: 200
        order(nodes[3], range(300, 320))
        erp.wait(lambda status: not status["lag"]["messages"])
        nodes[1].kill()
        (event,) = until(lambda: events(nodes[2], "erp"))
        assert "gave up a backlog of 284 messages, because its topic filters changed" in event
        assert until(lambda: events(nodes[3], "erp")) == [event]
        until(lambda: call(nodes[2], "GET", "integrations/erp/status")[1].get("state") == "running")
        until(lambda: not call(nodes[2], "PUT", "integrations/erp", settings(target, "erp"))[0] >= 300)
        assert len(arrived(target, "erp")) == 16
        until(lambda: call(nodes[3], "POST", "integrations/erp/resume", {})[0] < 300)
        command(nodes[3], *shlex.split(re.search("`holdfast ([^`]+)`", event)[1]))
        until(lambda: arrived(target, "erp") == set(range(320)))


def test_each_way_to_give_up_a_backlog_leaves_a_seek_that_brings_it_back(tmp_path, target):
    def save(name, **changes):
        Integration(node, name).put(**settings(target, name, **changes))

    def set_from_file(name, **changes):
        (tmp_path / "one.json").write_text(json.dumps(settings(target, name, **changes)))
        command(node, "integration", "set", name, tmp_path / "one.json", "--yes")

    def write_file(topic):
        file.write_text(f'kind = "http"\nurl = "{target.url}/filed"\ntopics = ["{topic}"]\n')
        node.process.send_signal(signal.SIGHUP)
        until(lambda: call(node, "GET", "integrations/filed")[1].get("topics") == [topic])

    def prune():
        kept = json.loads(command(node, "export", "--json"))["integrations"]
        del kept["pruned"]
        (tmp_path / "kept.json").write_text(json.dumps({"integrations": kept}))
        command(node, "apply", tmp_path / "kept.json", "--prune", "--yes")

    file = tmp_path / "files/filed.toml"
    file.parent.mkdir()
    # The cause in the event, the change, and what undoes it.
    ways = {
        "set": ("its topic filters changed", lambda: set_from_file("set", topics=["erp/1/order"]), lambda: set_from_file("set")),
        "when": ("its `when` changed", lambda: save("when", when="qos == 2"), lambda: save("when")),
        "given": ("its role changed", lambda: save("given", role="part"), lambda: save("given")),
        "ruled": ("its role changed", lambda: put(node, "roles/own", READS_A_PART), lambda: put(node, "roles/own", READS_ALL)),
        "sought": ("a seek passed it", lambda: command(node, "integration", "seek", "sought", "now"), lambda: None),
        "removed": ("it was removed", lambda: command(node, "integration", "remove", "removed", "--yes"),
                    lambda: save("removed")),
        "pruned": ("it was removed", prune, lambda: save("pruned")),
        "filed": ("its topic filters changed", lambda: write_file("erp/+/orders"), lambda: write_file("erp/+/order")),
    }
    with running(tmp_path, f'partitions = 4\nintegrations.dir = "{file.parent}"\n') as node:
        wait_for_level(node)
        order(node, range(100, 110))
        put(node, "roles/own", READS_ALL)
        put(node, "roles/part", READS_A_PART)
        write_file("erp/+/order")
        for name in [*ways.keys() - {"filed"}, "harmless", "limited"]:
            save(name, **({"role": "own"} if name == "ruled" else {}))
        for name in [*ways, "harmless", "limited"]:
            Integration(node, name).post("pause")
        save("harmless", topics=["erp/+/orders"])
        save("harmless")
        order(node, range(40))

        save("harmless", topics=["erp/#"], role="own", backlog_max="1GiB", window=7)
        Integration(node, "harmless").post("seek", to="earliest")
        assert events(node, "harmless") == []
        save("harmless", topics=["erp/#"])
        save("limited", backlog_max=100)
        assert "its backlog of 40 messages, because `backlog_max` was lowered" in events(node, "limited")[0]

        for name, (cause, change, undo) in ways.items():
            change()
            (event,) = events(node, name)
            # One of the eight topics is still selected.
            lost = 35 if name in ("set", "given", "ruled") else 40
            assert f"Integration {name} gave up a backlog of {lost} messages, because {cause}." in event
            until(lambda event=event: any(event in line for line in node.lines))
            if cause != "it was removed":
                Integration(node, name).post("resume")
                Integration(node, name).wait(lambda status: status["state"] == "running" and not status["lag"]["messages"])
            undo()
            assert len(arrived(target, name)) <= 5, name
            run_printed_seek(node, name)
            until(lambda name=name: arrived(target, name) == set(range(40)))
        before = events(node, "removed")
        node.restart()
        assert until(lambda: events(node, "removed")) == before


def test_the_correction_of_a_mistyped_filter_leaves_no_second_event(tmp_path, target):
    with running(tmp_path) as node:
        wait_for_level(node)
        erp = Integration(node, "erp").put(**settings(target, "erp"))
        erp.post("pause")
        erp.wait_state("paused")
        order(node, range(40))
        erp.put(**settings(target, "erp", topics=["erp/+/orders"]))
        (event,) = events(node, "erp")
        order(node, range(40, 50))
        erp.put(**settings(target, "erp"))
        assert events(node, "erp") == [event]


def test_a_seek_to_deleted_messages_names_the_position_of_the_rest(tmp_path, target):
    with running(tmp_path, 'partitions = 1\nretention.bytes = "1MiB"\n') as node:
        wait_for_level(node)
        erp = Integration(node, "erp").put(**settings(target, "erp"))
        erp.post("pause")
        publish_all(node, [("erp/1/order", os.urandom(16_000)) for _ in range(400)])
        erp.post("seek", to="now")
        position = re.search(r"seek erp 0:(\d+)`", events(node, "erp")[0])[1]
        until(lambda: call(node, "GET", "cluster")[1]["partitions"][0]["first_offset"] > int(position))
        status, refusal = call(node, "POST", "integrations/erp/seek", {"to": {"0": int(position)}})
        assert status == 400
        rest = re.search(r"the rest of these messages begins at (\S+)", refusal["detail"])[1]
        command(node, "integration", "seek", "erp", rest)
