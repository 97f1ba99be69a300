"""Applies accepted differences by name, and notes which were needed."""

from .accepted import ACCEPTED


class Incomparable(Exception):
    """Mosquitto's result for a step does not tell what Holdfast must do. The script is played again without the step."""


class Allowances:
    def __init__(self, without: str | None = None) -> None:
        """The difference `without` is not accepted, so that its example can show it."""
        self.without = without
        self.used: set[str] = set()

    def use(self, name: str) -> bool:
        """Whether the difference is accepted. Ask this last, when it is known to apply."""
        assert name in ACCEPTED, name
        if name == self.without:
            return False
        self.used.add(name)
        return True

    def skip_step(self, name: str) -> None:
        if self.use(name):
            raise Incomparable(name)
