"""What some Rust tests need of the machine. They are in a module with the name of their prerequisite, and fail without it."""

import os
import shutil
import subprocess
import tempfile
from dataclasses import dataclass


@dataclass(frozen=True)
class Missing:
    """A prerequisite that this machine lacks."""

    module: str
    reason: str
    # CI installs all tools, so there a missing one is a fault of the set-up. A permission of the kernel cannot be installed.
    is_tool: bool


def can_mount() -> bool:
    with tempfile.TemporaryDirectory() as folder:
        script = 'mount -t tmpfs -o size=1m tmpfs "$0" && umount "$0"'
        return subprocess.run(["sh", "-c", script, folder], capture_output=True, check=False).returncode == 0


def missing_prerequisites() -> list[Missing]:
    missing = []
    if not can_mount():
        missing.append(Missing("needs_mount::", "this user may not mount a file system", is_tool=False))
    if not shutil.which("mosquitto", path=os.environ["PATH"] + ":/usr/sbin:/usr/local/sbin"):
        missing.append(Missing("needs_mosquitto::", "mosquitto is not installed", is_tool=True))
    return missing


def to_skip() -> list[Missing]:
    """In CI a test whose tool is missing runs, and fails."""
    return [missing for missing in missing_prerequisites() if not (missing.is_tool and os.environ.get("CI"))]
