"""DISCONNECT in both directions, and what each end of a connection means for the session and the will."""

import pytest
import raw as mqtt

EVERY = pytest.mark.parametrize("version", [3, 4, 5])


@EVERY
def test_a_disconnect_is_answered_by_closing_alone(speak, version):
    assert speak(version).send(b"\xe0\0").receive() is None


@EVERY
def test_nothing_behind_a_disconnect_is_read(speak, name, version):
    witness = speak(version).subscribe(f"{name}/a")
    client = speak(version)
    assert client.send(b"\xe0\0" + mqtt.publish(f"{name}/a", b"behind", version=version)).receive() is None
    witness.nothing()


@EVERY
@pytest.mark.parametrize("retain", [False, True])
def test_a_will_is_retained_when_it_says_so_and_not_otherwise(speak, name, version, retain):
    witness = speak(version).subscribe(f"{name}/will", 1)
    speak(version, will=mqtt.Will(f"{name}/will", b"gone", 1, retain)).close()
    found = witness.message()
    assert (found.payload, found.retain, found.qos) == (b"gone", False, 1)
    late = speak(version).subscribe(f"{name}/will", 1)
    if retain:
        found = late.message()
        assert (found.payload, found.retain) == (b"gone", True)
    late.nothing()


@EVERY
def test_a_will_that_was_published_or_removed_does_not_come_with_the_next_connection(speak, name, version):
    witness = speak(version).subscribe(f"{name}/will", 1)
    will = mqtt.Will(f"{name}/will", b"gone")
    speak(version, name, clean=False, will=will).close()
    assert witness.message().payload == b"gone"
    # Without a will, and with one that a DISCONNECT removes.
    speak(version, name, clean=False).close()
    speak(version, name, clean=False, will=will).send(b"\xe0\0").end()
    speak(version, name, clean=False).close()
    speak(version, name, clean=False)
    witness.nothing()


def test_a_will_keeps_the_order_of_its_user_properties(speak, name):
    pairs = b"".join(b"\x26" + mqtt.string(key) + mqtt.string(value) for key, value in ("b1", "a2", "b3"))
    witness = speak().subscribe(f"{name}/will")
    speak(will=mqtt.Will(f"{name}/will", properties=pairs)).close()
    assert witness.message().properties == [(0x26, pair) for pair in ((b"b", b"1"), (b"a", b"2"), (b"b", b"3"))]


@pytest.mark.usefixtures("holdfast_only")
def test_what_the_broker_says_at_the_end_is_a_reason_alone(speak, name):
    """No Session Expiry Interval, no reason string, no user properties; and nothing comes behind it."""
    old = speak(client_id=name)
    speak(client_id=name)
    broken = speak().send(b"\0\0")
    assert old.expect(mqtt.DISCONNECT) in (b"\x8e", b"\x8e\0") and old.receive() is None
    assert broken.expect(mqtt.DISCONNECT) in (b"\x81", b"\x81\0") and broken.receive() is None
