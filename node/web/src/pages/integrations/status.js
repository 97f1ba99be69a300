/** One integration: does it deliver, and if not, why? */
import { useState } from 'preact/hooks';
import { get, may, path } from 'lib/api.js';
import { bytes, capital, count, duration, number, timeOfDay } from 'lib/format.js';
import { html } from 'lib/html.js';
import { health } from 'lib/live.js';
import { useLoad } from 'lib/load.js';
import { linkHere } from 'lib/router.js';
import { send } from 'lib/send.js';
import { Amount } from 'ui/amount.js';
import { needs } from 'ui/controls.js';
import { Age, Facts, MissingNodes } from 'ui/details.js';
import { ActionError, Confirm, sendConfirmed, useAction } from 'ui/forms.js';
import { Badge, NodeName, Time } from 'ui/marks.js';
import { PositionForm } from 'ui/position.js';
import { SeriesCharts } from 'ui/series.js';
import { Allowed, Loaded, Notice } from 'ui/states.js';
import { Table } from 'ui/table.js';
import { Title } from 'ui/title.js';
import { DeadLetters } from './dead-letters.js';
import { KINDS, owedLetters, stateOf } from './kinds.js';
import { Trials } from './trials.js';
import { TargetUrl } from './url.js';

const RESULTS = { delivered: 'Delivered', dead_letter: 'Became dead letters', skipped: 'Skipped', expired: 'Expired', lost: 'Lost' };
/** Settings that say where messages go, and that hold no secret. */
const TARGET_FIELDS = ['servers', 'topic', 'table', 'database', 'bucket', 'measurement', 'topics'];
const CHARTS = [
  { name: 'rate', label: 'Delivered', unit: 'messages/s' },
  { name: 'lag', label: 'Lag', unit: 'messages', color: 'warn' },
];
const ERROR_COLUMNS = [
  { title: 'Error', cell: ({ error, body }) => html`${capital(error)} <code class="soft">${body}</code>` },
  { title: 'Count', width: 70, kind: 'right', cell: (one) => number(one.count) },
  { title: 'First', width: 130, kind: 'right soft', cell: ({ first }) => html`<${Time} at=${first} />` },
  { title: 'Last', width: 96, kind: 'right soft', cell: ({ last }) => html`<${Age} at=${last} />` },
];

function lagSentence({ messages, messages_are_more: isMore }) {
  if (!messages) return isMore ? 'The lag is not known.' : 'No messages are waiting.';
  return `The lag is ${isMore ? 'at least ' : ''}${count(messages, 'message')}.`;
}

function sentence({ state, reason, refusal, lag, mean_rate: rate, next_attempt: next }) {
  const behind = lagSentence(lag);
  if (refusal) return html`<b>The integration cannot deliver.</b> ${capital(refusal)}. ${behind}`;
  if (state === 'running') return `The integration delivers ${count(rate, 'message')} per second. ${behind}`;
  if (state === 'paused' && reason) return `The integration is paused, because ${reason}. ${behind}`;
  if (state === 'paused') return `The integration sends nothing until you resume it. ${behind}`;
  return html`
    <b>${capital(reason ?? 'no node is running this integration')}.</b> ${behind} ${next && `The next attempt is at ${timeOfDay(next, 8)}.`}
  `;
}

export function Integration({ name }) {
  const target = path`integrations/${name}`;
  const answer = useLoad(() => Promise.all([get(target), get(`${target}/status`)]), []);
  const [settings, status] = answer.data ?? [];
  const [asked, setAsked] = useState(null);
  const { run, error } = useAction();
  const command = (verb, body) => (verb === 'seek' ? sendConfirmed : send)('POST', `${target}/${verb}`, body).then(answer.reload);
  const toggle = settings?.paused ? 'resume' : 'pause';
  const editable =
    settings?.source === 'file' ? { disabled: true, title: 'This integration is defined in a file. Edit that file to change it.' } : needs('admin');
  const whenErrors = health.value?.findings.some(({ code, subject }) => code === 'integration_when_errors' && subject === name);
  const gap = ({ partition, from, to, time }) =>
    html`<${Notice} level="bad" title="Messages were lost.">
      Retention deleted offsets ${number(from)} to ${number(
        to,
      )} of partition ${partition} before they were sent, <${Time} at=${time} />.
    <//>`;
  const content = () => html`
    <p class="sentence">${sentence(status)}</p>
    <${ActionError} error=${error} />
    <${MissingNodes} nodes=${status.missing_nodes} />
    ${status.gaps.slice(-3).map(gap)}
    ${whenErrors && html`<${Notice} level="warn" title="The condition keeps failing.">The last errors say why, and the preview shows the messages.<//>`}
    ${asked &&
      html`<${Question} key=${asked.action} ...${asked} target=${target} command=${command} onClose=${() => setAsked(null)} />`}
    <div class="columns">
      <div>
        <${SeriesCharts} key=${name} prefix="integration/${name}/" charts=${() => CHARTS} />
        <section>
          <h2>Last errors</h2>
          ${status.errors.length
            ? html`<${Table} label="Last errors" columns=${ERROR_COLUMNS} items=${status.errors} />`
            : html`<p class="soft">None since the nodes started.</p>`}
        </section>
        <${Trials} kind=${settings.kind} version=${settings.version} read=${() => ({ name })} />
        <${Allowed} least="payloads">
          <${DeadLetters} target=${`${target}/dead_letters`} />
        <//>
      </div>
      <${Figures} settings=${settings} status=${status} onSkip=${() => setAsked({ action: 'skip', message: status.oldest })} />
    </div>
  `;
  return html`
    <div class="title">
      <${Title}>${name}<//>
      ${status &&
        html`
          <${Badge} level=${stateOf(status).level}>${stateOf(status).label}<//>
          <div class="end actions">
            <button ...${needs('operator')} onClick=${() => run(() => command(toggle))}>${capital(toggle)}</button>
            <button ...${needs('admin')} onClick=${() => setAsked({ action: 'seek' })}>Seek</button>
            <button ...${editable} onClick=${() => location.assign(linkHere({ edit: 1 }))}>Edit</button>
            <button class="bad" ...${editable} onClick=${() => setAsked({ action: 'remove' })}>Remove</button>
          </div>
        `}
    </div>
    <${Loaded} from=${answer}>${content}<//>
  `;
}

function Question({ action, message, target, command, onClose }) {
  if (action === 'seek') {
    return html`<div class="panel spaced">
      <${PositionForm}
        action="Move the position"
        oldest="earliest"
        onMove=${(to) => command('seek', { to }).then(onClose)}
        onCancel=${onClose}
      />
    </div>`;
  }
  if (action === 'skip') {
    return html`<${Confirm} kind="spaced" action="Skip it" onConfirm=${() => command('skip', message)} onClose=${onClose}>
      The message at offset ${number(message.offset)} of partition ${message.partition} is never sent.
    <//>`;
  }
  const remove = () => send('DELETE', target).then(() => location.assign('#/integrations'));
  const removal = { method: 'DELETE', path: target };
  return html`<${Confirm} kind="spaced" action="Remove it" request=${removal} onConfirm=${remove} onClose=${onClose}>
    The settings and the position of this integration are deleted. Waiting messages are never sent.
  <//>`;
}

function Figures({ settings, status, onSkip }) {
  const { node, lag, oldest, messages, when_errors: whenErrors, missing_nodes: missing } = status;
  const kind = KINDS[settings.kind];
  const url = settings.url ?? settings.server;
  const setting = (name) => [
    kind.fields.find((field) => field.path === name)?.label,
    settings[name]?.length > 0 && html`<code>${[settings[name]].flat().join(', ')}</code>`,
  ];
  const target = [
    ['Kind', kind.label],
    ['URL', url && html`<${TargetUrl} url=${url} />`],
    ...TARGET_FIELDS.map(setting).filter(([label]) => label),
    ['Condition', settings.when && html`<code>${settings.when}</code>`],
    ['Publish to', settings.publish && html`<code>${settings.publish.topic}</code>`],
    ['Value', settings.publish?.value && html`<code>${settings.publish.value}</code>`],
    ['Events', settings.events?.join(', ')],
    ['Runs on', node && html`<${NodeName} id=${node} />`],
    ['Changed', html`<${Time} at=${settings.changed} />${settings.source === 'file' && ', in its file'}`],
  ];
  const behind = [
    ['Messages', html`<${Amount} value=${lag.messages} isMore=${lag.messages_are_more} />`],
    ['Size', lag.messages_are_more && !lag.bytes ? null : bytes(lag.bytes)],
    [
      'Oldest',
      oldest &&
        html`${duration(lag.seconds * 1000)} ${may('admin') && html`<button class="link" onClick=${onSkip}>Skip</button>`}`,
    ],
    ['Dead letters', html`<${Amount} ...${owedLetters(status)} />`],
  ];
  const total = (value) => html`<${Amount} value=${value} isMore=${missing.length > 0} />`;
  const results = Object.entries(RESULTS).map(([name, label]) => [label, total(messages[name])]);
  if (settings.when || whenErrors) results.push(['Errors of the condition', total(whenErrors)]);
  return html`<div>
    <section><h2>Target</h2><${Facts} apart facts=${target} /></section>
    <section><h2>Waiting</h2><${Facts} apart facts=${behind} /></section>
    <section><h2>Since the nodes started</h2><${Facts} apart facts=${results} /></section>
  </div>`;
}
