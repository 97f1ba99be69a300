"""The servers, clients and packages that scripts/setup/test-tools.sh installs.

A test that meets a missing one is skipped, and in CI it fails.
Programs and imports need no declaration, because `watch` sees them.
"""

import importlib.machinery
import os
import pathlib
import re
import shutil
import socket
import sys

import pytest

FOLDER = pathlib.Path(__file__).parents[4] / ".tools"
PROGRAMS = {
    "certutil", "chromedriver", "chromium", "chromium-headless-shell", "clickhouse-server", "curl", "haproxy",
    "holdfast-interop-rumqttc", "influxd", "initdb", "kcat", "mosquitto", "mosquitto_ctrl", "mosquitto_passwd", "mosquitto_pub",
    "mosquitto_rr", "mosquitto_sub", "nginx", "node", "openssl", "pg_basebackup", "postgres", "prometheus", "promtool", "psql",
    "tansu", "victoria-metrics", "weed",
}
# Those that are recognised in the text of a shell script. The names of the others are also ordinary arguments.
IN_SCRIPTS = re.compile(r"\b(curl|kcat|openssl|mosquitto_(?:ctrl|passwd|pub|rr|sub))\b")
MODULES = {"aiokafka", "confluent_kafka", "kafka", "playwright"}
# Set for the tests of `./just test`. CI has all tools, so nobody would notice otherwise that one of those tests needs one.
are_forbidden = False


def need(name, is_installed):
    if are_forbidden:
        pytest.fail(f"./just test does not install {name}; take this test out of .config/essential-tests.toml")
    if is_installed:
        return
    if os.environ.get("CI"):
        pytest.fail(f"{name} is not installed")
    pytest.skip(f"{name} is not installed", allow_module_level=True)


def program(name):
    """The path of a program. Servers are often outside the PATH of a user."""
    found = shutil.which(name, path=os.environ["PATH"] + ":/usr/sbin:/usr/local/sbin")
    need(os.path.basename(name), found)
    return found


def installed(folder):
    """The path of a folder of .tools."""
    need(folder.partition("/")[0], (FOLDER / folder).exists())
    return FOLDER / folder


def has_ipv6():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


def check_script(text):
    for name in IN_SCRIPTS.findall(text):
        program(name)


def check_start(event, arguments):
    if event != "subprocess.Popen":
        return
    path, words = os.fspath(arguments[0]), arguments[1]
    name = os.path.basename(path)
    if name in PROGRAMS:
        need(name, shutil.which(path))
    elif name in ("sh", "bash"):
        check_script(" ".join(map(str, words)))


class ImportCheck:
    """Python asks this finder first. It finds nothing, so the usual ones follow."""

    @staticmethod
    def find_spec(name, *_):
        if name in MODULES:
            need(name, importlib.machinery.PathFinder.find_spec(name))


def watch():
    sys.addaudithook(check_start)
    sys.meta_path.insert(0, ImportCheck)
