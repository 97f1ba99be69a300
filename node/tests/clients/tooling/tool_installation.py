"""scripts/setup/test-tools.sh says first what it will install, and leaves the services of the machine alone."""

import os
import subprocess
from pathlib import Path

SCRIPT = Path(__file__).parents[4] / "scripts/setup/test-tools.sh"
# They note their calls. The machine has the service `owned`, without its program in the PATH.
PROGRAMS = {
    "apt-get": 'echo "apt-get $*" >&3',
    "systemctl": 'if [ "$1" = cat ]; then [ "$2" = owned.service ]; else echo "systemctl $*" >&3; fi',
    "sudo": "exit 1",
}


def set_up(folder, group, user_id):
    """Runs the script with another list of tools. Returns its exit code, and its messages and calls in their order."""
    (folder / "scripts/setup").mkdir(parents=True)
    for name, body in (PROGRAMS | {"id": f"echo {user_id}", "scripts/setup/tools.sh": ""}).items():
        (folder / name).write_text(f"#!/bin/sh\n{body}\n")
        (folder / name).chmod(0o755)
    (folder / "scripts/setup/install.sh").symlink_to(SCRIPT.with_name("install.sh"))
    copy = folder / "scripts/setup/test-tools.sh"
    copy.write_text(SCRIPT.read_text().removesuffix('main "$@"\n') + f"group_test() {{ {group}; }}\nmain test 3>&2\n")
    done = subprocess.run(["sh", copy], env=os.environ | {"PATH": f"{folder}:{os.environ['PATH']}"}, stdin=subprocess.DEVNULL,
                          capture_output=True, text=True)
    return done.returncode, done.stderr.splitlines()


def test_the_whole_plan_comes_first_and_only_a_new_service_is_disabled(tmp_path):
    group = "server kelp false; server 'owned module' false; server present true; debian reef false"
    code, lines = set_up(tmp_path, group, 0)
    assert [line.split()[1:4] for line in lines[:3]] == [
        ["will", "install", "kelp"], ["will", "not", "install"], ["will", "install", "reef"]]
    assert [line.split()[-1] for line in lines if line.startswith("apt-get")] == ["kelp", "reef"]
    assert [line for line in lines if line.startswith("systemctl")] == ["systemctl disable --now kelp"]
    assert (code, lines[-1]) == (1, "set-up: still missing: owned module")


def test_a_user_without_root_is_told_what_is_missing(tmp_path):
    code, lines = set_up(tmp_path, "server kelp false; debian reef false", 1000)
    assert all(line.startswith("set-up: ") for line in lines), lines
    assert (code, lines[-1]) == (1, "set-up: still missing: kelp reef")
