/** A form that moves a reader of the log to another position. */
import { useState } from 'preact/hooks';
import { html } from 'lib/html.js';
import { parseTime } from 'lib/parse.js';
import { Choice } from './controls.js';
import { Field, Form } from './forms.js';

const PLACES = [
  ['time', 'To a time'],
  ['oldest', 'To the oldest'],
  ['now', 'To now'],
];
const EFFECTS = {
  time: 'Messages from that time on are sent, even if they were sent before. Older waiting messages are skipped.',
  oldest: 'All matching messages in the log are sent again.',
  now: 'All waiting messages are skipped.',
};

/** Calls `onMove` with `now`, a time as RFC 3339, or the word `oldest` that the API has for the start of the log. */
export function PositionForm({ action, oldest, onMove, onCancel }) {
  const [place, setPlace] = useState('time');
  const move = ({ time }) => onMove({ now: 'now', oldest }[place] ?? parseTime(time));
  return html`<${Form} action=${action} onSubmit=${move} onCancel=${onCancel}>
    <${Choice} label="Position" options=${PLACES} value=${place} onChange=${setPlace} />
    ${place === 'time' && html`<${Field} label="Time" name="time" placeholder="17:13, yesterday 17:13 or -10 min" required />`}
    <p>${EFFECTS[place]}</p>
  <//>`;
}
