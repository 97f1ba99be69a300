"""Fixtures: a broker to share, and a broker of one's own that can be killed and started again."""

import itertools
import os
import pathlib
import sys

import pytest

HERE = pathlib.Path(__file__).parent
# Files import each other by their bare names, so no two may have the same one.
sys.path[:0] = [str(folder) for folder in [*sorted(HERE.glob("*/")), HERE.parent / "interop", HERE.parent / "console"]]
# Each worker of xdist would compile all files again, which takes it seconds. Programs that tests start still write no bytecode.
if "CARGO_TARGET_DIR" in os.environ:
    sys.pycache_prefix = os.path.join(os.environ["CARGO_TARGET_DIR"], "pycache")
    sys.dont_write_bytecode = False
# The two applications are large, so only `./just interop` installs them, and names their files.
collect_ignore = ["conftest.py", "helpers", "applications/home_assistant.py", "applications/zigbee2mqtt.py"]

import tools  # noqa: E402
from broker import Broker, started  # noqa: E402
from client import Client  # noqa: E402
from raw import CONNACK, HOUR, Raw, connect as connect_packet  # noqa: E402
from result_lines import ResultLines  # noqa: E402
from run_times import pytest_collection_modifyitems, pytest_runtest_protocol  # noqa: E402, F401

numbers = itertools.count(1)


def pytest_addoption(parser):
    parser.addoption("--result-lines", action="store_true", help="print each result at once, for scripts/test/test.sh")
    parser.addoption("--forbid-tools", action="store_true", help="fail a test that needs more than ./just test installs")


def pytest_configure(config):
    tools.are_forbidden = config.getoption("--forbid-tools")
    tools.watch()
    # The workers of xdist send their results to the first process.
    if config.getoption("--result-lines") and not hasattr(config, "workerinput"):
        config.pluginmanager.register(ResultLines())


@pytest.fixture(scope="session")
def shared(tmp_path_factory):
    """One broker for all tests that do not stop it. Tests keep apart by names: see `name`."""
    with started(Broker(tmp_path_factory.mktemp("broker"))) as broker:
        yield broker


@pytest.fixture
def own(tmp_path):
    """A broker of the test's own: `kill`, `stop` and `start` keep its data directory and ports."""
    with started(Broker(tmp_path)) as broker:
        yield broker


@pytest.fixture
def name():
    """A word that no other test uses: the root of a test's topics and client ids."""
    return f"t{os.getpid()}x{next(numbers)}"


@pytest.fixture
def connect(shared):
    """Makes connected paho clients, of the shared broker unless told otherwise; ends them with the test."""
    clients = []

    def make(client_id="", broker=None, **options):
        client = Client(broker or shared, client_id, **options)
        clients.append(client)
        return client.connect()

    yield make
    for client in clients:
        client.close()


@pytest.fixture
def raw(shared):
    """Opens sockets that speak hand-written bytes; closes them with the test."""
    sockets = []

    def make(broker=None):
        sockets.append(Raw(broker or shared))
        return sockets[-1]

    yield make
    for socket in sockets:
        socket.close()


@pytest.fixture
def speak(raw, name):
    """Connected clients of hand-written bytes. Each has an id of its own unless told otherwise."""

    def make(version=5, client_id=None, broker=None, **options):
        client_id = f"{name}-{next(numbers)}" if client_id is None else client_id
        socket = raw(broker)
        socket.version = version
        if not options.get("clean", True) and version == 5:
            options.setdefault("props", HOUR)
        socket.connack = socket.send(connect_packet(client_id, version, **options)).expect(CONNACK)
        assert socket.connack[1] == 0, socket.connack
        return socket

    return make


@pytest.fixture(scope="module")
def browser():
    # The tests of the runner use this file without the folder of that module.
    from tab import chromium

    with chromium() as browser:
        yield browser


@pytest.fixture
def faultless():
    """Takes a tab of the console, and returns it. At the end of the test it is closed, and may not have had a fault."""
    tabs = []
    yield lambda tab: tabs.append(tab) or tab
    faults = [fault for tab in tabs for fault in tab.faults]
    for tab in tabs:
        tab.context.close()
    assert not faults


@pytest.fixture
def holdfast_only(shared):
    """Skips what mosquitto 2.0 has no counterpart for, or does otherwise than specified."""
    if shared.is_mosquitto:
        pytest.skip("mosquitto does otherwise")
