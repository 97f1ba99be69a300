"""Three nodes with the users and the traffic of a kelp farm, for the tests and the pictures of the console."""

import concurrent.futures
import itertools
import json
import math
import random
import socket
import struct
import threading
import time

import paho.mqtt.client as paho
import raw
from broker import call, holdfast
from client import properties
from cluster import Cluster
from http_target import Answer, HttpTarget
from paho_loop import stop_loop

WAIT_SECONDS = 60
ADMIN, PASSWORD = "mara", "a long password"
ROLES = {
    "sensor": [{"allow": "publish", "topic": "kelp/${user}/#"}, {"allow": "subscribe", "topic": "kelp/plan/#"},
               {"deny": "both", "topic": "kelp/plan/prices"}],
    "archive": [{"allow": "subscribe", "topic": "kelp/#"}],
    "crew": [{"allow": "both", "topic": "kelp/#"}],
}
USERS = {"north": ["sensor"], "east": ["sensor"], "south": ["sensor"], "west": ["sensor"], "archive": ["archive"],
         "crew": ["crew"], "planner": ["archive", "crew"], "visitor": []}
# The last level of a topic, and the usual values of its payload.
SENSORS = {"temp-03m": {"celsius": 8.9, "battery": 3.7}, "oxygen": {"mg_per_l": 9.3}, "salinity": {"psu": 33.4},
           "current": {"knots": 0.9, "degrees": 212}, "anchor-load": {"kn": 5.2}}


def make_sessions(node, client_ids):
    """Leaves a durable session without a connection for each client id."""
    def make(client_id):
        client = raw.Raw(node)
        client.socket.settimeout(WAIT_SECONDS)
        assert client.send(raw.connect(client_id, clean=False)).expect(raw.CONNACK)[1] == 0
        # A reset frees the port at once.
        client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        client.close()

    with concurrent.futures.ThreadPoolExecutor(64) as pool:
        list(pool.map(make, client_ids))


class Farm:
    """`lines`: of each field, with one gateway each. `rate`: messages a second. Clients without a user may do everything."""

    def __init__(self, directory, lines=1, rate=8):
        self.cluster, self.lines, self.rate = Cluster(directory), lines, rate
        self.nodes = self.cluster.nodes
        self.certs = directory / "certs"
        self.passwords, self.clients = {}, {}
        # The target of the integrations takes only JSON.
        self.target = HttpTarget(lambda request: 200 if request.body.startswith(b"{") else Answer(422, b"expected JSON"))
        self.stopping = threading.Event()
        self.traffic = threading.Thread(target=self._publish, daemon=True)

    def __enter__(self):
        try:
            self._start_nodes()
            self._add_users()
            self._add_clients()
            self._add_integrations()
            self.traffic.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        self.stopping.set()
        if self.traffic.is_alive():
            self.traffic.join()
        for client_id in list(self.clients):
            self.leave(client_id)
        self.cluster.stop()
        self.target.stop()

    def api(self, method, path, body=None, node=0):
        """Calls the API of a node with its operator key. Returns the JSON of the answer; None if there is none, or for 404."""
        key = (self.nodes[node].directory / "data/operator.key").read_text().strip()
        status, answer = call(self.nodes[node], method, path, body, {"Authorization": f"Bearer {key}"})
        assert status < 300 or (status, method) == (404, "GET"), (path, answer)
        return None if status == 404 else answer

    def url(self, index=0):
        return f"http://{self.nodes[index].http}/"

    def join(self, client_id, user, *filters, node=0, seconds_per_message=0):
        """Connects a durable client from an address of its own. It comes back by itself after a failure."""
        client = paho.Client(paho.CallbackAPIVersion.VERSION2, client_id, protocol=paho.MQTTv5)
        client.username_pw_set(user, self.passwords[user])
        if user == "planner":
            client.will_set("kelp/plan/state", "gone")
        client.reconnect_delay_set(1, 4)
        subscribed = threading.Event()
        client.on_connect = lambda *_: client.subscribe([(topic, 1) for topic in filters]) if filters else subscribed.set()
        client.on_message = lambda *_: time.sleep(seconds_per_message)
        client.on_subscribe = lambda *_: subscribed.set()
        client.connect("127.0.0.1", self.nodes[node].port, bind_address=f"127.20.0.{len(self.clients) + 1}", clean_start=False,
                       properties=properties("CONNECT", {"SessionExpiryInterval": 7 * 86400, "ReceiveMaximum": 32}))
        self.clients[client_id] = client
        client.loop_start()
        assert subscribed.wait(WAIT_SECONDS)
        return client

    def leave(self, client_id):
        client = self.clients.pop(client_id)
        client.disconnect()
        stop_loop(client)

    def try_login(self, client_id, user, password, address, node=0):
        """Connects once from a loopback address. Returns whether the node accepts it."""
        names = b"".join(map(raw.string, [client_id, user, password]))
        with socket.create_connection(("127.0.0.1", self.nodes[node].port), WAIT_SECONDS, (address, 0)) as connection:
            connection.sendall(raw.packet(0x10, raw.string("MQTT") + b"\x04\xc2\0\x3c" + names))
            return connection.recv(4) == b"\x20\x02\0\0"

    def cause_dead_letter(self):
        """Publishes a message that the target of the integration `orders` refuses."""
        self.api("POST", "publish", {"topic": "kelp/plan/orders", "payload": "line=417;crew=ida"})

    def _start_nodes(self):
        holdfast("cert", "server", "--out", self.certs)
        for number, node in enumerate(self.nodes, 1):
            node.config = f'allow_anonymous = true\ntls.ca = "{self.certs}/ca.pem"\nintegrations.targets_allowed = ["127.0.0.1"]\n'
            node.arguments += ["--node-id", str(number), "--mqtts", "127.0.0.1:0", "--wss", "127.0.0.1:0",
                               "--tls-cert", f"{self.certs}/server.pem", "--tls-key", f"{self.certs}/server.key"]
        self.nodes[2].config += "mqtt.connections_max = 50000\n"
        self.cluster.start()

    def _add_users(self):
        self.api("PUT", f"admins/{ADMIN}", {"role": "admin", "password": PASSWORD})
        for name, rules in ROLES.items():
            self.api("PUT", f"access/roles/{name}", {"rules": rules})
        self.api("PUT", "access/roles/anonymous", {"rules": [{"allow": "both", "topic": topic} for topic in ("#", "$SYS/#")]})
        for name, roles in USERS.items():
            self.passwords[name] = self.api("PUT", f"access/users/{name}", {"roles": roles})["password"]
        self.api("PUT", "access/providers/passwords", {"position": 1, "basic": {}})
        self.api("PUT", "access/providers/certificates", {"certificate": {}})
        self.api("PUT", "access/certificates/buoys", {"common_name": "buoy-[0-9]+", "client_id": "${cn}", "roles": ["sensor"]})
        self.api("PUT", "access/blocks/client_id/winch-spare-2", {"reason": "stolen from the boat"})
        self.api("POST", "tokens", {"name": "prometheus", "role": "metrics"})

    def _places(self):
        return list(itertools.product(["east", "north", "south", "west"], [f"{417 + line:04}" for line in range(self.lines)]))

    def _add_clients(self):
        self.join("tide-archive", "archive", "kelp/+/+/temp-03m", "kelp/+/+/oxygen", "kelp/+/+/current", node=2)
        self.join("harvest-planner", "planner", "kelp/north/#", "kelp/plan/orders", node=2)
        for node in range(3):
            self.join(f"graphs-{node + 1}", "archive", "$share/graphs/kelp/+/+/temp-03m", node=node)
        for number, (field, line) in enumerate(self._places()):
            self.join(f"{field}-{line}-gateway", field, "kelp/plan/orders", node=number % 3)
        for number in (1, 2):
            assert not self.try_login(f"east-090{number}-gateway", "east", "old", f"127.20.4.{number}", node=number)

    def _add_integrations(self):
        self.target.start()
        for name, topics in {"orders": ["kelp/plan/orders", "kelp/north/+/oxygen"], "weather": ["kelp/west/+/current"]}.items():
            self.api("PUT", f"integrations/{name}", {"kind": "http", "topics": topics, "format": "raw",
                                                     "url": f"{self.target.url}/{name}"})
        self.cause_dead_letter()

    def _publish(self):
        dice = random.Random(17)
        described = properties("PUBLISH", {"ContentType": "application/json", "UserProperty": ("shift", "night")})
        sources = list(itertools.product(SENSORS, self._places()))
        dice.shuffle(sources)
        for number, (sensor, (field, line)) in enumerate(itertools.cycle(sources)):
            tide = math.sin(number / self.rate / 170)
            if self.stopping.wait(dice.expovariate(self.rate * (1 + tide / 8))):
                return
            values = {name: round(usual * dice.gauss(1 + tide / 40, 0.004), 2) for name, usual in SENSORS[sensor].items()}
            gateway = self.clients.get(f"{field}-{line}-gateway")
            if gateway and gateway.is_connected():
                gateway.publish(f"kelp/{field}/{line}/{sensor}", json.dumps(values, separators=(",", ":")), 1,
                                sensor == "temp-03m", described)
