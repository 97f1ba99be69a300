"""Converts each reading to Celsius, and publishes the result."""

import contextlib
import json
import queue

import paho.mqtt.client as mqtt
from paho.mqtt.enums import CallbackAPIVersion
from paho.mqtt.packettypes import PacketTypes
from paho.mqtt.properties import Properties
from paho.mqtt.reasoncodes import ReasonCode


def convert(client: mqtt.Client, userdata: None, message: mqtt.MQTTMessage) -> None:
    """paho acknowledges the reading when this function returns."""
    device = message.topic.split("/")[1]
    try:
        reading = json.loads(message.payload)
        result = {"time": reading["time"], "celsius": (reading["fahrenheit"] - 32) * 5 / 9}
    except (ValueError, KeyError, TypeError):
        print(f"{device}: skipped an invalid reading")
        return
    results.publish(f"plant/{device}/celsius", json.dumps(result), qos=1)
    if (reason := acks.get()).is_failure:
        raise SystemExit(f"refused: {reason}")
    print(f"{device}: {result['celsius']:.1f} C")


acks: queue.Queue[ReasonCode] = queue.Queue()
results = mqtt.Client(CallbackAPIVersion.VERSION2, "worker-results", protocol=mqtt.MQTTv5)
results.on_publish = lambda client, userdata, mid, reason, properties: acks.put(reason)
results.connect("127.0.0.1", 1883)
results.loop_start()

session = Properties(PacketTypes.CONNECT)  # type: ignore[no-untyped-call]
session.SessionExpiryInterval = 86400
readings = mqtt.Client(CallbackAPIVersion.VERSION2, "worker", protocol=mqtt.MQTTv5)
readings.on_connect = lambda client, *_: client.subscribe("plant/+/fahrenheit", qos=1)
readings.on_subscribe = lambda *_: print("waiting for readings")
readings.on_message = convert
readings.connect("127.0.0.1", 1883, clean_start=False, properties=session)
with contextlib.suppress(KeyboardInterrupt):
    readings.loop_forever()
