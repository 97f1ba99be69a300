"""Accepted differences in the effect of a step. Mosquitto gets other steps, which have the effect that Holdfast must show."""

from dataclasses import replace

from . import refusals
from .packets import Packet
from .recorder import Recorder
from .stage import other_connection
from .steps import (
    MEMBERS,
    OBSERVER,
    Connect,
    Disconnect,
    Drop,
    Filter,
    Open,
    Pipeline,
    Publish,
    Send,
    Step,
    Subscribe,
    Unsubscribe,
    Will,
)
from .subscriptions import subscription

WITH_WILL = 0x04


def play(mosquitto: Recorder, step: Step) -> None:
    if isinstance(step, Send | Open):
        step = refusals.equivalent(mosquitto, step)
    match step:
        case Connect():
            connect(mosquitto, step)
        case Disconnect():
            disconnect(mosquitto, step)
        case Subscribe():
            subscribe(mosquitto, step)
        case Unsubscribe():
            for text in step.filters:
                mosquitto.sessions[step.client].check_change(mosquitto.clients[step.client], text, None)
            mosquitto.play(step)
        case Publish():
            publish(mosquitto, step)
        case Send():
            refusals.send(mosquitto, step)
        case Open():
            refusals.open_connection(mosquitto, step)
        case Pipeline():
            for inner in step.steps:
                play(mosquitto, inner)
        case _:
            mosquitto.play(step)


def connect(mosquitto: Recorder, step: Connect) -> None:
    use = mosquitto.allowances.use
    old = mosquitto.sessions.get(step.client)
    resumes = old and old.is_durable and not step.clean
    if resumes and mosquitto.is_connected(step.client) and old.options.will and not old.delayed_will and use("will-at-takeover"):
        if any(min(match.qos, old.options.will.qos) == 0 for match in old.matching(old.options.will.topic)):
            # Whether the client is absent at that moment is a matter of timing.
            mosquitto.allowances.skip_step("will-at-takeover")
        mosquitto.play(Drop(step.client))
        mosquitto.inboxes[other_connection(step.client)] = mosquitto.inboxes.pop(step.client)
    if step.delays_will and not step.is_durable and use("will-at-session-end"):
        step = replace(step, will=replace(step.will, properties=step.will.properties | {"will_delay": 0}))
    mosquitto.play(step)
    if old and old.delayed_will and not resumes and use("will-at-session-end"):
        publish_will(mosquitto, old.delayed_will)


def publish_will(mosquitto: Recorder, will: Will) -> None:
    properties = {name: value for name, value in will.properties.items() if name != "will_delay"}
    mosquitto.play(Publish(OBSERVER, will.topic, will.qos, will.retain, will.payload, properties=properties))
    mosquitto.forget(OBSERVER, "PUBACK", "PUBREC", "PUBCOMP")


def disconnect(mosquitto: Recorder, step: Disconnect) -> None:
    use = mosquitto.allowances.use
    session = mosquitto.sessions[step.client]
    if session.options.version < 5:
        step = Disconnect(step.client)
    if step.code >= 0x80 and session.options.will and use("will-after-error"):
        step = replace(step, code=WITH_WILL)
    if step.properties.get("session_expiry") == 0:
        session.is_durable = False
    will = session.delayed_will
    if step.code == 0 or not session.is_durable:
        session.delayed_will = None
    if will and step.code and not session.is_durable and use("will-at-session-end"):
        mosquitto.play(replace(step, code=0))
        publish_will(mosquitto, will)
    else:
        mosquitto.play(step)


def subscribe(mosquitto: Recorder, step: Subscribe) -> None:
    session = mosquitto.sessions[step.client]
    for wanted in step.filters:
        if wanted.text.startswith("$queue/"):
            mosquitto.allowances.skip_step("queue-prefix")
        joins_others = wanted.is_shared and any(
            wanted.text in other.subscriptions for other in mosquitto.sessions.values() if other is not session)
        if joins_others and step.client not in MEMBERS:
            mosquitto.allowances.skip_step("choice-of-member")
        session.check_change(mosquitto.clients[step.client], wanted.text, subscription(wanted, step, session.options))
    filters = [without_old_options(mosquitto, step, wanted) for wanted in step.filters]
    if not any(wanted.is_shared for wanted in filters):
        mosquitto.play(replace(step, filters=filters))
        return
    # One filter at a time, which shows the retained messages of each [MQTT-3.8.4-5].
    for wanted in filters:
        mosquitto.play(replace(step, filters=[wanted]))
    codes = tuple(packet.codes[0] for packet in mosquitto.inboxes[step.client] if packet.kind == "SUBACK")
    mosquitto.forget(step.client, "SUBACK")
    mosquitto.inboxes[step.client].insert(0, Packet("SUBACK", packet_id=step.packet_id, codes=codes))


def without_old_options(mosquitto: Recorder, step: Subscribe, wanted: Filter) -> Filter:
    """Removes a subscription whose options mosquitto would keep. Returns the filter that then has the effect of `wanted`."""
    session = mosquitto.sessions[step.client]
    new = subscription(wanted, step, session.options)
    old = session.subscriptions.get(new.text, new)
    changes_options = old.no_local != new.no_local or old.retain_as_published != new.retain_as_published
    if not changes_options or not mosquitto.allowances.use("replaced-options"):
        return wanted
    mosquitto.play(Unsubscribe(step.client, [new.text]))
    mosquitto.forget(step.client, "UNSUBACK")
    return replace(wanted, retain_handling=2) if wanted.retain_handling == 1 else wanted


def publish(mosquitto: Recorder, step: Publish) -> None:
    client = mosquitto.clients[step.client]
    if step.topic.startswith(("$events/", "$CONTROL/")) and mosquitto.allowances.use("reserved-topics"):
        step = replace(step, topic=f"$SYS/{step.topic}")
    if step.qos < 2 or step.releases or not mosquitto.allowances.use("qos2-before-pubrel"):
        mosquitto.play(step)
    elif step.packet_id in client.unreleased:
        mosquitto.inboxes[step.client].append(Packet("PUBREC", packet_id=step.packet_id, codes=(0,)))
    else:
        mosquitto.play(replace(step, releases=True))
        if mosquitto.forget(step.client, "PUBCOMP"):
            client.unreleased[step.packet_id] = step
