"""The other side of a bridge: mosquitto, and networks that stall or are cut."""

import contextlib
import math
import select
import socket
import threading

from broker import Broker

WAIT_SECONDS = 45


class Mosquitto(Broker):
    """A mosquitto with persistence and without a limit of its queues. `config` has further lines for it."""

    def __init__(self, directory, config=""):
        directory.mkdir()
        super().__init__(directory, config=config)
        self.is_mosquitto = True

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        # Mosquitto ignores SIGTERM right after its start.
        self._end(self.process.kill)

    def _mosquitto(self):
        command = super()._mosquitto()
        with open(command[-1], "a") as file:
            file.write("max_queued_messages 0\nmax_inflight_messages 100\nset_tcp_nodelay true\n" + self.config)
        return command


class _Proxy:
    """A thread that calls `step` until the end of `with`."""

    def __enter__(self):
        self.running, self.thread = True, threading.Thread(target=self._run)
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.running = False
        self.thread.join()
        for one in self.sockets:
            one.close()

    def _run(self):
        while self.running:
            self.step()


class StallingProxy(_Proxy):
    """Forwards TCP to a broker until `budget` bytes have passed. `first` has the first bytes of each connection."""

    def __init__(self, broker, port=0):
        self.listener = socket.create_server(("127.0.0.1", port))
        self.broker, self.port, self.lock = broker, self.listener.getsockname()[1], threading.Lock()
        self.sockets, self.new, self.first, self.budget = {self.listener: None}, set(), [], math.inf

    def allow(self, budget):
        """Sets the budget. No byte passes under the old one afterwards."""
        with self.lock:
            self.budget = budget

    def step(self):
        for one in select.select(list(self.sockets) if self.budget > 0 else [], [], [], 0.02)[0]:
            if one is self.listener:
                self._accept()
            elif one in self.sockets and not self._forward(one):
                other = self.sockets.pop(one)
                self.sockets.pop(other).close()
                other.close()

    def _accept(self):
        near, far = self.listener.accept()[0], socket.socket()
        far.connect_ex((self.broker.host, self.broker.port))
        for one in (near, far):
            one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.sockets.update({near: far, far: near})
        self.new.add(near)

    def _forward(self, one):
        with self.lock, contextlib.suppress(OSError):
            if self.budget <= 0:
                return True
            data = one.recv(min(self.budget, 65536))
            if one in self.new:
                self.new.remove(one)
                self.first.append(data)
            self.budget -= len(data)
            self.sockets[one].sendall(data)
            return data


class CuttingProxy(_Proxy):
    """Forwards UDP between the nodes of a cluster that is not started yet, except to and from the node `cut`."""

    def __init__(self, nodes):
        self.nodes = {("127.0.0.1", int(node.cluster.rsplit(":", 1)[1])): node for node in nodes}
        self.sockets, self.fronts, self.cut = {}, {}, None
        with contextlib.ExitStack() as reserved:
            for address in self.nodes:
                reserved.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind(address)
            for address in self.nodes:
                front = self.fronts[address] = socket.socket(type=socket.SOCK_DGRAM)
                front.bind(("127.0.0.1", 0))
                self.sockets[front] = address
        names = ["%s:%d" % front.getsockname() for front in self.sockets]
        for node, name in zip(nodes, names):
            node.arguments = ["--seeds", ",".join(names)]
            node.config += f'cluster.advertise = "{name}"\n'

    def step(self):
        for front in select.select(list(self.sockets), [], [], 0.02)[0]:
            (data, source), to = front.recvfrom(65536), self.sockets[front]
            if source in self.nodes and self.cut not in (self.nodes[source], self.nodes[to]):
                self.fronts[source].sendto(data, to)
