"""Members of a shared subscription hang, crash, refuse and leave, on three nodes."""

import collections
import contextlib
import itertools
import json
import socket
import threading
import time

import pytest
import raw as mqtt
from access_api import add_user, attempt, enter, metric
from broker import call, holdfast, until
from integration_api import publish_all
from tab import Tab, chromium

from cluster import Cluster

pytestmark = [pytest.mark.usefixtures("holdfast_only"), pytest.mark.timeout(240)]
Delivery = collections.namedtuple("Delivery", "member payload time")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("queues"))
    for node in cluster.nodes:
        node.config = 'workers = 2\npartitions = 3\nsession_groups = 2\nmqtt.shared_strategies = ["keyed=hash_clientid"]\n'
    try:
        cluster.start()
        cluster.wait_for_preferred_leaders()
        yield cluster
    finally:
        cluster.stop()


@pytest.fixture
def queue(cluster, name):
    queue = Queue(cluster.nodes, name)
    yield queue
    queue.stop()


class Queue:
    """A shared subscription. Its workers crash on a job named `crash`, hang on `hang`, and come back at once."""

    def __init__(self, nodes, name):
        self.nodes = nodes
        self.name = name
        self.share = name
        self.deliveries = []
        self.done = []
        self.is_broken = lambda member: False
        self.is_running = True
        self.clients = {}
        self.threads = []

    @property
    def filter(self):
        return f"$share/{self.share}/{self.name}/#"

    def command(self, *words):
        return holdfast("shared", *words, "--http", self.nodes[0].http)

    def join(self, number, qos=1, durable=True):
        client = enter(self.nodes[number % len(self.nodes)], f"{self.name}-{number}", durable=durable)
        self.clients[number] = client
        return client.subscribe(self.filter, qos)

    def start(self, *numbers):
        for number in numbers:
            self.threads.append(threading.Thread(target=self.work, args=(number, self.join(number)), daemon=True))
            self.threads[-1].start()

    def resume(self, number):
        client = self.clients[number] = enter(self.nodes[0], f"{self.name}-{number}", durable=True)
        self.threads.append(threading.Thread(target=self.work, args=(number, client), daemon=True))
        self.threads[-1].start()

    def work(self, number, client):
        for node in itertools.cycle(self.nodes):
            with contextlib.suppress(OSError):
                self.serve(number, client)
            client.close()
            if not self.is_running:
                return
            # Below the limit on connects of one client id.
            time.sleep(0.25)
            with contextlib.suppress(OSError, AssertionError):
                client = self.clients[number] = attempt(node, f"{self.name}-{number}", durable=True)[0]

    def serve(self, number, client):
        client.socket.settimeout(None)
        hangs = False
        while self.is_running and (packet := client.receive()) and packet[0] == mqtt.PUBLISH:
            if hangs:
                continue
            job = mqtt.message(*packet[1:], 5)
            self.deliveries.append(Delivery(number, job.payload, time.monotonic()))
            if job.payload == b"crash" or self.is_broken(number):
                return
            if not (hangs := job.payload == b"hang"):
                self.done.append(job.payload)
                client.acknowledge(mqtt.PUBACK, job.packet_id)

    def stop(self):
        self.is_running = False
        for client in self.clients.values():
            with contextlib.suppress(OSError):
                client.socket.shutdown(socket.SHUT_RDWR)
        for thread in self.threads:
            thread.join()
        call(
            self.nodes[0],
            "POST",
            "disconnect",
            {"client_ids": [f"{self.name}-{number}" for number in self.clients], "forget": True},
        )

    def publish(self, jobs, publisher=""):
        """Publishes in one burst, each job to a topic of its own. Returns the payloads."""
        payloads = [str(job).encode() for job in jobs]
        client = enter(self.nodes[0], publisher)
        client.send(
            b"".join(
                mqtt.publish(f"{self.name}/{payload.decode()}", payload, 1, at, version=5)
                for at, payload in enumerate(payloads, 1)
            )
        )
        for _ in payloads:
            client.expect(mqtt.PUBACK)
        client.send(b"\xe0\0").end()
        return payloads

    def await_done(self, payloads):
        until(lambda: set(payloads) - set(self.done), lambda left: not left)

    def attempts(self, payload):
        return [delivery for delivery in self.deliveries if delivery.payload == payload]

    def status(self):
        return next(
            share
            for share in call(self.nodes[0], "GET", "shared_subscriptions")[1]["items"]
            if share["filter"] == f"{self.name}/#"
        )

    def dead_letters(self):
        letters = json.loads(self.command("dead-letters", self.share, "--json"))["items"]
        return [{one["name"]: one["value"] for one in letter["properties"]["user_properties"]} for letter in letters]

    def finding(self, code):
        def found():
            return [
                one
                for one in call(self.nodes[1], "GET", "health")[1]["findings"]
                if one["code"] == code and (self.filter in one["detail"] or one["subject"] == self.share)
            ]

        return until(found)[0]


def refuse(client, job):
    client.send(mqtt.packet(0x40 if job.qos == 1 else 0x50, job.packet_id.to_bytes(2) + b"\x99"))


def replace_dispatcher(cluster, queue):
    dispatcher = queue.status()["node"]
    node = next(node for node in cluster.nodes if call(node, "GET", "cluster")[1]["node_id"] == dispatcher)
    node.kill()
    node.start()
    cluster.wait_for_preferred_leaders()


def test_a_job_that_crashes_its_readers_is_tried_ever_less_often_and_the_others_are_done(queue):
    queue.start(0, 1, 2)
    queue.await_done(queue.publish(["crash", *range(60)])[1:])
    attempts = until(lambda: queue.attempts(b"crash"), lambda attempts: len(attempts) >= 5)
    assert attempts[4].time - attempts[3].time >= 2
    assert queue.status()["failing"] == 1 and not queue.dead_letters()
    assert queue.finding("shared_message_failing")["subject"] == queue.filter


def test_only_the_later_jobs_of_its_key_wait_for_a_job_that_fails(queue):
    queue.share = "keyed"
    queue.start(0, 1, 2)
    queue.publish(["crash", "later"], "unlucky")
    queue.await_done([job for device in range(20) for job in queue.publish([device])])
    until(lambda: len(queue.attempts(b"crash")) >= 3)
    assert b"later" not in queue.done


def test_other_keys_pass_a_hung_member_and_its_own_keep_their_order_over_a_failover(cluster, queue):
    queue.share = "keyed"
    hung = queue.join(0)
    queue.start(1, 2)
    devices = [queue.publish([f"{device}-{number}" for number in range(100)], f"device-{device}") for device in range(40)]
    # Until the member counts as stalled, all later keys wait for it, with the same counts as at the end.
    until(lambda: [jobs[-1] in queue.done for jobs in devices], lambda finished: (False, True) in itertools.pairwise(finished))
    until(lambda: len(queue.done), lambda count: count > 1000)
    status = until(
        queue.status,
        lambda status: status["unacknowledged"] == 64 and status["waiting"] + 64 + len(queue.done) == 4000,
    )
    assert len(queue.done) % 100 == 0, status
    assert queue.finding("shared_member_slow")["subject"] == f"{queue.name}-0"
    assert call(queue.nodes[1], "GET", f"clients/{queue.name}-0/events")[1]["findings"][0]["code"] == "shared_member_slow"
    replace_dispatcher(cluster, queue)
    hung.close()
    queue.await_done([job for jobs in devices for job in jobs])
    order = {job: place for place, job in enumerate(dict.fromkeys(queue.done))}
    assert all(jobs == sorted(jobs, key=order.get) for jobs in devices)


def test_a_member_that_unsubscribes_keeps_its_jobs_while_it_is_connected(queue):
    leaving = queue.join(0)
    queue.publish(range(10))
    jobs = [leaving.message() for _ in range(10)]
    other = queue.join(1)
    leaving.send(mqtt.unsubscribe(queue.filter, version=5)).expect(mqtt.UNSUBACK)
    until(lambda: queue.status()["member_count"] == 1)
    for job in jobs[:9]:
        leaving.acknowledge(mqtt.PUBACK, job.packet_id)
    until(lambda: queue.status()["unacknowledged"] == 1)
    other.nothing()
    leaving.close()
    assert other.message().payload == jobs[9].payload
    other.nothing()


def test_a_returning_member_gets_its_job_again_unless_another_member_has_got_it(queue):
    member = queue.join(0)
    queue.publish(["job"])
    first = member.message()
    member.close()
    member = enter(queue.nodes[1], f"{queue.name}-0", durable=True)
    assert member.message() == first._replace(dup=True)
    other = queue.join(1)
    member.close()
    other.acknowledge(mqtt.PUBACK, other.message().packet_id).send(b"\xe0\0").end()
    member = enter(queue.nodes[2], f"{queue.name}-0", durable=True)
    queue.publish(["next"])
    assert member.message().payload == b"next"


@pytest.mark.parametrize("qos", [1, 2])
def test_a_refusal_is_counted_and_traced_for_a_plain_subscriber(cluster, name, qos):
    series = 'holdfast_messages_dropped_total{reason="refused"}'
    first, second, _ = cluster.nodes
    before = metric(second, series)
    client = enter(second, name).subscribe(name, qos)
    enter(first, "").publish(name, b"x", qos)
    refuse(client, client.message())
    until(lambda: metric(second, series) == before + 1)
    assert "refused it with the reason code 0x99" in call(first, "GET", f"clients/{name}/trace?topic={name}")[1]["sentence"]


def divide(queue, *options):
    queue.command("set", queue.share, "--dispatchers", "3", "--strategy", "round_robin", *options)


def test_several_dispatchers_deliver_each_job_once_and_look_like_one_subscription(cluster, queue):
    divide(queue)
    queue.join(0).send(b"\xe0\0").end()
    backlog = queue.publish(range(40))
    status = until(queue.status, lambda status: status["waiting"] == 40)
    assert (status["dispatchers"], status["member_count"], status["behind"] >= 40) == (3, 1, True)
    listed = call(cluster.nodes[2], "GET", "shared_subscriptions")[1]["items"]
    assert [share["filter"] for share in listed if queue.name in share["filter"]] == [f"{queue.name}/#"]
    queue.resume(0)
    queue.await_done(backlog)
    until(queue.status, lambda status: status["waiting"] + status["unacknowledged"] == 0)
    queue.start(1, 2)
    publisher = enter(cluster.nodes[1], "")
    for number in range(40, 60):
        publisher.publish(f"{queue.name}/{number}", str(number).encode())
    until(lambda: len(queue.done) >= 60)
    assert sorted(map(int, queue.done)) == list(range(60))
    queue.command("reset", queue.filter, "first")
    until(lambda: collections.Counter(queue.done), lambda counts: set(counts.values()) == {2})


def test_several_dispatchers_share_one_window_of_a_member_and_deliver_qos_0(cluster, queue):
    divide(queue)
    member = queue.join(1)
    queue.publish(range(200))
    assert until(queue.status, lambda status: status["unacknowledged"] >= 64)["unacknowledged"] == 64
    assert len({member.message().payload for _ in range(64)}) == 64
    publisher = enter(cluster.nodes[2], "")
    for number in range(20):
        publisher.publish(f"{queue.name}/{number}", b"live %d" % number, 0)
    assert {member.message().payload for _ in range(20)} == {b"live %d" % number for number in range(20)}
    member.nothing()


def test_with_several_dispatchers_only_the_job_that_crashes_its_readers_is_a_dead_letter(queue):
    divide(queue, "--attempts-max", "2")
    queue.start(0, 1)
    others = queue.publish(["crash", *range(30)])[1:]
    [letter] = until(lambda: others.extend(queue.publish(range(len(others), len(others) + 6))) or queue.dead_letters())
    assert (letter["topic"], letter["subscription"]) == (f"{queue.name}/crash", queue.filter)
    queue.await_done(others)
    attempts = len(queue.attempts(b"crash"))
    queue.command("retry", queue.share)
    until(lambda: len(queue.attempts(b"crash")) > attempts)


def test_with_several_dispatchers_a_member_gets_jobs_that_came_back_one_at_a_time(queue):
    divide(queue, "--attempts-max", "9")
    member = queue.join(0)
    jobs = queue.publish(range(12))
    for _ in jobs:
        member.message()
    member.close()
    member = attempt(queue.nodes[1], f"{queue.name}-0", durable=True)[0]
    again = []
    for _ in jobs:
        job = member.message()
        member.nothing().acknowledge(mqtt.PUBACK, job.packet_id)
        again.append(job.payload)
    assert sorted(again) == sorted(jobs)


def test_a_policy_stays_while_the_settings_would_give_its_dispatchers_a_publisher_as_key(cluster, queue):
    queue.share = "keyed"
    divide(queue)
    member = queue.join(0)
    node = cluster.nodes[1]
    for method, body in [("DELETE", None), ("PUT", {"attempts_max": 3})]:
        status, problem = call(node, method, "shared_policies/keyed", body)
        assert status == 409 and "3 dispatchers" in problem["detail"] and "mqtt.shared_strategy" in problem["detail"]
    member.send(mqtt.unsubscribe(queue.filter, version=5)).expect(mqtt.UNSUBACK)
    until(lambda: queue.name not in queue.command("list"))
    queue.command("unset", queue.share)


def test_a_subscription_keeps_its_dispatchers_until_its_last_member_leaves(cluster, queue):
    divide(queue)
    member = queue.join(0)
    status, problem = call(cluster.nodes[1], "PUT", f"shared_policies/{queue.share}", {"strategy": "sticky"})
    assert status == 409 and "3 dispatchers" in problem["detail"]
    queue.command("unset", queue.share)
    other = queue.join(1)
    assert queue.status()["dispatchers"] == 3
    for client in (member, other):
        client.send(mqtt.unsubscribe(queue.filter, version=5)).expect(mqtt.UNSUBACK)
    until(lambda: queue.name not in queue.command("list"))
    queue.publish(range(9))
    member.subscribe(queue.filter, 1)
    assert queue.status()["dispatchers"] == 1
    jobs = queue.publish(range(9, 18))
    assert {member.message().payload for _ in jobs} == set(jobs)


@pytest.mark.parametrize(
    ("job", "reason", "strategy"), [("crash", "disconnected", "round_robin"), ("hang", "ack_timeout", "hash_topic")]
)
def test_a_job_that_uses_up_its_attempts_is_a_dead_letter_and_its_neighbours_are_not(queue, job, reason, strategy):
    queue.start(0, 1, 2)
    queue.command("set", queue.share, "--ack-timeout", "2s", "--attempts-max", "2", "--strategy", strategy)
    others = queue.publish([job, *range(30)])[1:]
    [letter] = until(lambda: others.extend(queue.publish([len(others)])) or queue.dead_letters())
    assert (letter["topic"], letter["reason"], letter["attempts"]) == (f"{queue.name}/{job}", reason, "2")
    assert letter["member"] == f"{queue.name}-{queue.attempts(job.encode())[-1].member}"
    queue.await_done(others)


def test_a_bad_job_is_given_up_although_all_other_jobs_wait_behind_it(queue):
    queue.command("set", queue.share, "--attempts-max", "3", "--strategy", "sticky")
    queue.start(0, 1, 2)
    jobs = queue.publish(["crash", *range(100)])[1:]
    queue.await_done(jobs)
    assert queue.done == jobs and len(until(queue.dead_letters)) == 1


def test_a_bad_job_spares_the_last_clean_member_until_another_one_is_back(queue):
    holder = queue.join(0, durable=False)
    queue.publish(["crash"])
    for number in (1, 2):
        assert holder.message().payload == b"crash"
        crashed, holder = holder, queue.join(number, durable=False)
        crashed.close()
    until(queue.status, lambda status: status["failing"] == 1 and status["oldest_waiting_seconds"] >= 3)
    queue.publish(["good"])
    assert holder.message().payload == b"good"
    assert queue.join(0, durable=False).message().payload == b"crash"


def test_a_job_that_is_too_large_for_its_member_is_a_dead_letter(queue):
    queue.command("set", queue.share)
    member = mqtt.Raw(queue.nodes[1], 5).send(mqtt.connect("", 5, props=b"\x27\0\0\1\0"))
    member.expect(mqtt.CONNACK)
    member.subscribe(queue.filter, 1)
    queue.publish(["x" * 300])
    assert [letter["reason"] for letter in until(queue.dead_letters)] == ["too_large"]


def test_the_deadline_runs_from_when_a_job_is_the_oldest_and_qos_2_stays_with_its_member(queue):
    queue.command("set", queue.share, "--ack-timeout", "3s")
    member = queue.join(0, qos=2)
    queue.publish(range(4))
    jobs = [member.message() for _ in range(4)]
    enter(queue.nodes[0], "").publish(f"{queue.name}/once", b"once", 2)
    member.message()
    other = queue.join(1, qos=2)
    for job in jobs:
        time.sleep(1)
        member.acknowledge(mqtt.PUBACK, job.packet_id).nothing()
    assert member.end() == 0x97
    assert enter(queue.nodes[2], f"{queue.name}-0", durable=True).message().payload == b"once"
    call(queue.nodes[0], "DELETE", f"clients/{queue.name}-0?forget=true")
    assert [letter["reason"] for letter in until(queue.dead_letters)] == ["session_ended"]
    other.nothing()


def test_the_qos_2_job_of_the_last_member_is_a_dead_letter_too(queue):
    queue.command("set", queue.share)
    member = queue.join(0, qos=2, durable=False)
    enter(queue.nodes[0], "").publish(f"{queue.name}/once", b"once", 2)
    member.message()
    member.close()
    assert [letter["reason"] for letter in until(queue.dead_letters)] == ["session_ended"]


def test_neither_an_outage_behind_all_members_nor_one_broken_member_makes_dead_letters(queue):
    queue.command("set", queue.share, "--attempts-max", "3")
    queue.is_broken = lambda member: True
    queue.start(0, 1, 2)
    jobs = queue.publish(range(3))
    until(lambda: all(len(queue.attempts(job)) > 3 for job in jobs))
    queue.is_broken = lambda member: member == 0
    queue.await_done(jobs + queue.publish(range(3, 40)))
    assert not queue.dead_letters()


def test_attempts_are_counted_over_a_failover(cluster, queue):
    queue.command("set", queue.share, "--attempts-max", "2")
    member = queue.join(0)
    queue.publish(["crash"])
    member.message()
    member.close()
    # An unread message waits too, so only `behind` shows that the failure is committed.
    until(queue.status, lambda status: (status["waiting"], status["unacknowledged"], status["behind"]) == (1, 0, 0))
    replace_dispatcher(cluster, queue)
    member = enter(queue.nodes[0], f"{queue.name}-0", durable=True)
    assert member.message().payload == b"crash"
    queue.start(1)
    queue.await_done(queue.publish(["good"]))
    until(queue.status, lambda status: (status["unacknowledged"], status["behind"]) == (1, 0))
    member.close()
    assert until(queue.dead_letters)[0]["attempts"] == "2" and not queue.attempts(b"crash")


@pytest.mark.parametrize("qos", [1, 2])
def test_a_refused_job_is_a_dead_letter_whose_retry_reaches_its_subscription_alone(queue, qos):
    queue.command("set", queue.share)
    member = queue.join(0, qos)
    topic = f"{queue.name}/a"
    bystanders = [
        enter(queue.nodes[1], "").subscribe(wanted, 0).subscribe("$dead_letter/#")
        for wanted in (topic, f"$share/{queue.share}/{topic}")
    ]
    publisher = enter(queue.nodes[2], "").publish(
        topic, b"job", qos, props=b"\x26" + mqtt.string("subscription") + mqtt.string("forged")
    )
    first = member.message()
    for count in (1, 2):
        refuse(member, first)
        letter = until(queue.dead_letters, lambda letters, count=count: len(letters) == count)[-1]
        assert (letter["reason"], letter["status"], letter["subscription"]) == ("refused", "153", queue.filter)
        if count == 1:
            assert queue.command("retry", queue.share).strip() == "1 sent again"
            again = member.message()
            assert again._replace(packet_id=first.packet_id) == first
            first = again
    publisher.publish(topic, b"end")
    assert all([client.message().payload, client.message().payload] == [b"job", b"end"] for client in bystanders)


def test_a_dead_letter_is_listed_at_once_and_its_retry_ends_the_finding(queue):
    queue.command("set", queue.share)
    member = queue.join(0)
    publish_all(queue.nodes[0], ((f"other/{number % 9}", b"x" * 4_000) for number in range(5_000)))
    queue.publish(["bad"])
    refuse(member, member.message())
    queue.finding("shared_dead_letters")
    path = f"shared_dead_letters/{queue.share}"
    [letter] = call(queue.nodes[2], "GET", path)[1]["items"]
    assert (letter["topic"], letter["retried"]) == (f"{queue.name}/bad", None)
    assert "refused the message with 0x99" in queue.command("dead-letters", queue.share)
    watcher = enter(queue.nodes[1], "").subscribe(f"$dead_letter_shared/{queue.share}/#", 1)
    assert queue.command("retry", queue.share).strip() == "1 sent again"
    member.acknowledge(mqtt.PUBACK, member.message().packet_id)
    assert queue.command("retry", queue.share).startswith("0 sent again; 1 retried before")
    for node in queue.nodes:
        until(lambda node=node: call(node, "GET", path)[1]["items"][0]["retried"])
    until(lambda: queue.share not in str(call(queue.nodes[1], "GET", "health")[1]["findings"]))
    member.nothing()
    watcher.nothing()
    assert call(queue.nodes[2], "GET", "shared_dead_letters/nobody")[0] == 404


def test_a_tenant_gets_the_policy_of_the_plain_name_and_keeps_its_dead_letters(own):
    def listed(share):
        return [letter["topic"] for letter in call(own, "GET", f"shared_dead_letters/{share}")[1]["items"]]

    holdfast("shared", "set", "eu:crew", "--http", own.http)
    holdfast("shared", "set", "t:bob:eu:crew", "--ack-timeout", "1s", "--http", own.http)
    logins = [add_user(own, user, mount_point="t/${user}/") for user in ("ann", "bob")]
    ann, bob = (enter(own, login[0], login).subscribe("$share/eu:crew/jobs", 1) for login in logins)
    for login in logins:
        enter(own, "", login).publish("jobs")
    job = ann.message()
    bob.message()
    assert bob.end() == 0x97
    refuse(ann, job)
    assert until(lambda: listed("t:ann:eu:crew")) == ["t/ann/jobs"] and listed("eu:crew") == []
    holdfast("shared", "retry", "t:ann:eu:crew", "--http", own.http)
    assert ann.message().topic == "jobs"
    assert [share["plain_share"] for share in call(own, "GET", "shared_subscriptions")[1]["items"]] == ["eu:crew"]


def test_health_and_console_show_absent_members_and_dead_letters(queue):
    members = [queue.join(0)]
    with chromium() as browser:
        tab = Tab.of_operator(browser, queue.nodes[1]).open("shared/policies?new=1", "Warn after")
        tab.page.get_by_label("Name", exact=True).fill(queue.share)
        tab.page.get_by_label("Warn after").fill("1s")
        tab.click("Save")
        until(lambda: queue.share in queue.command("policies"))
        queue.publish(["<b>bad"])
        refuse(members[0], members[0].message())
        for member in (*members, queue.join(1)):
            member.send(b"\xe0\0").end()
        queue.publish(range(7))
        assert "(0 of 2 connected), and 7 unfinished messages" in queue.finding("shared_members_absent")["detail"]
        assert queue.finding("shared_dead_letters")["subject"] == queue.share
        until(lambda: metric(queue.nodes[1], 'holdfast_findings{code="shared_members_absent"}') > 0)
        tab.open("shared", "0 of 2 connected").row(queue.share).click()
        tab.page.get_by_text(f"{queue.name}/<b>bad").wait_for()
        tab.click("Send again")
        tab.page.get_by_text("1 message queued.").wait_for()
        assert not tab.faults
    member = enter(queue.nodes[0], f"{queue.name}-0", durable=True)
    assert b"<b>bad" in [member.message().payload for _ in range(8)]
    assert "is removed" in queue.command("unset", queue.share)


def test_reading_a_dead_letter_needs_the_permission_for_its_original_topic(own):
    worker = add_user(own, "worker")
    reader = add_user(
        own, "reader", rules=[{"allow": "subscribe", "topic": topic} for topic in ("$dead_letter_shared/#", "open/#")]
    )
    holdfast("shared", "set", "crew", "--http", own.http)
    listener = enter(own, "reader", reader).subscribe("$dead_letter_shared/#", 1)
    member = enter(own, "member", worker).subscribe("$share/crew/#", 1)
    for count, topic in enumerate(["secret/a", "open/a"], 1):
        enter(own, "", worker).publish(topic)
        refuse(member, member.message())
        until(lambda count=count: metric(own, "holdfast_shared_dead_letters_total") == count)
    assert listener.message().topic == "$dead_letter_shared/crew/open/a"
    listener.nothing()


@pytest.mark.parametrize(
    ("share", "policy", "cause"),
    [
        ("a%2Fb", {}, "NAME"),
        ("a", {"ack_timeout": "5"}, "ack_timeout"),
        ("a", {"attempts_max": 0}, "attempts_max"),
        ("a", {"strategy": "random"}, "hash_topic"),
        ("a", {"attempts": 3}, "attempts"),
        ("a", {"dispatchers": 2}, "round_robin or hash_topic"),
        ("a", {"dispatchers": 17, "strategy": "round_robin"}, "1 to 16"),
    ],
)
def test_a_wrong_policy_is_refused_with_its_cause(cluster, share, policy, cause):
    status, problem = call(cluster.nodes[0], "PUT", f"shared_policies/{share}", policy)
    assert status == 400 and cause in problem["detail"]
