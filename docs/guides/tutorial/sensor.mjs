// Publishes three temperature readings, one a second.
import mqtt from "mqtt"

const client = await mqtt.connectAsync("mqtt://127.0.0.1:1883", { clientId: "pump-1", protocolVersion: 5 })

for (const fahrenheit of [68, 77, 86]) {
  const reading = { time: Date.now(), fahrenheit }
  await client.publishAsync("plant/pump-1/fahrenheit", JSON.stringify(reading), { qos: 1 })
  console.log(`stored ${fahrenheit} F`)
  await new Promise((resolve) => setTimeout(resolve, 1000))
}
await client.endAsync()
