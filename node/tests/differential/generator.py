"""Strategies for scripts.

Few topics and clients make steps meet each other. In each choice the first value is the plainest, because Hypothesis
shrinks towards it. Intervals are 0 or at least an hour, so no result depends on a clock.
"""

import itertools
from dataclasses import replace
from typing import Any

from hypothesis import strategies as st

from .catalogue import Entry, first_packets, later_packets
from .packets import Properties
from .steps import (
    FOREVER,
    HOUR,
    MEMBERS,
    Acknowledge,
    Connect,
    Disconnect,
    Drop,
    Filter,
    Open,
    Pipeline,
    Publish,
    Release,
    Script,
    Send,
    Step,
    Subscribe,
    Unsubscribe,
    Will,
)

Draw = st.DrawFn


def choice(*values: Any) -> st.SearchStrategy[Any]:
    return st.sampled_from(values)


def combinations(**values: list[Any]) -> list[Properties]:
    """Each combination of the values. None leaves the name out."""
    return [{name: value for name, value in zip(values, chosen, strict=True) if value is not None}
            for chosen in itertools.product(*values.values())]


def options(**values: list[Any]) -> st.SearchStrategy[Properties]:
    """One draw for several values, because draws take most of the time to generate a script."""
    return st.sampled_from(combinations(**values))


def rarely(values: list[Properties], one_in: int) -> st.SearchStrategy[Properties]:
    return st.sampled_from([{}] * (len(values) * (one_in - 1)) + values)


def by_mistake(catalogue: dict[str, Entry]) -> st.SearchStrategy[str]:
    """Each kind of mistake is equally likely, however many packets have it."""
    kinds = itertools.groupby(sorted(catalogue), lambda name: name.partition(":")[0])
    return st.one_of([choice(*names) for _, names in kinds])


# 128 levels and 4,096 bytes are the most that Holdfast accepts.
ODD_TOPICS = ["~", "~/", "/~", "~//a", "~/a/", "~/A", "~/ ", "~/$a", "x/~/a", "$x/~/a", "~/\xe9", "~/e\u0301", "~/\ufeffa",
              "~/\xa0\ufffd\U0001f30a", "~" + "/a" * 127, "~/" + "l" * 4087]
ODD_FILTERS = ["~/+/+", "~/+/#", "~/+/b", "~/a/+", "~/+/a", "~/+/", "~//#", "~/a/b/#", "+/~", "+/~/#", "+/~/a", "/~/#", "$x/~/#",
               "$x/~/+", "~" + "/+" * 127]
USER_PROPERTIES = [(("k", "v"),), (("z", "1"), ("a", "2"), ("z", "1")), (("", ""), ("\xe9", "\ufeff \U0001f30a"))]
MESSAGE_PROPERTIES = combinations(
    user=[None, None, *USER_PROPERTIES, (("k", "v"),) * 128], payload_format=[None, None, 0, 1],
    message_expiry=[None, None, 0, HOUR, FOREVER], content_type=[None, None, "text/plain", ""],
    response_topic=[None, None, "reply/to", "$x//"], correlation_data=[None, None, b"\0\xff", b""])
REASONS = combinations(reason_string=[None, "why", ""], user=[None, USER_PROPERTIES[1]])
# Around the Maximum Packet Sizes below, and where the Remaining Length takes another byte.
LENGTHS = [*range(94, 101), 127, 128, *range(249, 256), 300, 16383, 16384, 70000]

clients = choice("a", "a", "a", "b", "b", "c")
topics = choice(*["~/a"] * 40, *["~/b"] * 14, *["~/a/b"] * 14, *ODD_TOPICS, "$SYS/~", "$events/~", "$unheard/~")
filter_texts = choice(*["~/a"] * 24, *["~/#"] * 30, *["~/+"] * 14, *["~/a/#", "~/b", "~/a/b"] * 6, *ODD_FILTERS, *ODD_TOPICS,
                      *["$share/~{}/~/a", "$share/~{}/~/#"] * 8, "$share/~{}2/~/+", "$share/~{}/+/~/#", "$share/~{}//~")
filter_options = options(qos=[0, 1, 1, 2, 2], no_local=[False, False, False, True], retain_as_published=[False, False, True],
                         retain_handling=[0, 0, 0, 1, 2])
subscribe_options = options(
    properties=combinations(subscription_ids=[None] * 5 + [(1,), (7,), (127,), (128,), (16384,), (268435455,)],
                            user=[None] * 5 + USER_PROPERTIES[:1]),
    packet_id=[None, None, 65534])
counts = choice(1, 1, 1, 1, 2, 3)
message_options = options(qos=[0, 1, 1, 2, 2], retain=[False, False, True], payload=[None] * 11 + [""])
message_properties = rarely(MESSAGE_PROPERTIES, 4)
publish_options = options(length=[0] * 50 + LENGTHS, alias=[None] * 6 + [1, 1, 2, 32], packet_id=[1, 1, 256, 65535],
                          dup=[False] * 7 + [True])
unreleased_ids = choice(500, 500, 501)
connect_options = options(version=[5, 5, 5, 4, 4], clean=[True, False, False, False], acknowledges=[True, False], node=[0, 1, 2])
rare_connect_options = rarely(
    [{"keep_alive": 0}, {"keep_alive": 65535}, {"login": ("user", "secret")}, {"login": ("", "")}, {"bridge": True}], 4)
connect_properties = options(
    session_expiry=[None, 0, HOUR, HOUR, HOUR, HOUR, FOREVER], receive_maximum=[None] * 3 + [1, 1, 2, 3, 65535],
    maximum_packet_size=[None] * 5 + [100, 256, FOREVER], topic_alias_maximum=[None, None, 0, 1, 2, 65535])
rare_connect_properties = rarely(combinations(
    request_response_information=[None, 0, 1], request_problem_information=[None, 0, 1], user=[None, *USER_PROPERTIES]), 4)
# None stands for no will.
will_delays = choice(*[None] * 6, {}, {}, {}, {"will_delay": 0}, {"will_delay": HOUR})
acknowledge_options = options(which=["all", "all", "first", "last"], completes=[True, True, False],
                              code=[0] * 7 + [0x10, 0x80, 0x97], properties=[{}] * 12 + REASONS)
disconnect_options = options(
    code=[0, 0, 0, 0, 0x04, 0x04, 0x80, 0x98],
    properties=[{}] * 14 + REASONS + combinations(session_expiry=[0, 0, HOUR, FOREVER]))
guest_ids = choice("", "", "~" + "i" * 15, "~" + "i" * 16, "~" + "i" * 1016, "~/+/#", "~ \xe9\U0001f30a", "$~")
all_versions = choice(5, 4, 3)
nodes = choice(0, 1, 2)
members = choice(*MEMBERS)
# All members of a shared subscription have the same QoS, because any of them may get a message.
pool_filters = choice(*[Filter("$share/~pool/~/#", 1)] * 3, Filter("$share/~pool/~/a", 2), Filter("$share/~other/~/#"))
burst_sizes = choice(2, 2, 3, 5, 12)
versions = choice(5, 4)
later_names = {version: by_mistake(later_packets(version)) for version in (4, 5)}
first_names = {version: by_mistake(first_packets(version)) for version in (4, 5)}


def connect(draw: Draw, client: str) -> Connect:
    step = Connect(client, **draw(connect_options), **draw(rare_connect_options))
    if step.version == 5:
        step = replace(step, properties=draw(connect_properties) | draw(rare_connect_properties))
    if (delay := draw(will_delays)) is None:
        return step
    properties = draw(message_properties) | delay if step.version == 5 else {}
    return replace(step, will=Will(draw(topics), **draw(message_options), properties=properties))


def distinct_filters(draw: Draw, client: str) -> list[str]:
    return list(dict.fromkeys(draw(filter_texts).format(client) for _ in range(draw(counts))))


def subscribe(draw: Draw, client: str) -> Subscribe:
    filters = [Filter(text, **draw(filter_options)) for text in distinct_filters(draw, client)]
    legal = [replace(wanted, no_local=False) if wanted.is_shared else wanted for wanted in filters]
    return Subscribe(client, legal, **draw(subscribe_options))


def unsubscribe(draw: Draw, client: str) -> Step:
    return Unsubscribe(client, distinct_filters(draw, client))


def publish(draw: Draw, client: str) -> Publish:
    return Publish(client, draw(topics), **draw(message_options), **draw(publish_options), properties=draw(message_properties))


def publish_unreleased(draw: Draw, client: str) -> Step:
    return replace(publish(draw, client), qos=2, releases=False, packet_id=draw(unreleased_ids))


def release(draw: Draw, client: str) -> Step:
    return Release(client, draw(unreleased_ids))


def burst(draw: Draw, client: str) -> Step:
    return Pipeline(client, [Publish(client, draw(topics), **draw(message_options), packet_id=number + 1)
                             for number in range(draw(burst_sizes))])


def subscribe_and_publish(draw: Draw, client: str) -> Step:
    return Pipeline(client, [subscribe(draw, client), publish(draw, client)])


def report_and_leave(draw: Draw, client: str) -> Step:
    """A sensor that waits for no response."""
    options = Connect("sensor", draw(all_versions), will=Will(draw(topics), qos=1), node=draw(nodes))
    messages = [replace(publish(draw, "sensor"), qos=0) for _ in range(draw(counts))]
    return Pipeline("sensor", [options, *messages, Disconnect("sensor", draw(disconnect_options)["code"])])


def acknowledge(draw: Draw, client: str) -> Step:
    return Acknowledge(client, **draw(acknowledge_options))


def disconnect(draw: Draw, client: str) -> Step:
    return Disconnect(client, **draw(disconnect_options))


def drop(draw: Draw, client: str) -> Step:
    return Drop(client)


def send(draw: Draw, client: str) -> Step:
    return Send(client, draw(later_names[draw(versions)]))


def open_badly(draw: Draw, client: str) -> Step:
    version = draw(versions)
    return Open(client, draw(first_names[version]), version)


def guest(draw: Draw, client: str) -> Step:
    """A client with an unusual id."""
    return replace(connect(draw, "guest"), version=draw(all_versions), client_id=draw(guest_ids))


def join(draw: Draw, client: str) -> Step:
    return Subscribe(draw(members), [draw(pool_filters)])


def leave(draw: Draw, client: str) -> Step:
    member = draw(members)
    return Unsubscribe(member, [draw(pool_filters).text]) if draw(st.booleans()) else Drop(member)


COMMON = {publish: 24, subscribe: 7, connect: 5, acknowledge: 6, drop: 3, disconnect: 3, unsubscribe: 2, burst: 2,
          subscribe_and_publish: 1, publish_unreleased: 1, release: 1, send: 1, report_and_leave: 1}
# Each script has one theme, so that rare steps meet each other.
THEMES = [
    {},
    {acknowledge: 16, burst: 6},
    {connect: 14, drop: 8, disconnect: 8, guest: 3},
    {subscribe: 16, unsubscribe: 8, subscribe_and_publish: 4},
    {publish_unreleased: 12, release: 6, drop: 6},
    {join: 16, leave: 4},
    {send: 10, open_badly: 6, guest: 2},
]


@st.composite
def steps(draw: Draw, kinds: st.SearchStrategy[Any]) -> Step | None:
    kind = draw(kinds)
    return kind and kind(draw, draw(clients))


themes = choice(*(choice(None, *(kind for kind, weight in (COMMON | theme).items() for _ in range(weight))) for theme in THEMES))
# Almost always true. It lets Hypothesis shrink a step away.
is_present = choice(False, *[True] * 7)
STEPS_MAX = 16


@st.composite
def opening(draw: Draw, kind: Any, client: str) -> Step | None:
    return kind(draw, client) if draw(is_present) else None


openings = [opening(kind, client) for kind, client in ((connect, "a"), (connect, "b"), (subscribe, "a"), (subscribe, "b"))]


@st.composite
def scripts(draw: Draw) -> Script:
    step = steps(draw(themes))
    return [drawn for strategy in (*openings, *[step] * STEPS_MAX) if (drawn := draw(strategy))]
