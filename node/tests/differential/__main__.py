"""Plays generated scripts on mosquitto and on Holdfast, and exits with code 1 if the clients see a difference."""

import argparse
import shlex
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from hypothesis.configuration import set_hypothesis_home_dir

from .brokers import mosquitto_version, start_brokers
from .search import Result, Search
from .steps import parse_script

# Each batch has new brokers and the next seed, so it can be repeated alone.
BATCH_SCRIPTS = 500


@dataclass(frozen=True)
class Batch:
    seed: int
    scripts: int
    nodes: int
    settings: list[str]

    def run(self) -> Result:
        with start_brokers(self.nodes, self.settings) as brokers, tempfile.TemporaryDirectory() as cache:
            set_hypothesis_home_dir(cache)
            return Search(brokers).run(self.seed, self.scripts)

    def command(self) -> str:
        settings = "".join(f" --set {shlex.quote(setting)}" for setting in self.settings)
        return f"./just differential seed={self.seed} --scripts {self.scripts} --nodes {self.nodes}{settings}"


def parse_arguments() -> argparse.Namespace:
    def seed(text: str) -> int:
        return int(text.removeprefix("seed="))

    def count(text: str) -> int:
        if int(text) < 1:
            raise argparse.ArgumentTypeError("must be at least 1")
        return int(text)

    parser = argparse.ArgumentParser(prog="./just differential", description=__doc__)
    parser.add_argument("seed", nargs="?", type=seed, default=int(time.time()), metavar="seed=N", help="default: the time")
    parser.add_argument("--scripts", type=count, default=1000, help="the number of different scripts (default: 1000)")
    parser.add_argument("--nodes", type=count, default=1, help="the number of Holdfast's nodes (default: 1)")
    parser.add_argument("--jobs", type=count, default=2, help="the number of batches that run at once (default: 2)")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting for Holdfast, in TOML")
    parser.add_argument("--play", type=Path, metavar="FILE", help="play only the script in this file, which is run as Python")
    parser.add_argument("--allow-unrepeated", action="store_true", help="only print a difference that does not appear again")
    return parser.parse_args()


def play_file(arguments: argparse.Namespace) -> Result:
    script = parse_script(arguments.play.read_text())
    with start_brokers(arguments.nodes, arguments.set) as brokers:
        search = Search(brokers)
        search.check(script)
    print_differences(search.result)
    return search.result


def run_batches(arguments: argparse.Namespace) -> list[Result]:
    """Starts no further batch after one has failed."""
    batches = [Batch(arguments.seed + number, min(BATCH_SCRIPTS, arguments.scripts - first), arguments.nodes, arguments.set)
               for number, first in enumerate(range(0, arguments.scripts, BATCH_SCRIPTS))]
    results = []
    with ProcessPoolExecutor(arguments.jobs) as pool:
        for batch, result in zip(batches, pool.map(Batch.run, batches), strict=True):
            results.append(result)
            print_differences(result)
            if result.failure or result.unrepeated:
                print(f"again with: {batch.command()}")
            print(f"seed {batch.seed}: {result.scripts} scripts", flush=True)
            if result.failure:
                pool.shutdown(cancel_futures=True)
                break
    return results


def print_differences(result: Result) -> None:
    for report in result.unrepeated:
        print(f"The brokers differed once, and then agreed. {report}")
    if result.failure:
        print(f"The brokers differ. {result.failure}")


def main() -> int:
    arguments = parse_arguments()
    results = [play_file(arguments)] if arguments.play else run_batches(arguments)
    print(f"Scripts that needed an accepted difference from mosquitto {mosquitto_version()}:")
    for name, scripts in sum((result.accepted for result in results), Counter()).most_common():
        print(f"{scripts:8} {name}")
    totals = ", ".join(f"{sum(getattr(result, name) for result in results)} {name}" for name in ("scripts", "steps", "packets"))
    failures = sum(result.failure is not None for result in results)
    unrepeated = sum(len(result.unrepeated) for result in results)
    print(f"{totals}; differences: {failures} repeated, {unrepeated} unrepeated")
    return 1 if failures or unrepeated and not arguments.allow_unrepeated else 0


if __name__ == "__main__":
    sys.exit(main())
