"""Publishes three temperature readings, one a second."""

import json
import queue
import time

import paho.mqtt.client as mqtt
from paho.mqtt.enums import CallbackAPIVersion
from paho.mqtt.reasoncodes import ReasonCode

acks: queue.Queue[ReasonCode] = queue.Queue()
client = mqtt.Client(CallbackAPIVersion.VERSION2, "pump-1", protocol=mqtt.MQTTv5)
client.on_publish = lambda client, userdata, mid, reason, properties: acks.put(reason)
client.connect("127.0.0.1", 1883)
client.loop_start()

for fahrenheit in (68, 77, 86):
    reading = {"time": int(time.time() * 1000), "fahrenheit": fahrenheit}
    client.publish("plant/pump-1/fahrenheit", json.dumps(reading), qos=1)
    if (reason := acks.get(timeout=30)).is_failure:
        raise SystemExit(f"refused: {reason}")
    print(f"stored {fahrenheit} F")
    time.sleep(1)
client.disconnect()
