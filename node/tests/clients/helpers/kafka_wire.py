"""A Kafka client of raw bytes, for what real clients hide: markers, limits and error codes."""

import collections
import io
import socket
import struct

Part = collections.namedtuple("Part", "error end start data")
Batch = collections.namedtuple("Batch", "first last count is_marker")


def string(text):
    return struct.pack(">h", len(text.encode())) + text.encode()


def sized(data):
    return struct.pack(">i", len(data)) + data


def array(*items):
    return struct.pack(">i", len(items)) + b"".join(items)


def request(key, version, body=b""):
    return struct.pack(">hhi", key, version, 7) + string("raw") + body


def fetch_request(view, offsets, wait=0, bytes_min=1, bytes_max=1 << 20):
    parts = [struct.pack(">iqqi", partition, offset, -1, bytes_max) for partition, offset in offsets.items()]
    return request(1, 5, struct.pack(">iiiib", -1, wait, bytes_min, 1 << 30, 0) + array(string(view) + array(*parts)))


def commit_request(group, view, offsets, metadata=""):
    parts = [struct.pack(">iq", *pair) + string(metadata) for pair in offsets.items()]
    return request(8, 5, string(group) + struct.pack(">i", -1) + string("") + array(string(view) + array(*parts)))


def produce_request(view, acks):
    return request(0, 3, struct.pack(">hhi", -1, acks, 0) + array(string(view) + array(bytes(4) + sized(b"x"))))


def samples(view):
    """One request of each layout."""
    member, topics = string("sample") + bytes(4) + string("m") + string("i"), array(string(view) + array(bytes(4)))
    pairs = array(string("range") + sized(b"ab"))
    return [
        fetch_request(view, {0: 0}),
        commit_request("sample", view, {0: 0}),
        produce_request(view, 1),
        request(2, 5, bytes(5) + array(string(view) + array(bytes(16)))),
        request(3, 8, array(string(view)) + bytes(3)),
        request(9, 5, string("sample") + topics),
        request(10, 2, string("sample") + b"\0"),
        request(12, 3, member),
        request(11, 5, string("sample") + struct.pack(">ii", 6000, 6000) + bytes(4) + string("consumer") + pairs),
        request(13, 3, string("sample") + array(string("m") + string("i"))),
        request(14, 3, member + pairs),
        request(15, 4, array(string("sample")) + b"\0"),
        request(16, 2),
        request(17, 1, string("PLAIN")),
        request(22, 1, string("t") + bytes(4)),
        request(32, 3, array(b"\2" + string(view) + array()) + bytes(2)),
        request(36, 1, sized(b"\0a\0b")),
        request(42, 1, array(string("sample"))),
    ]


def batches(data):
    found, at = [], 0
    while at < len(data):
        first, length, attributes, delta, count = struct.unpack_from(">qi9xhi30xi", data, at)
        found.append(Batch(first, first + delta, count, bool(attributes & 0x20)))
        at += 12 + length
    return found


def advance(offsets, parts):
    """Moves the offsets behind an answer, and returns the number of its records."""
    count = 0
    for partition, part in parts.items():
        assert part.error == 0, part
        for batch in batches(part.data):
            offsets[partition] = batch.last + 1
            count += 0 if batch.is_marker else batch.count
    return count


class Answer(io.BytesIO):
    def take(self, layout):
        return struct.unpack(">" + layout, self.read(struct.calcsize(">" + layout)))

    def partitions(self):
        """Passes the head of an answer about one topic."""
        self.read(self.take("8xh")[0])
        return range(self.take("i")[0])


class Wire:
    def __init__(self, node, number=0, before=b""):
        self.socket = socket.create_connection((node.host, node.addresses["kafka"][number]), 40)
        self.socket.sendall(before)
        self.input = self.socket.makefile("rb")

    def send(self, frame):
        self.socket.sendall(sized(frame))
        return self

    def receive(self):
        """An answer without its header; None if the connection has ended."""
        try:
            head = self.input.read(8)
        except ConnectionResetError:
            return None
        return Answer(self.input.read(struct.unpack(">i4x", head)[0] - 4)) if head else None

    def ask(self, frame):
        return self.send(frame).receive()

    def log_in(self, user, password, acts_as=""):
        """The error code of PLAIN."""
        error = self.ask(request(17, 1, string("PLAIN"))).take("h")[0]
        return error or self.ask(request(36, 1, sized(f"{acts_as}\0{user}\0{password}".encode()))).take("h")[0]

    def fetched(self):
        answer, parts = self.receive(), {}
        for _ in answer.partitions() if answer else ():
            partition, error, end, start, length = answer.take("ihq8xq4xi")
            parts[partition] = Part(error, end, start, answer.read(length))
        return parts

    def fetch(self, *arguments, **options):
        return self.send(fetch_request(*arguments, **options)).fetched()

    def commit(self, *arguments, **options):
        """The set of the error codes."""
        answer = self.ask(commit_request(*arguments, **options))
        return {answer.take("4xh")[0] for _ in answer.partitions()}
