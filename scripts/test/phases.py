"""Runs the runners of tests side by side. Their output goes to files, and the terminal gets the progress and each failure."""

import os
import shutil
import signal
import subprocess
import sys
import threading
import time
from dataclasses import dataclass, field
from pathlib import Path

from outputs import Reader, Results

# Without a terminal the progress is a new line after this time. Unit: seconds.
PROGRESS_SECONDS = 20
# Lines of its log that are shown if a runner fails without naming a test.
TAIL_LINES = 40


@dataclass
class Phase:
    """One call of a runner."""

    name: str
    command: list[str]
    reader: type[Reader]
    environment: dict[str, str] = field(default_factory=dict)
    results: Results = field(default_factory=Results)
    # Of the runner and all processes that it has waited for, once it has ended.
    cpu_seconds: float = 0.0
    process: subprocess.Popen[str] | None = None
    ended: threading.Event = field(default_factory=threading.Event)


class Run:
    """Rows run side by side, and the phases of a row one after the other."""

    def __init__(self, rows: list[list[Phase]], logs: Path) -> None:
        self.rows = rows
        self.phases = [phase for row in rows for phase in row]
        self.logs = logs
        self.began = time.monotonic()
        self.is_interrupted = False
        self.is_terminal = sys.stdout.isatty()
        self.output_lock = threading.Lock()

    def seconds(self) -> int:
        return round(time.monotonic() - self.began)

    def wait(self) -> None:
        """Runs all phases to their end, or until a signal."""
        # A terminal sends Ctrl-C to the runners too.
        signal.signal(signal.SIGINT, lambda *_: self.interrupt(forwards=False))
        signal.signal(signal.SIGTERM, lambda *_: self.interrupt(forwards=True))
        for row in self.rows:
            threading.Thread(target=self.run_row, args=(row,)).start()
        for phase in self.phases:
            while not phase.ended.wait(0.5 if self.is_terminal else PROGRESS_SECONDS):
                self.show_progress()

    def interrupt(self, forwards: bool) -> None:
        self.is_interrupted = True
        for phase in self.phases:
            if forwards and phase.process:
                phase.process.send_signal(signal.SIGINT)

    def run_row(self, row: list[Phase]) -> None:
        for phase in row:
            try:
                if not self.is_interrupted:
                    self.run_command(phase)
            except Exception as error:
                phase.results.failed.append(f"{phase.name}: {error!r}")
            finally:
                phase.ended.set()

    def run_command(self, phase: Phase) -> None:
        log = self.logs / f"{phase.name}.log"
        reader = phase.reader(phase.results, self.show)
        process = subprocess.Popen(phase.command, env=os.environ | phase.environment, stdin=subprocess.DEVNULL,
                                   stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace")
        phase.process = process
        with process, log.open("w", buffering=1) as file:
            for line in process.stdout or []:
                file.write(line)
                reader.read(line.rstrip("\n"))
            # `Popen.wait` would not tell the CPU time.
            _, status, usage = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
        phase.cpu_seconds = usage.ru_utime + usage.ru_stime
        results = phase.results
        if process.returncode and not results.failed and not self.is_interrupted:
            self.show("\n".join(log.read_text().splitlines()[-TAIL_LINES:]))
            results.failed.append(f"{phase.name}: its runner has exited with code {process.returncode}")
        self.show(f"{self.seconds():5} s  {phase.name} has ended: {results.passed} passed, {len(results.failed)} failed")

    def show(self, text: str) -> None:
        with self.output_lock:
            print(("\r\033[K" if self.is_terminal else "") + text, flush=True)

    def show_progress(self) -> None:
        running = [phase for phase in self.phases if phase.process and not phase.ended.is_set()]
        counts = [f"{phase.name} {phase.results.finished()}/{phase.results.total or '?'}" for phase in running]
        failed = sum(len(phase.results.failed) for phase in self.phases)
        line = f"{self.seconds():5} s  {', '.join(counts)}" + (f"; {failed} failed" if failed else "")
        if not self.is_terminal:
            self.show(line)
            return
        with self.output_lock:
            print("\r\033[K" + line[: shutil.get_terminal_size().columns - 1], end="", flush=True)
