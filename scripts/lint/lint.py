#!/usr/bin/env python3
"""Lints the Python, JavaScript and shell files below the working directory, except those of exempt.txt.

ruff, oxlint and shellcheck read all of them; mypy and tsc read those that are no tests.
`scripts/setup/tools.sh linters` installs them.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
TOOLS = HERE.parents[1] / ".tools"
EXEMPT = frozenset((HERE / "exempt.txt").read_text().splitlines())
SKIPPED_FOLDERS = {".git", ".tools", ".venv", "corpus", "dist", "node_modules", "target"}
SUFFIXES = {".py": "python", ".js": "javascript", ".mjs": "javascript", ".cjs": "javascript", ".sh": "shell", ".bash": "shell"}
INTERPRETERS = {b"python": "python", b"sh": "shell", b"bash": "shell"}


@dataclass(frozen=True)
class Linter:
    """A command that takes the files of one language."""

    language: str
    command: list[str]
    reads_tests: bool = True


LINTERS = [
    Linter("python", ["ruff", "check", "--no-cache", "--config", str(HERE / "ruff.toml")]),
    Linter("shell", ["shellcheck"]),
    Linter("javascript", ["oxlint", "--deny-warnings"]),
    Linter("python", ["mypy", "--strict", "--follow-imports=silent", "--scripts-are-modules", f"--cache-dir={os.devnull}"],
           reads_tests=False),
    # The declarations of MQTT.js need the globals of Node.js, which the console must not see. --skipLibCheck does without them.
    Linter("javascript", ["tsc", "--allowJs", "--checkJs", "--noEmit", "--strict", "--pretty", "false",
                          "--target", "esnext", "--module", "preserve", "--skipLibCheck"], reads_tests=False),
]


def language_of(path: Path) -> str | None:
    """The language of a file, by its suffix or else its first line."""
    if path.suffix:
        return SUFFIXES.get(path.suffix)
    with path.open("rb") as file:
        interpreter = re.match(rb"#!.*\b(python|sh|bash)", file.readline(100))
    return INTERPRETERS[interpreter[1]] if interpreter else None


def is_test(path: Path) -> bool:
    return "tests" in path.parts or path.name.startswith("test_")


def linted_files() -> Iterator[Path]:
    for folder, folders, names in os.walk("."):
        folders[:] = set(folders) - SKIPPED_FOLDERS
        yield from (path for name in names if (path := Path(folder, name)).is_file() and str(path) not in EXEMPT)


def tsc_project(files: list[Path], folder: Path) -> str:
    """Writes a project file with the import map of the console, which tsc does not take as flags."""
    paths = {f"{name}/*": [str(Path("node/web/src", name, "*").absolute())] for name in ("lib", "ui")}
    paths["*"] = [str(TOOLS / "linters-js/node_modules/*")]
    project = folder / "tsconfig.json"
    project.write_text(json.dumps({"compilerOptions": {"paths": paths}, "files": [str(file.absolute()) for file in files]}))
    return str(project)


def passes(linter: Linter, files: list[Path]) -> bool:
    """Runs a linter, and prints its findings."""
    programs = [TOOLS / "linters/bin", TOOLS / "linters-js/node_modules/.bin"]
    environment = {"PATH": os.pathsep.join([*map(str, programs), os.environ["PATH"]]), "PYTHONPATH": str(TOOLS / "linters")}
    with tempfile.TemporaryDirectory() as folder:
        arguments = ["--project", tsc_project(files, Path(folder))] if linter.command[0] == "tsc" else list(map(str, files))
        result = subprocess.run([*linter.command, *arguments], env=os.environ | environment, text=True,
                                stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    if result.returncode == 0:
        return True
    # tsc also checks the exempt files that a new one imports. Its findings begin with `FILE(LINE,COLUMN)`.
    findings = [text for text in re.split(r"\n(?=\S)", result.stdout) if text.partition("(")[0] not in EXEMPT]
    if findings:
        print(f"lint: {linter.command[0]} failed", *findings, sep="\n")
    return not findings


def main() -> int:
    languages = {path: language for path in sorted(linted_files()) if (language := language_of(path))}
    for linter in LINTERS:
        files = [path for path in languages if languages[path] == linter.language and (linter.reads_tests or not is_test(path))]
        if files and not passes(linter, files):
            return 1
    print(f"lint: no finding in {len(languages)} files")
    return 0


if __name__ == "__main__":
    sys.exit(main())
