"""Commands that change something, with the harm that they state."""

import json
import os
import pty
import subprocess
import types

from access_api import EVERYTHING, enter
from broker import binary, call, until

ROLES = {"all": {"rules": EVERYTHING}}


def run(node, *arguments, document=None):
    """The exit code, the output, and the lines about harm. `document` goes into a file, which is the last argument."""
    file = node.directory / "input.json"
    file.write_text(json.dumps(document))
    command = [binary(), *arguments, *([file] if document is not None else []), "--http", node.http]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    assert "harm" not in done.stdout
    harm = [line.removeprefix("harm: ") for line in done.stderr.splitlines() if line.startswith(("harm: ", "unknown harm: "))]
    return types.SimpleNamespace(code=done.returncode, out=done.stdout, errors=done.stderr, harm=harm)


def on_a_terminal(node, typed, *arguments):
    outer, inner = pty.openpty()
    os.write(outer, typed)
    code = subprocess.run([binary(), *arguments, "--http", node.http], stdin=inner, stdout=inner, stderr=inner).returncode
    shown = os.read(outer, 10_000).decode()
    os.close(outer)
    os.close(inner)
    return code, shown


def harm(node, *arguments, **options):
    done = run(node, *arguments, **options)
    assert done.code in (0, 3), done
    return done.harm


def users(*names, **fields):
    return [{"user": name, "no_password": True, "roles": ["all"]} | fields for name in names]


def ready(node):
    until(lambda: call(node, "POST", "apply", {"resources": []})[0] == 200)
    until(lambda: call(node, "GET", "cluster")[1]["feature_level"] >= 18)
    return node


def device(node, name, **options):
    return enter(node, name, (name, "any"), **options)
