"""The last pass of shrinking. Hypothesis draws several options at once, so it cannot reset them one by one."""

from collections.abc import Callable, Iterator
from dataclasses import MISSING, fields, is_dataclass, replace
from typing import Any

from .steps import Script


def simplify(script: Script, differs: Callable[[Script], bool]) -> Script:
    while simpler := next(filter(differs, simpler_values(script)), None):
        script = simpler
    return script


def simpler_values(value: Any) -> Iterator[Any]:
    """Copies that lack one element or one option."""
    if isinstance(value, list):
        if len(value) > 1:
            yield from (value[:index] + value[index + 1:] for index in reversed(range(len(value))))
        for index, element in enumerate(value):
            yield from ([*value[:index], simpler, *value[index + 1:]] for simpler in simpler_values(element))
    elif isinstance(value, dict):
        yield from ({key: value[key] for key in value if key != dropped} for dropped in value)
    elif is_dataclass(value):
        for field in fields(value):
            present = getattr(value, field.name)
            # Another Packet Identifier might be in use, and a packet of the catalogue needs its version.
            is_fixed = field.name == "packet_id" or hasattr(value, "name")
            if field.default not in (MISSING, present) and not is_fixed:
                yield replace(value, **{field.name: field.default})
            yield from (replace(value, **{field.name: simpler}) for simpler in simpler_values(present))
