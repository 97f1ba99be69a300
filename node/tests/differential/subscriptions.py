"""Subscriptions. They only decide whether an accepted difference applies, never who gets a message."""

from .steps import Connect, Filter, Subscribe, record


@record
class Subscription(Filter):
    identifiers: tuple[int, ...] = ()

    def matches(self, topic: str) -> bool:
        wanted = self.text.split("/")[2 if self.is_shared else 0:]
        levels = topic.split("/")
        if not wanted or topic.startswith("$") and wanted[0] in ("+", "#"):
            return False
        if wanted[-1] == "#":
            wanted.pop()
            levels = levels[:len(wanted)]
        return len(wanted) == len(levels) and all(want in ("+", level) for want, level in zip(wanted, levels, strict=True))


def subscription(wanted: Filter, step: Subscribe, options: Connect) -> Subscription:
    """What a filter of this SUBSCRIBE leaves in the session."""
    if options.version < 5:
        return Subscription(wanted.text, wanted.qos, no_local=options.is_bridge, retain_as_published=options.is_bridge)
    return Subscription(wanted.text, wanted.qos, wanted.no_local, wanted.retain_as_published,
                        identifiers=step.properties.get("subscription_ids", ()))
