"""Commands that take a payload do not guess whether redirected input is meant as that."""

import socket
import subprocess

import pytest
from broker import binary, call

pytestmark = pytest.mark.usefixtures("holdfast_only")


def run(node, *words, **options):
    return subprocess.run([binary(), *words, "--http", node.http], capture_output=True, text=True, **options)


def retained(node, topic):
    return call(node, "GET", f"retained?filter={topic}")[1]["items"]


def test_redirected_input_without_a_payload_is_a_misuse_and_deletes_nothing(shared, name, tmp_path):
    assert run(shared, "publish", name, "--retain", "--file", "-", input="on").returncode == 0
    (tmp_path / "input").write_text("off")
    near, far = socket.socketpair()
    with near, far, (tmp_path / "input").open() as file:
        for source in ({"input": "off"}, {"stdin": file}, {"stdin": far}):
            for words in (["publish", name, "--retain"], ["request", name], ["topic-rule", "test", name]):
                result = run(shared, *words, **source)
                assert result.returncode == 2 and "--file -" in result.stderr and "''" in result.stderr
    assert len(retained(shared, name)) == 1


@pytest.mark.parametrize(("payload", "source"), [([""], {"input": "unread"}), ([], {"stdin": subprocess.DEVNULL})])
def test_an_empty_payload_that_is_meant_deletes_the_retained_message(shared, name, payload, source):
    assert run(shared, "publish", name, "on", "--retain", input="unread").returncode == 0
    assert retained(shared, name)
    result = run(shared, "publish", name, *payload, "--retain", **source)
    assert (result.returncode, result.stderr, retained(shared, name)) == (0, "", [])
