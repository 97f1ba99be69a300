"""State in the stored forms of the feature levels 13 to 15, for released_data.py. Each name begins with its `part`."""

import os
import time

from access_api import add_user, enter, leave, listener, put, store
from broker import Broker, call, until
from integration_api import Integration
from owed_messages import bury, receive
from released_levels import SESSIONS_STAY, session

# Seconds. The test starts the node an hour after the archive was written.
DUE, WAITING = 1800, 86400
# The program of a release ignores a clock that is before its own date, so for it that hour has not passed.
ARRIVED = [] if "RELEASE_PROGRAM" in os.environ else [b"due"]


def node_in(directory):
    directory.mkdir(exist_ok=True)
    return Broker(directory, config=SESSIONS_STAY + (
        'partitions = 2\nsession_groups = 2\nallow_anonymous = true\nretention.bytes = "1MiB"\nmqtt.delayed_publish = true\n'
        '[listener.tenants]\nkind = "mqtt"\naddress = "127.0.0.1:0"\nsession_id = "${user}:${client_id}"\n'))


def tenant(node, part, present):
    return session(listener(node, "mqtt", 1), "pump", present, login=(f"{part}-tenant", "kelp"))


def fill(node, part):
    add_user(node, f"{part}-tenant")
    put(node, f"users/{part}-tenant", {"roles": [f"{part}-tenant"], "password": "kelp"})
    leave(tenant(node, part, False))
    put(node, f"topic_rules/{part}", {"filter": f"{part}/ruled", "require": "payload < 10"})
    for name in ("cleaned", "out", "due"):
        leave(session(node, f"{part}-{name}", False).subscribe(f"{part}/{name}/#", 1))
    publisher = enter(node, "publisher").publish(f"{part}/cleaned/a", b"owed")
    # Afterwards only a bundle has that message. In the second part, the paused integration of the first one holds the log.
    if part == "flushed":
        bury(node)
    republish = Integration(node, part).put(kind="republish", topics=[f"{part}/in"], publish={"topic": f"{part}/out/a"})
    republish.wait_state("running")
    publisher.publish(f"{part}/in", b"first")
    republish.wait_counts(delivered=1)
    republish.post("pause")
    publisher.publish(f"{part}/in", b"second")
    publisher.publish(f"$delayed/{DUE}/{part}/due/a", b"due").publish(f"$delayed/{WAITING}/{part}/due/a", b"waiting")
    assert call(node, "PUT", f"shared_policies/{part}", {"attempts_max": 3})[0] == 204
    member = session(node, f"{part}-member", False).subscribe(f"$share/{part}/{part}/jobs", 1)
    publisher.publish(f"{part}/jobs", b"refused")
    letters = enter(node, "letters").subscribe(f"$dead_letter_shared/{part}/#")
    member.send(b"\x40\x03" + member.message().packet_id.to_bytes(2) + b"\x80")
    letters.message()
    # Cursors are committed a little later.
    time.sleep(3)
    return [member, publisher]


def check(node, part):
    leave(tenant(node, part, True))
    assert [store(enter(node, "ruled"), f"{part}/ruled", payload) for payload in (b"9", b"10")] == [0, 0x99]
    assert receive(session(node, f"{part}-cleaned", True), 1) == [b"owed"]
    republish = Integration(node, part)
    republish.wait_state("paused")
    republish.post("resume")
    assert receive(session(node, f"{part}-out", True), 2) == [b"first", b"second"]
    assert receive(session(node, f"{part}-due", True), len(ARRIVED)) == ARRIVED
    assert len(call(node, "GET", f"delayed?filter={part}/due/a")[1]["items"]) == 2 - len(ARRIVED)
    assert call(node, "GET", f"shared_policies/{part}")[1]["attempts_max"] == 3
    member = session(node, f"{part}-member", True)
    until(lambda: call(node, "POST", f"shared_dead_letters/{part}/retry", {}), lambda found: found == (200, {"retried": 1}))
    assert receive(member, 1) == [b"refused"]
