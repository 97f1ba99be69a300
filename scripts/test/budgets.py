"""Compares the CPU time of the suites with their budgets. An excess fails nothing, because machines differ."""

import tomllib
from collections.abc import Mapping
from pathlib import Path

BUDGETS = Path(__file__).parents[2] / ".config/budgets.toml"


def table(part: str, cpu_seconds: Mapping[str, float]) -> str:
    """A line for each suite of the part `essential` or `rest`."""
    budgets = tomllib.loads(BUDGETS.read_text())[part]
    lines = [f"   CPU s   budget  suite of the part `{part}`\n"]
    for suite, seconds in cpu_seconds.items():
        excess = seconds / budgets[suite] - 1
        warning = f": {excess:.0%} OVER ITS BUDGET in .config/budgets.toml" if excess > 0 else ""
        lines.append(f"{seconds:8.0f} {budgets[suite]:8}  {suite}{warning}\n")
    return "".join(lines)
