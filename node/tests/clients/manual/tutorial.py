"""Follows docs/guides/tutorial.md block by block, in Python and in JavaScript, with a real node and a real PostgreSQL.

Three things differ from a reader's machine: the ports are free ones, the client libraries come from .tools, and `sudo` is a
script that logs in to the test's server.
"""

import contextlib
import os
import pathlib
import re
import signal
import subprocess
import sys

import pytest
from broker import binary, until
from database_servers import Postgres, free_port, postgres_program
from matrix import node
from tools import check_script, installed

DOCS = pathlib.Path(__file__).parents[4] / "docs/guides"
PAGE = (DOCS / "tutorial.md").read_text()
BLOCK = re.compile(r"^```(\w+)\n(.*?)^```$", re.M | re.S)
LISTING = re.compile(r"\]\(tutorial/([\w.]+)\)[^\n]*:\n\n```(?:python|js)\n(.*?)^```$", re.M | re.S)
END_OF_BLOCK = "-- end of block --"


class Terminal:
    """A shell that keeps its directory, variables and functions between blocks, and exits when a command fails."""

    def __init__(self, environment):
        self.shell = subprocess.Popen(["bash", "-e", "-o", "pipefail"], env=environment, text=True, start_new_session=True,
                                      stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def start(self, block):
        check_script(block)
        print(f"{{\n{block}}} </dev/null\necho '{END_OF_BLOCK}'", file=self.shell.stdin, flush=True)

    def read_until(self, last):
        """The lines of output up to and including `last`."""
        lines = []
        while last not in lines:
            line = self.shell.stdout.readline()
            assert line, "a command failed:\n" + "\n".join(lines)
            lines.append(line.rstrip())
            assert last == END_OF_BLOCK or END_OF_BLOCK not in lines, lines
        return lines

    def run(self, block):
        self.start(block)
        return [line for line in self.read_until(END_OF_BLOCK)[:-1] if line]

    def close(self):
        """Kills the shell and everything that it has started."""
        if self.shell.stdout.closed:
            return
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.shell.pid, signal.SIGKILL)
        self.shell.wait()
        self.shell.stdin.close()
        self.shell.stdout.close()


class Page:
    """The commands and outputs of the page in their order, for one language and with the test's ports."""

    def __init__(self, language, ports):
        text = re.sub(r"\b(1883|5432)\b", lambda port: str(ports[port[0]]), PAGE[PAGE.index("\n## 1 "):])
        if language == "javascript":
            text = re.sub(r"^\S.* # or: ", "", text, flags=re.M)
        self.files = dict(LISTING.findall(text))
        self.blocks = [(kind, block) for kind, block in BLOCK.findall(text) if kind in ("sh", "text")]

    def take(self, wanted):
        kind, block = self.blocks.pop(0)
        assert kind == wanted, block
        return block

    def commands(self):
        return self.take("sh")

    def output(self):
        return self.take("text").splitlines()


def write_script(path, command):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{command}\n")
    path.chmod(0o755)


@pytest.fixture
def machine(tmp_path):
    """The ports that replace the page's, and a function that opens a terminal with `tmp_path` as its home."""
    with Postgres() as db, contextlib.ExitStack() as terminals:
        programs = tmp_path / "bin"
        psql = postgres_program("psql")
        write_script(programs / "sudo", f'[ "$*" = "-iu postgres psql" ] && '
                                        f"exec {psql} -vON_ERROR_STOP=1 postgres://postgres@127.0.0.1:{db.port}/postgres")
        (programs / "node").symlink_to(node())
        mqtt, http = free_port(), free_port()
        environment = os.environ | {
            "HOME": str(tmp_path), "PATH": f"{programs}:{os.environ['PATH']}", "LC_ALL": "C", "PYTHONUNBUFFERED": "1",
            "HOLDFAST_LISTENERS_MQTT": f"127.0.0.1:{mqtt}", "HOLDFAST_LISTENERS_CLUSTER": "127.0.0.1:0",
            "HOLDFAST_LISTENERS_HTTP": f"127.0.0.1:{http}", "HOLDFAST_URL": f"127.0.0.1:{http}",
        }
        # `ready` asks the default port, whatever HOLDFAST_URL says.
        write_script(programs / "holdfast", f'[ "$1" != ready ] || set -- "$@" --http {http}\nexec {binary()} "$@"')
        yield {"1883": mqtt, "5432": db.port}, lambda: terminals.enter_context(contextlib.closing(Terminal(environment)))


def test_the_page_shows_each_file_of_the_tutorial_unchanged():
    files = {path.name: path.read_text() for path in (DOCS / "tutorial").iterdir() if path.is_file()}
    assert dict(LISTING.findall(PAGE)) == files


@pytest.mark.timeout(240)
@pytest.mark.usefixtures("holdfast_only")
@pytest.mark.parametrize("language", ["python", "javascript"])
def test_the_tutorial_works_as_written(machine, tmp_path, language):
    ports, open_terminal = machine
    page = Page(language, ports)
    folder = tmp_path / "holdfast-tutorial"
    first = open_terminal()

    def start_worker():
        second = open_terminal()
        second.run(enter_folder)
        second.start(page.commands())
        return second

    def wait_for_table():
        query, rows = page.commands(), page.output()
        until(lambda: first.run(query), lambda found: found == rows)

    # 1 Start a node
    enter_folder = page.commands()
    first.run(enter_folder)
    assert re.search("pip install paho-mqtt|npm install .*mqtt", page.commands())
    write_script(folder / "venv/bin/python", f'exec {sys.executable} "$@"')
    (folder / "node_modules").symlink_to(installed("js/node_modules"))
    first.run(page.commands())

    # 2 Start the worker
    for name, text in page.files.items():
        (folder / name).write_text(text)
    worker = start_worker()
    greeting = page.output()
    assert worker.read_until(greeting[-1]) == greeting

    # 3 Publish readings
    assert first.run(page.commands()) == page.output()
    results = page.output()
    assert worker.read_until(results[-1]) == results

    # The page does not show this: an invalid reading must not stop the worker.
    for payload in ("68", "{", "{}"):
        first.run(f"holdfast publish plant/broken/fahrenheit '{payload}'\n")
        worker.read_until("broken: skipped an invalid reading")

    # 4 Write the results to PostgreSQL
    first.run(page.commands())
    first.run(page.commands())
    wait_for_table()

    # 5 Stop the worker and kill the node
    worker.close()
    assert any(line.startswith("no ") and "not connected" in line for line in first.run(page.commands()))
    first.run(page.commands())
    worker = start_worker()
    wait_for_table()

    # 6 Clean up
    worker.close()
    first.run(page.commands())
    assert not folder.exists()
    assert not page.blocks, "the page has steps that this test does not run"
