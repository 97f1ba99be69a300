/** Programs that connect, subscribe to a topic and publish to it. Each takes an endpoint with `user`, `client_id` and `topic`. */
import { endpointUrl, mosquittoArguments, shellWord } from 'lib/addresses.js';

/** A string literal of Python, JavaScript and C++. */
const literal = JSON.stringify;
/** Joins the lines that are not `false`. */
const lines = (...all) => all.filter((line) => line !== false).join('\n');
const needsCertificate = (device) => device.client_certificate === 'required';

function mosquitto(device) {
  const login = device.user && `-u ${shellWord(device.user)} -P PASSWORD `;
  const common = `${mosquittoArguments(device)} \\\n  ${login}-t ${shellWord(device.topic)} -q 1`;
  return lines(
    '# Subscribe',
    `mosquitto_sub ${common} -v`,
    '',
    '# Publish, in another terminal',
    `mosquitto_pub ${common} -i ${shellWord(device.client_id)} -m hello`,
  );
}

function python(device) {
  const { host, port, path, user, topic, isSecure, isWebSocket } = device;
  const tls = [device.ca && 'ca_certs="ca.pem"', needsCertificate(device) && 'certfile="device.pem", keyfile="device.key"'];
  return lines(
    '# pip install paho-mqtt',
    'import paho.mqtt.client as mqtt',
    '',
    'def on_connect(client, userdata, flags, reason, properties):',
    '    print("connect:", reason)',
    `    client.subscribe(${literal(topic)}, qos=1)`,
    `    client.publish(${literal(topic)}, "hello", qos=1)`,
    '',
    'def on_message(client, userdata, message):',
    '    print(message.topic, message.payload.decode())',
    '',
    `client = mqtt.Client(mqtt.CallbackAPIVersion.VERSION2, ${literal(device.client_id)},`,
    `                     protocol=mqtt.MQTTv5${isWebSocket ? ', transport="websockets"' : ''})`,
    'client.on_connect, client.on_message = on_connect, on_message',
    isWebSocket && `client.ws_set_options(path=${literal(path ?? '/mqtt')})`,
    isSecure && `client.tls_set(${tls.filter(Boolean).join(', ')})`,
    user !== '' && `client.username_pw_set(${literal(user)}, "PASSWORD")`,
    `client.connect(${literal(host)}, ${port})`,
    'client.loop_forever()',
  );
}

function javascript(device) {
  const { user, topic, ca } = device;
  return lines(
    '// npm install mqtt; save as device.mjs',
    (ca || needsCertificate(device)) && 'import { readFileSync } from "node:fs";',
    'import mqtt from "mqtt";',
    '',
    `const client = await mqtt.connectAsync(${literal(endpointUrl(device))}, {`,
    `  clientId: ${literal(device.client_id)},`,
    '  protocolVersion: 5,',
    user !== '' && `  username: ${literal(user)},\n  password: "PASSWORD",`,
    ca && '  ca: readFileSync("ca.pem"),',
    needsCertificate(device) && '  cert: readFileSync("device.pem"),\n  key: readFileSync("device.key"),',
    '});',
    'client.on("message", (topic, payload) => console.log(topic, String(payload)));',
    `await client.subscribeAsync(${literal(topic)}, { qos: 1 });`,
    `await client.publishAsync(${literal(topic)}, "hello", { qos: 1 });`,
  );
}

function arduino(device) {
  const { host, port, user, topic, isSecure } = device;
  const login = user && `, ${literal(user)}, "PASSWORD"`;
  return lines(
    '// ESP32 with the library PubSubClient',
    '#include <WiFi.h>',
    isSecure && '#include <WiFiClientSecure.h>',
    '#include <PubSubClient.h>',
    '',
    `${isSecure ? 'WiFiClientSecure' : 'WiFiClient'} network;`,
    'PubSubClient client(network);',
    '',
    'void setup() {',
    '  Serial.begin(115200);',
    '  WiFi.begin("WIFI_NAME", "WIFI_KEY");',
    '  while (WiFi.status() != WL_CONNECTED) delay(500);',
    isSecure && '  network.setCACert(R"(TEXT OF THE CA CERTIFICATE)");',
    needsCertificate(device) && '  network.setCertificate(R"(TEXT OF device.pem)");',
    needsCertificate(device) && '  network.setPrivateKey(R"(TEXT OF device.key)");',
    `  client.setServer(${literal(host)}, ${port});`,
    '  client.setCallback([](char *topic, byte *payload, unsigned int length) {',
    '    Serial.write(payload, length);',
    '  });',
    '}',
    '',
    'void loop() {',
    '  if (client.loop()) return;',
    '  delay(1000);',
    `  if (client.connect(${literal(device.client_id)}${login})) {`,
    `    client.subscribe(${literal(topic)}, 1);`,
    `    client.publish(${literal(topic)}, "hello");`,
    '  }',
    '}',
  );
}

export const EXAMPLES = { mosquitto, Python: python, JavaScript: javascript, Arduino: arduino };
