"""Judges figures by the limits, and prints them as rows of a Markdown table."""

import math
from dataclasses import dataclass

from .case import Figures, Growth
from .usage import MIB

STALL_SECONDS_MAX = 0.050
# An excess below these amounts is noise. Written bytes depend on how many messages share a sync, and the allocator takes
# memory in large pieces.
CPU_NOISE_SECONDS = 0.020
WRITTEN_NOISE_BYTES = MIB
MEMORY_NOISE_BYTES = 32 * MIB
HEADER = (
    "| case | nodes | size | deliveries | CPU, ms | busiest threads, ms | written, KiB | memory, MiB | stall, ms | result |\n"
    "| --- | ---: | ---: | ---: | ---: | --- | ---: | ---: | ---: | --- |"
)


@dataclass(frozen=True)
class Miss:
    text: str
    # The figure divided by its limit. Work that was not done, or a broken requirement of a case, is the worst.
    severity: float = math.inf


@dataclass(frozen=True)
class Row:
    name: str
    nodes: int
    size: int
    unit: str
    figures: Figures


def _growth_misses(small: Row, large: Row) -> list[Miss]:
    before, after = small.figures, large.figures
    # Sizes that are not ten times apart get the limit of as many tenfold steps as lie between them.
    steps = math.log10(large.size / small.size)
    misses = []
    for name, unit, scale, old, new, growth, noise in [
        ("CPU time", "ms", 1e-3, before.total_cpu_seconds, after.total_cpu_seconds, after.growth, CPU_NOISE_SECONDS),
        ("written", "KiB", 1024, before.written_bytes, after.written_bytes, after.growth, WRITTEN_NOISE_BYTES * large.nodes),
        ("memory", "MiB", MIB, before.memory_bytes, after.memory_bytes, Growth.EACH, MEMORY_NOISE_BYTES),
    ]:
        factor = growth**steps
        limit = old * factor + noise
        if new > limit:
            text = f"{name} grew from {old / scale:,.0f} to {new / scale:,.0f} {unit}, more than {factor:.3g} times"
            misses.append(Miss(text, new / limit))
    return misses


def judge(row: Row, smaller: Row | None) -> list[Miss]:
    """The misses of a row. `smaller` is the same event at the size before."""
    figures = row.figures
    misses = [Miss(text) for text in figures.misses]
    if figures.stall_seconds > STALL_SECONDS_MAX:
        text = f"stall of {figures.stall_seconds * 1000:,.0f} ms ({figures.stall_cause})"
        misses.append(Miss(text, figures.stall_seconds / STALL_SECONDS_MAX))
    if smaller and figures.is_complete:
        misses += _growth_misses(smaller, row)
    return misses


def format_row(row: Row, misses: list[Miss]) -> str:
    figures = row.figures
    busiest = sorted(figures.cpu_seconds.items(), key=lambda item: -item[1])[:3]
    measured = [
        f"{figures.deliveries:,}",
        f"{figures.total_cpu_seconds * 1000:,.0f}",
        ", ".join(f"{name} {seconds * 1000:,.0f}" for name, seconds in busiest),
        f"{figures.written_bytes / 1024:,.0f}",
        f"{figures.memory_bytes / MIB:,.0f}",
        f"{figures.stall_seconds * 1000:,.0f}",
    ]
    verdict = [f"MISS: {miss.text}" for miss in misses] or ["ok"]
    cells = [row.name, str(row.nodes), f"{row.size:,}", *(measured if busiest else ["-"] * len(measured))]
    return f"| {' | '.join(cells)} | {'; '.join(verdict + figures.notes)} |"


def format_misses(misses: list[tuple[Row, Miss]]) -> str:
    """The list of all misses, worst first."""
    ordered = sorted(misses, key=lambda item: -item[1].severity)
    return "\n".join(f"- {row.name}, --nodes {row.nodes}, {row.size:,} {row.unit}: {miss.text}" for row, miss in ordered)
