/** The MQTT connection of the test client. It stays open while other pages are shown. */
import { signal } from '@preact/signals';
import { connect as connectMqtt, validateTopic } from 'mqtt';
import { now } from 'lib/api.js';
import { preview } from 'lib/payload.js';
import { matches } from 'lib/topic.js';
import { reasonText } from './reasons.js';

const MESSAGES_MAX = 1000;
const PAYLOAD_BYTES_MAX = 1024;
const DRAW_MS = 100;

/** The settings of the last attempt, without the password. */
export const settings = signal(null);
export const isConnected = signal(false);
/** Why the last connection has ended, unless the user has ended it. */
export const closeReason = signal(null);
/** `{filter, qos, received}` of each subscription. */
export const subscriptions = signal([]);
/** Received and sent messages, the newest first. */
export const messages = signal([]);

let client = null;
let lastNumber = 0;
const undrawn = [];

function record(message, payload) {
  if (!undrawn.length) setTimeout(draw, DRAW_MS);
  undrawn.push({ time: now(), ...message, number: ++lastNumber, text: preview(payload, PAYLOAD_BYTES_MAX) });
}

function draw() {
  const fresh = undrawn.splice(0).reverse();
  const received = (filter) => fresh.filter(({ topic, isSent }) => !isSent && matches(filter, topic)).length;
  messages.value = [...fresh, ...messages.value].slice(0, MESSAGES_MAX);
  subscriptions.value = subscriptions.value.map((one) => ({ ...one, received: one.received + received(one.filter) }));
}

/** An error of MQTT.js, with its reason code in words. */
function explained(error) {
  const code = error.packet?.granted?.[0] ?? error.code;
  return Number.isInteger(code) ? new Error(reasonText(code)) : error;
}

/** Runs a request of the client. MQTT.js would keep it waiting if the connection ended. */
function whileConnected(request) {
  const own = client;
  if (!isConnected.value) return Promise.reject(new Error('connect first'));
  return new Promise((resolve, reject) => {
    const onClose = () => reject(new Error('the connection was closed'));
    own.once('close', onClose);
    request(own)
      .then(resolve, (error) => reject(explained(error)))
      .finally(() => own.removeListener('close', onClose));
  });
}

/** Connects with these options of MQTT.js, in place of the present connection. */
export async function connect({ password, ...options }) {
  await disconnect();
  const url = new URL('mqtt', document.baseURI).href.replace(/^http/, 'ws');
  // The default timers run in a `blob:` worker, which the Content Security Policy blocks.
  const own = connectMqtt(url, { ...options, password, timerVariant: 'native', reconnectPeriod: 0, resubscribe: false });
  const isSameClient = settings.value?.clientId === options.clientId;
  let reason = null;
  client = own;
  settings.value = options;
  own.on('message', (topic, payload, { retain }) => record({ topic, note: retain && 'retained' }, payload));
  own.on('disconnect', ({ reasonCode }) => (reason = reasonText(reasonCode)));
  own.on('error', (error) => {
    reason ??= explained(error).message;
    own.end(true);
  });
  const { sessionPresent } = await new Promise((resolve, reject) => {
    own.once('connect', resolve);
    own.once('close', () => {
      reject(new Error(reason ?? 'the WebSocket connection failed. If you use a proxy, it must forward the Upgrade header'));
      if (client !== own) return;
      if (isConnected.value) closeReason.value = reason ?? 'The node gave no reason';
      client = null;
      isConnected.value = false;
    });
  });
  if (!sessionPresent || !isSameClient) subscriptions.value = [];
  isConnected.value = true;
}

export async function disconnect() {
  const own = client;
  client = null;
  isConnected.value = false;
  closeReason.value = null;
  await own?.endAsync(!own.connected);
}

export async function subscribe(filter, qos) {
  if (!validateTopic(filter)) throw new Error('a wildcard must fill a whole level, and # must be the last level');
  const [granted] = await whileConnected((own) => own.subscribeAsync(filter, { qos }));
  if (granted.qos > 2) throw new Error(reasonText(granted.qos));
  subscriptions.value = [
    ...subscriptions.value.filter((one) => one.filter !== filter),
    { filter, qos: granted.qos, received: 0 },
  ];
}

export async function unsubscribe(filter) {
  await whileConnected((own) => own.unsubscribeAsync(filter));
  subscriptions.value = subscriptions.value.filter((one) => one.filter !== filter);
}

/** Publishes text with these options of MQTT.js. Returns the milliseconds until the acknowledgement. */
export async function publish(topic, payload, options) {
  if (/[+#]/.test(topic)) throw new Error('you cannot publish to a topic that contains a wildcard');
  const [time, began] = [now(), performance.now()];
  await whileConnected((own) => own.publishAsync(topic, payload, options));
  const ms = Math.round(performance.now() - began);
  record(
    { topic, time, isSent: true, note: options.qos > 0 && `acknowledged after ${ms} ms` },
    new TextEncoder().encode(payload),
  );
  return ms;
}
