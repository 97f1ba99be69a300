#!/usr/bin/env python3
"""Measures what integrations and lifecycle events cost clients that do not use them. Fails if a goal is missed.

    scripts/demand-cost.py DIRECTORY [PAIRS [SECONDS]]

DIRECTORY has optimised builds of `holdfast` and `holdfast-chaos`. Each pair is one run with the feature and one without
it, on new nodes and in alternating order. The result is the median of the ratios.
"""

import json
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile

sys.dont_write_bytecode = True
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "node/tests/clients"))
from target_node import TargetNode  # noqa: E402

# Name, workload, its figure, the feature, and the lowest ratio. The topics of the workloads begin with `load/` too.
CASES = [("QoS 0 fan-in beside integrations that do not match", "fan-in", "messages_per_second", "integrations", 0.97),
         ("connect with `connected` and `disconnected`", "connect", "connects_per_second", "events", 0.60)]
FILTERS = ["plant/+/order/#", "load/other/#", "sensors/#"]


def measure(binaries, workload, feature, seconds):
    """The figures of one run."""
    with tempfile.TemporaryDirectory() as directory:
        node = TargetNode(pathlib.Path(directory))
        node.arguments, node.config = (), 'events.publish = ["connected", "disconnected"]' if feature == "events" else ""
        with node:
            for number, topic in enumerate(FILTERS if feature == "integrations" else []):
                node.save(f"idle-{number}", kind="http", url="http://127.0.0.1:9", topics=[topic])
            command = [f"{binaries}/holdfast-chaos", "load", workload, "--port", str(node.port), "--warmup", "0.5",
                       "--duration", seconds]
            return json.loads(subprocess.run(command, check=True, capture_output=True).stdout)


def main(binaries, pairs="21", seconds="3"):
    os.environ["HOLDFAST_BIN"] = f"{binaries}/holdfast"
    missed = False
    for name, workload, figure, feature, goal in CASES:
        runs = [{one: measure(binaries, workload, one, seconds)[figure] for one in [None, feature][::1 if pair % 2 else -1]}
                for pair in range(int(pairs))]
        ratios = sorted(run[feature] / run[None] for run in runs)
        ratio, without = statistics.median(ratios), statistics.median(run[None] for run in runs)
        print(f"{name}: {ratio:.1%} of {without:,.0f} a second (pairs from {ratios[0]:.0%} to {ratios[-1]:.0%}; goal {goal:.0%})")
        missed |= ratio < goal
    return int(missed)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]) if 2 <= len(sys.argv) <= 4 else __doc__)
