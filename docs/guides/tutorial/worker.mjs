// Converts each reading to Celsius, and publishes the result.
import mqtt from "mqtt"

/** @param {mqtt.IPublishPacket} message */
async function convert(message) {
  const device = message.topic.split("/")[1]
  let result
  try {
    const { time, fahrenheit } = JSON.parse(message.payload.toString())
    if (time === undefined || typeof fahrenheit !== "number") throw new TypeError("a field is missing")
    result = { time, celsius: ((fahrenheit - 32) * 5) / 9 }
  } catch {
    console.log(`${device}: skipped an invalid reading`)
    return
  }
  await results.publishAsync(`plant/${device}/celsius`, JSON.stringify(result), { qos: 1 })
  console.log(`${device}: ${result.celsius.toFixed(1)} C`)
}

const url = "mqtt://127.0.0.1:1883"
const results = await mqtt.connectAsync(url, { clientId: "worker-results", protocolVersion: 5 })

const session = { clean: false, properties: { sessionExpiryInterval: 86400 } }
const readings = mqtt.connect(url, { clientId: "worker", protocolVersion: 5, ...session })
// MQTT.js acknowledges the reading when `done` is called.
readings.handleMessage = (message, done) => convert(message).then(() => done())
await readings.subscribeAsync("plant/+/fahrenheit", { qos: 1 })
console.log("waiting for readings")
