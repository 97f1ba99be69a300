"""What processes have used, read from /proc."""

import contextlib
import os
import pathlib
import re
from typing import NamedTuple

MIB = 1 << 20


class Thread(NamedTuple):
    # The position of its process in the list of nodes.
    node: int
    name: str
    id: int


class ThreadClocks:
    """The CPU times of the threads that some processes have now. The files stay open, so a reading takes microseconds."""

    def __init__(self, pids: list[int]) -> None:
        self._files: dict[Thread, int] = {}
        self._seconds: dict[Thread, float] = {}
        for node, pid in enumerate(pids):
            for task in pathlib.Path(f"/proc/{pid}/task").iterdir():
                with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                    thread = Thread(node, (task / "comm").read_text().strip(), int(task.name))
                    self._files[thread] = os.open(task / "schedstat", os.O_RDONLY)

    def read(self) -> dict[Thread, float]:
        """Seconds of each thread. A thread that has exited keeps its last value."""
        for thread, file in self._files.items():
            try:
                self._seconds[thread] = int(os.pread(file, 64, 0).split()[0]) / 1e9
            except ProcessLookupError:
                self._seconds.setdefault(thread, 0.0)
        return dict(self._seconds)

    def close(self) -> None:
        for file in self._files.values():
            os.close(file)


def thread_seconds(pids: list[int]) -> dict[Thread, float]:
    with contextlib.closing(ThreadClocks(pids)) as clocks:
        return clocks.read()


def _field(pid: int, file: str, name: str) -> int:
    found = re.search(rf"^{name}:\s*(\d+)", pathlib.Path(f"/proc/{pid}/{file}").read_text(), re.MULTILINE)
    if not found:
        raise ProcessLookupError(f"the node with the process id {pid} has exited")
    return int(found[1])


def written_bytes(pids: list[int]) -> int:
    """Bytes that the processes have written to disk. A tmpfs counts none."""
    return sum(_field(pid, "io", "write_bytes") for pid in pids)


def memory_bytes(pid: int) -> int:
    """Resident memory without mapped files, which is what a node compares with `memory_max`."""
    return _field(pid, "status", "RssAnon") * 1024


def descriptors(pid: int) -> int:
    return len(os.listdir(f"/proc/{pid}/fd"))
