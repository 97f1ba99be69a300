"""The end of paho's network thread."""

import contextlib


def stop_loop(client):
    """As `loop_stop`, which raises if the thread ends by itself at that moment, as it does after a DISCONNECT."""
    with contextlib.suppress(AttributeError):
        client.loop_stop()
