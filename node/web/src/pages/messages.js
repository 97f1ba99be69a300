/** What was sent? Live messages and those of the log are one list with one time slider. */
import { useLayoutEffect, useMemo, useState } from 'preact/hooks';
import { get, now } from 'lib/api.js';
import { capital, count, duration, moment, number, timeOfDay } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useList } from 'lib/list.js';
import { ONCE, useLoad } from 'lib/load.js';
import { parseTime } from 'lib/parse.js';
import { fromBase64, preview } from 'lib/payload.js';
import { linkHere, setQuery } from 'lib/router.js';
import { Filter, LITERAL } from 'ui/controls.js';
import { Time } from 'ui/marks.js';
import { TryPublish } from 'ui/shell.js';
import { Allowed, Loaded, Notice, State } from 'ui/states.js';
import { List, NoMatch, Table } from 'ui/table.js';
import { Title } from 'ui/title.js';
import { MessageDetail } from './messages/detail.js';
import { useLiveMessages } from './messages/live.js';
import { Slider } from './messages/slider.js';

export default function Messages({ query }) {
  const density = useLoad(() => get('messages/density', { step: 'auto' }), []);
  const { retention, complete_since: since } = density.data ?? {};
  const extent = since ? `since ${moment(since)}` : retention && `for ${duration(retention.age_seconds * 1000)}`;
  const keeps = `keeps QoS 1, QoS 2 and retained messages ${extent ?? ''}`;
  return html`
    <div class="title">
      <${Title}>Messages<//>
      <p class="soft">${query.from ? `From the log, which ${keeps}` : `Live. The log ${keeps}`}</p>
      <a class="end" href="#/topics?retained=true">Retained messages</a>
    </div>
    <${Allowed} least="payloads"><${Browser} query=${query} density=${density} /><//>
  `;
}

/** The time of the parameter `from`, ms since 1970. `null`: live. A start that is no time counts as the oldest. */
function startOf(from) {
  try {
    return from ? Date.parse(parseTime(from)) : null;
  } catch {
    return 0;
  }
}

function Browser({ query: { from, filter, contains, client_id }, density }) {
  const filters = { filter, contains, client_id };
  const start = useMemo(() => startOf(from), [from]);
  const [selected, setSelected] = useState(null);
  const [isPaused, setPaused] = useState(false);
  const isHeld = isPaused || Boolean(selected);
  const live = useLiveMessages(from ? null : filters, isHeld);
  function resume() {
    setSelected(null);
    setPaused(false);
  }
  useLayoutEffect(resume, [from, filter, contains, client_id]);
  const table = { label: 'Messages', rowHeight: 32, columns: columns(setSelected), isSelected: (one) => one === selected };
  const empty = html`<${NoMessages} filters=${filters} isLive=${!from} />`;
  const liveTable = (items) =>
    html`${live.error && html`<${Notice} level="warn" title="New messages do not arrive.">${capital(live.error.message)}.<//>`}
      ${items.length ? html`<${Table} ...${table} items=${items} keyOf=${(one) => one.number} note=${gapNote} />` : empty}`;
  return html`
    <div class="toolbar">
      <${Filter} name="filter" label="Topic filter" class="long mono" data-key="f" />
      <${Filter} name="contains" label="Payload contains" class="short" />
      <${Filter} name="client_id" label="From client" class="short" />
      <div class="end row">
        ${!from &&
          html`<span class="soft right">
            ${isHeld ? 'paused' : live.error ? 'interrupted' : `${number(live.shown)} of ${number(live.shown + live.skipped)}/s shown`}
          </span>`}
        <${TimeField} start=${start} />
        ${from
          ? html`<button onClick=${() => setQuery({ from: '' })}>Back to live</button>`
          : html`<button data-key=" " onClick=${isHeld ? resume : () => setPaused(true)}>
              ${isHeld ? 'Resume' : 'Pause'}
              <kbd>Space</kbd>
            </button>`}
      </div>
    </div>
    <${Loaded} from=${density} rows=${3}>${(data) => html`<${Slider} density=${data} value=${start} onChange=${goTo} />`}<//>
    <div class="columns item">
      <div>
        ${from
          ? html`<${History} query=${{ ...filters, from }} empty=${empty} ...${table} />`
          : html`<${Loaded} from=${live}>${liveTable}<//>`}
      </div>
      ${selected
        ? html`<${MessageDetail}
            key=${selected.position ?? selected.number}
            listed=${selected}
            onClose=${() => setSelected(null)}
          />`
        : html`<p class="hint">Select a message to see its payload and who received it.</p>`}
    </div>
  `;
}

const goTo = (time) => setQuery({ from: time !== null && time < now() ? new Date(time).toISOString() : '' });

function gapNote({ gap }) {
  if (!gap) return null;
  const { from, to, skipped } = gap;
  const text = skipped ? `${count(skipped, 'message')} came too fast to show.` : `Not watched from ${timeOfDay(from, 8)} to ${timeOfDay(to, 8)}.`;
  return html`${text} <a href=${linkHere({ from: new Date(from).toISOString() })}>Read the log from there</a>`;
}

function columns(onSelect) {
  function topic(message) {
    function select(event) {
      event.preventDefault();
      onSelect(message);
    }
    return html`<a class="ink" href=${location.hash} data-row onClick=${select}>${message.topic}</a>`;
  }
  return [
    { title: 'Time', width: 104, kind: 'soft', cell: ({ time }) => html`<${Time} at=${time}>${timeOfDay(time, 12)}<//>` },
    { title: 'Topic', kind: 'mono topic head', cell: topic },
    { title: 'Payload', kind: 'mono cut', cell: ({ payload }) => preview(fromBase64(payload.slice(0, 256))) },
    { title: 'QoS', width: 44, kind: 'right soft', cell: ({ qos }) => qos },
  ];
}

function History({ query, ...table }) {
  const list = useList('messages', query, ONCE);
  const until = list.data?.looked_until;
  return html`<${List} list=${list} progress=${until && `Searched up to ${moment(until, 8)}.`} ...${table} />`;
}

function TimeField({ start }) {
  const [draft, setDraft] = useState(null);
  function onInput({ target }) {
    target.setCustomValidity('');
    setDraft(target.value);
  }
  function onChange({ target }) {
    try {
      goTo(target.value ? Date.parse(parseTime(target.value)) : null);
      setDraft(null);
    } catch (error) {
      target.setCustomValidity(error.message);
      target.reportValidity();
    }
  }
  return html`<input
    ...${LITERAL}
    class="moment"
    aria-label="Go to a time"
    placeholder="Go to a time"
    value=${draft ?? (start ? moment(start, 8) : '')}
    onInput=${onInput}
    onChange=${onChange}
  />`;
}

function NoMessages({ filters, isLive }) {
  const { filter, contains, client_id: client } = filters;
  const words = [filter && `to "${filter}"`, contains && `with "${contains}"`, client && `from "${client}"`]
    .filter(Boolean)
    .join(' ');
  const title = isLive ? `No message ${words} has arrived yet` : `The log has no message ${words} since then`;
  const text = `Move the slider to search ${isLive ? 'the log' : 'further back'}.`;
  if (words) return html`<${NoMatch} title=${title} text=${text} names=${Object.keys(filters)} />`;
  return isLive ? html`<${TryPublish} title=${title} />` : html`<${State} title=${title} text=${text} />`;
}
