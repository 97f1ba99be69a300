"""Payloads with a serial number and a checksum, and the deliveries that are still due."""

import itertools
import random
import struct
import zlib
from collections.abc import Iterable

# The start of each payload: its serial number, and the CRC-32 of the rest.
HEAD = struct.Struct(">QI")
# All ledgers share the numbers, because a durable session can get a message of an earlier ledger again.
SERIALS = itertools.count(1)


class Incomplete(Exception):
    """The nodes did not do the work of a case, so its figures mean nothing."""


class Ledger:
    def __init__(self) -> None:
        # For each serial number, how many more clients must get the message.
        self.due: dict[int, int] = {}
        # Messages that have arrived, also repeated ones.
        self.deliveries = 0
        self._random = random.Random(1)

    def new_payload(self, size: int) -> tuple[int, bytes]:
        """A serial number and its payload, which cannot be compressed."""
        serial = next(SERIALS)
        rest = self._random.randbytes(size - HEAD.size)
        return serial, HEAD.pack(serial, zlib.crc32(rest)) + rest

    def expect(self, serials: Iterable[int], receivers: int = 1) -> None:
        for serial in serials:
            self.due[serial] = self.due.get(serial, 0) + receivers

    def note_arrival(self, serial: int, is_repeat: bool) -> None:
        self.deliveries += 1
        if not is_repeat and serial in self.due:
            self.due[serial] -= 1
            if not self.due[serial]:
                del self.due[serial]
