/** The state of a page that has nothing to show yet, with one command that changes it. */
import { mosquittoArguments, ownEndpoint, shellWord } from 'lib/addresses.js';
import { useAnonymousAccess } from 'lib/anonymous.js';
import { html } from 'lib/html.js';
import { State } from './states.js';

export const TryCommand = ({ title, text = 'Try this in a shell:', command }) =>
  html`<${State} title=${title} text=${text}><pre>${command}</pre><//>`;

/** A command of mosquitto. It has a login unless the listener is known to accept anonymous clients. */
function TryMosquitto({ program, options, ...words }) {
  const access = useAnonymousAccess(ownEndpoint());
  if (!access) return html`<${State} title=${words.title} />`;
  const login = access === 'allowed' ? '' : '-u USER -P PASSWORD ';
  return html`<${TryCommand} ...${words} command="${program} ${mosquittoArguments()} ${login}${options}" />`;
}

export const TrySubscribe = ({ filter = 'kelp/#', ...words }) =>
  html`<${TryMosquitto} ...${words} program="mosquitto_sub" options="-t ${shellWord(filter)} -q 1 -v" />`;

export const TryPublish = (words) => html`<${TryMosquitto} ...${words} program="mosquitto_pub" options="-t kelp/forest -q 1 -m hello" />`;
