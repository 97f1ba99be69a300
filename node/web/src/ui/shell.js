/** The state of a page that has nothing to show yet, with one command that changes it. */
import { mosquittoArguments, shellWord } from 'lib/addresses.js';
import { html } from 'lib/html.js';
import { State } from './states.js';

export const TryCommand = ({ title, text = 'Try one from a shell:', command }) =>
  html`<${State} title=${title} text=${text}><pre>${command}</pre><//>`;

export const TrySubscribe = ({ filter = 'kelp/#', ...words }) =>
  html`<${TryCommand} ...${words} command="mosquitto_sub ${mosquittoArguments()} -t ${shellWord(filter)} -q 1 -v" />`;

export const TryPublish = (words) =>
  html`<${TryCommand} ...${words} command="mosquitto_pub ${mosquittoArguments()} -t kelp/forest -q 1 -m hello" />`;
