"""One batch: Hypothesis generates scripts from a seed, and shrinks the first one that differs."""

import contextlib
import random
import time
from collections import Counter
from dataclasses import dataclass, field

import hypothesis
from hypothesis.database import InMemoryExampleDatabase

from .allowances import Allowances
from .brokers import Brokers
from .comparison import PATIENCE_SECONDS, Difference, compare
from .generator import scripts
from .reference import record
from .simplify import simplify
from .steps import Script, format_script

# A difference is played again this often, to learn whether it depends on timing.
REPEATS = 3
# Shrinking waits less for a missing packet. Its result is confirmed with the whole patience.
SHRINK_PATIENCE_SECONDS = 0.5
SHRINK_SECONDS = 5
# More than any script needs.
ENTROPY_BYTES = 4096


@dataclass
class Result:
    scripts: int = 0
    steps: int = 0
    packets: int = 0
    # The number of scripts that needed each accepted difference.
    accepted: Counter[str] = field(default_factory=Counter)
    # The reports of differences that did not appear again.
    unrepeated: list[str] = field(default_factory=list)
    failure: str | None = None


class Differs(Exception):
    """Tells Hypothesis to shrink the script."""


class OutOfTime(BaseException):
    """Ends the shrinking. Hypothesis lets it pass, because it is no `Exception`."""


def report(script: Script, difference: Difference) -> str:
    return f"The script\n\n{format_script(script)}\n\nwas played as\n\n{difference}\n"


class Search:
    def __init__(self, brokers: Brokers) -> None:
        self.brokers = brokers
        self.result = Result()
        # Whether a script differs, by its text. Hypothesis requires the same verdict each time.
        self.verdicts: dict[str, bool] = {}
        self.shortest: Script = []
        self.shrink_deadline = 0.0

    def run(self, seed: int, count: int) -> Result:
        @hypothesis.settings(database=InMemoryExampleDatabase(), derandomize=False, deadline=None, report_multiple_bugs=False,
                             suppress_health_check=list(hypothesis.HealthCheck), verbosity=hypothesis.Verbosity.quiet,
                             phases=[hypothesis.Phase.reuse, hypothesis.Phase.shrink])
        @hypothesis.given(scripts())
        def brokers_agree(script: Script) -> None:
            if self.result.failure and time.monotonic() > self.shrink_deadline:
                raise OutOfTime
            if self.differs(script):
                raise Differs

        # The usual search of Hypothesis follows each script with several near copies. Independent scripts find more.
        entropy = random.Random(seed)
        with contextlib.suppress(Differs):
            while self.result.scripts < count:
                brokers_agree.hypothesis.fuzz_one_input(entropy.randbytes(ENTROPY_BYTES))
            return self.result
        with contextlib.suppress(Differs, OutOfTime):
            brokers_agree()
        script = simplify(self.shortest, self.differs)
        attempts = (self.play(script, PATIENCE_SECONDS) for _ in range(REPEATS))
        if difference := next(filter(None, attempts), None):
            self.result.failure = report(script, difference)
        return self.result

    def differs(self, script: Script) -> bool:
        text = repr(script)
        if text not in self.verdicts:
            self.verdicts[text] = self.still_differs(script) if self.result.failure else self.check(script)
        return self.verdicts[text]

    def check(self, script: Script) -> bool:
        """Plays and counts a new script. Returns whether it differs."""
        allowances = Allowances()
        turns = record(self.brokers.mosquitto, script, allowances)
        self.result.scripts += 1
        self.result.steps += len(turns)
        self.result.packets += sum(len(inbox) for turn in turns for inbox in turn.inboxes.values())
        difference = compare(self.brokers.holdfast, turns, allowances)
        self.result.accepted.update(allowances.used)
        if not difference:
            return False
        if not any(compare(self.brokers.holdfast, turns, allowances) for _ in range(REPEATS)):
            self.result.unrepeated.append(report(script, difference))
            return False
        self.result.failure = report(script, difference)
        self.shortest = script
        self.shrink_deadline = time.monotonic() + SHRINK_SECONDS
        return True

    def still_differs(self, script: Script) -> bool:
        # Twice, so that one slow moment of the machine does not lead the shrinking astray.
        if not all(self.play(script, SHRINK_PATIENCE_SECONDS) for _ in range(2)):
            return False
        self.shortest = min(script, self.shortest, key=len)
        return True

    def play(self, script: Script, patience: float) -> Difference | None:
        allowances = Allowances()
        return compare(self.brokers.holdfast, record(self.brokers.mosquitto, script, allowances), allowances, patience)
