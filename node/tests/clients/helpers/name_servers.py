"""Two name servers for `hosts.py`: the first is silent, the second answers from a file. Arguments: file, two addresses."""

import json
import pathlib
import socket
import struct
import sys

HEADER_BYTES = 12
TYPE_A = 1
NO_SUCH_NAME = 3


def answer(query: bytes, names: dict[str, str]) -> bytes:
    """The response to a query with one question. RFC 1035, 4.1."""
    labels = []
    at = HEADER_BYTES
    while length := query[at]:
        labels.append(query[at + 1:at + 1 + length].decode())
        at += 1 + length
    question = query[HEADER_BYTES:at + 5]
    address = names.get(".".join(labels))
    record = b""
    if address and int.from_bytes(question[-4:-2], "big") == TYPE_A:
        record = struct.pack("!HHHIH", 0xC000 | HEADER_BYTES, TYPE_A, 1, 0, 4) + socket.inet_aton(address)
    flags = 0x8180 | (0 if address else NO_SUCH_NAME)
    return query[:2] + struct.pack("!HHHHH", flags, 1, bool(record), 0, 0) + question + record


def serve(file: str, silent_address: str, address: str) -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as silent, socket.socket(type=socket.SOCK_DGRAM) as server:
        silent.bind((silent_address, 53))
        server.bind((address, 53))
        print("listening", flush=True)
        while True:
            query, client = server.recvfrom(512)
            server.sendto(answer(query, json.loads(pathlib.Path(file).read_text())), client)


if __name__ == "__main__":
    serve(*sys.argv[1:])
