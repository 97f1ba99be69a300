"""Each linter of scripts/lint finds a planted fault in a new file, and leaves the exempt files alone."""

import pathlib
import subprocess
import sys

import pytest
from tools import installed

LINT = pathlib.Path(__file__).parents[4] / "scripts/lint/lint.py"
UNTYPED_PYTHON = "def twice(number):\n    return 2 * number\n"
UNTYPED_JS = "export const twice = (number) => 2 * number\n"


def lint(folder, files):
    installed("linters")
    installed("linters-js")
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    return subprocess.run([sys.executable, LINT], cwd=folder, capture_output=True, text=True)


@pytest.mark.parametrize("linter, name, text, finding", [
    ("ruff", "tests/new.py", "import os\n", "F401"),
    ("shellcheck", "tests/new", "#!/bin/sh\nls $1\n", "SC2086"),
    ("oxlint", "tests/new.js", "debugger\n", "no-debugger"),
    ("mypy", "new.py", UNTYPED_PYTHON, "no-untyped-def"),
    ("tsc", "new.js", UNTYPED_JS, "TS7006"),
])
def test_a_fault_in_a_new_file_fails_the_lint(tmp_path, linter, name, text, finding):
    result = lint(tmp_path, {name: text})
    assert result.returncode == 1 and f"{linter} failed" in result.stdout and finding in result.stdout, result


def test_tests_need_no_types_and_exempt_files_no_lint_also_if_a_new_file_imports_them(tmp_path):
    result = lint(tmp_path, {
        "tests/new.py": UNTYPED_PYTHON,
        "tests/new.js": UNTYPED_JS,
        "scripts/release/sbom.py": "import os\n",
        "node/tests/interop/mqttjs_client.js": "debugger\n" + UNTYPED_JS,
        "new.js": 'import { twice } from "./node/tests/interop/mqttjs_client.js"\nexport const four = twice(2)\n',
    })
    assert (result.returncode, result.stdout) == (0, "lint: no finding in 3 files\n"), result
