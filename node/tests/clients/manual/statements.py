"""docs/internals/conformance.md has every statement of the specifications, each with tests that exist."""

import pathlib
import subprocess
import sys

SCRIPT = pathlib.Path(__file__).parents[4] / "scripts/test/conformance.py"


def test_every_statement_of_mqtt_has_its_row_and_its_tests():
    done = subprocess.run([sys.executable, SCRIPT, "--check"], capture_output=True, text=True, timeout=50)
    assert (done.returncode, done.stderr.strip()) == (0, "")
