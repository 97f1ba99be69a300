"""The real fleet of the load generator, which runs beside a rolling upgrade."""

import json
import os
import pathlib
import re
import subprocess
import threading
from collections.abc import Sequence
from typing import Any

DEVICES = 1000
MESSAGES_PER_SECOND = 500
# Longer than the load generator waits for a missing message.
PATIENCE_SECONDS = 120
PROGRESS = re.compile(r"delivered (\d+)")


class RealFleet:
    """Durable devices with all habits. They reconnect by themselves, and fail if a message or a session is lost."""

    def __init__(self, ports: Sequence[int]) -> None:
        beside = pathlib.Path(os.environ["HOLDFAST_NEW"]).with_name("holdfast-chaos")
        first, *others = ports
        command = [os.environ.get("HOLDFAST_CHAOS", str(beside)), "load", "devices", "--habits", "real", "--mqtt", "5",
                   "--port", str(first), "--also", ",".join(f"127.0.0.1:{port}" for port in others),
                   "--publishers", str(DEVICES), "--rate", str(MESSAGES_PER_SECOND),
                   "--warmup", "0", "--duration", "0", "--until-eof"]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
                                         text=True)
        self._changed = threading.Condition()
        self._delivered = 0
        self._last_line = ""
        self._has_ended = False
        self._reader = threading.Thread(target=self._read_progress, daemon=True)
        self._reader.start()

    def _read_progress(self) -> None:
        for line in self._process.stderr or ():
            with self._changed:
                self._last_line = line
                if found := PROGRESS.search(line):
                    self._delivered = int(found[1])
                self._changed.notify_all()
        with self._changed:
            self._has_ended = True
            self._changed.notify_all()

    def wait_for_more(self) -> None:
        """Waits until the messages of one more second are delivered."""
        with self._changed:
            wanted = self._delivered + MESSAGES_PER_SECOND
            self._changed.wait_for(lambda: self._has_ended or self._delivered >= wanted, PATIENCE_SECONDS)
            if self._has_ended or self._delivered < wanted:
                raise AssertionError(f"the fleet has ended or stands still: {self._last_line}")

    def finish(self) -> dict[str, Any]:
        """Ends the load, waits for its last messages, and returns its figures."""
        if not self._process.stdin or not self._process.stdout:
            raise AssertionError("the load generator has no pipes")
        self._process.stdin.close()
        code = self._process.wait(PATIENCE_SECONDS)
        self._reader.join()
        if code:
            raise AssertionError(f"the fleet has failed: {self._last_line}")
        figures: dict[str, Any] = json.load(self._process.stdout)
        return figures

    def kill(self) -> None:
        """Ends the load generator, if it still runs."""
        self._process.kill()
        self._process.wait()
