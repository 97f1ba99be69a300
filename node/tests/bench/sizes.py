"""Checks that the cost of a node follows its traffic, and not the size of the fleet. It exits with code 1 if a limit is missed.

Each case grows one size tenfold, and measures the same events at each size. docs/internals/measuring.md has the limits.
"""

import argparse
import sys
import time
from collections.abc import Iterator

from sizing import crossing, firmware, known
from sizing.case import Case, run_events
from sizing.nodes import raise_file_limit
from sizing.report import HEADER, Miss, Row, format_misses, format_row, judge

CASES = known.CASES + firmware.CASES + crossing.CASES


def numbers(text: str) -> list[int]:
    found = sorted({int(word) for word in text.split(",")})
    if found[0] < 1:
        raise ValueError(text)
    return found


def is_named(name: str, group: str, event: str) -> bool:
    return name in (group, event, f"{group}/{event}")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="./just bench sizes", description=__doc__)
    parser.add_argument("--only", type=lambda text: text.split(","), default=[], metavar="NAME,...",
                        help="groups, events or single rows, such as shares, rest or shares/rest")
    parser.add_argument("--nodes", type=numbers, default=[1, 3], metavar="N,...", help="numbers of nodes (default: 1,3)")
    parser.add_argument("--quick", action="store_true", help="only the two smallest sizes of each case")
    parser.add_argument("--sizes", type=numbers, metavar="N,...", help="these sizes instead of those of the case")
    parser.add_argument("--wait", type=float, default=30, metavar="SECONDS", help="the time limit of one step (default: 30)")
    parser.add_argument("--list", action="store_true", help="print the rows and their sizes, and run nothing")
    options = parser.parse_args()
    for name in options.only:
        if not any(is_named(name, case.group, event) for case in CASES for event in case.events):
            parser.error(f'no group, event or row is named "{name}"; --list prints the rows')
    return options


def selected_events(case: Case, names: list[str]) -> list[str]:
    return [event for event in case.events if not names or any(is_named(name, case.group, event) for name in names)]


def sizes_of(case: Case, options: argparse.Namespace) -> list[int]:
    return options.sizes or list(case.sizes[:2] if options.quick else case.sizes)


def grow(case: Case, node_count: int, options: argparse.Namespace) -> Iterator[tuple[Row, list[Miss]]]:
    """Runs a case from size to size. An event that was not completed is left out at the larger sizes."""
    events = selected_events(case, options.only)
    smaller: dict[str, Row] = {}
    for size in sizes_of(case, options):
        results = run_events(case, events, size, node_count, options.wait)
        for event, figures in results.items():
            row = Row(f"{case.group}/{event}", node_count, size, case.unit, figures)
            yield row, judge(row, smaller.get(event))
            smaller[event] = row
        events = [event for event in events if results[event].is_complete]


def main() -> int:
    options = parse_options()
    if options.list:
        for case in CASES:
            for event in selected_events(case, options.only):
                print(f"{case.group + '/' + event:32}{', '.join(map(str, sizes_of(case, options)))} {case.unit}")
        return 0
    raise_file_limit()
    began = time.monotonic()
    all_misses: list[tuple[Row, Miss]] = []
    print(HEADER, flush=True)
    for case in CASES:
        for node_count in options.nodes:
            for row, misses in grow(case, node_count, options):
                print(format_row(row, misses), flush=True)
                all_misses += [(row, miss) for miss in misses]
    print(f"\nMisses after {time.monotonic() - began:.0f} s: {len(all_misses)}")
    if all_misses:
        print(f"\n{format_misses(all_misses)}")
    return 1 if all_misses else 0


if __name__ == "__main__":
    sys.exit(main())
