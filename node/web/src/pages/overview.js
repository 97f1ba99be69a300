/** Is it well, and what needs me? */
import { useState } from 'preact/hooks';
import { get } from 'lib/api.js';
import { diskUse } from 'lib/disk.js';
import { BURST_GAP_MS, foldEvents } from 'lib/events.js';
import { count, duration, number, percent } from 'lib/format.js';
import { html } from 'lib/html.js';
import { clock, cluster, connectionsUnknown, health, isOutdated, level as worst } from 'lib/live.js';
import { useLoad } from 'lib/load.js';
import { isSilent, nodeName } from 'lib/nodes.js';
import { link } from 'lib/router.js';
import { consumerPage } from 'ui/consumers.js';
import { lazy } from 'ui/lazy.js';
import { Dot, Meter, NodeName, Time, nodeColor } from 'ui/marks.js';
import { Loading } from 'ui/states.js';
import { Chart, Ranges, Timeline, axis, place, range, series, spanStyle, useSteps } from 'ui/timeline.js';
import { Title } from 'ui/title.js';

/** Its form needs the styles that the first page loads without. */
const RemoveConsumer = lazy('ui/remove-consumer');
const CatchingUp = lazy('ui/catch-up');
const EVENTS_MAX = 4;
const FINDINGS_SHOWN = 5;
/** Height of the charts that are usually flat. */
const LOW_PX = 60;
/** All changes of access share one row, so that they leave room for the other events. */
const EVENT_GAPS_MS = { leader_changed: BURST_GAP_MS, node_started: BURST_GAP_MS, access_changed: Infinity };
const UNKNOWN = { sentence: 'The state of the cluster is unknown.', detail: 'This page updates as soon as the node responds again.' };
/** The section in which the subject of a finding has a page of its own. */
const SUBJECT_PAGES = {
  backlog_growing: 'clients',
  client_behind: 'clients',
  client_id_conflict: 'clients',
  client_reconnecting: 'clients',
  dead_letters: 'integrations',
  integration_failing: 'integrations',
  integration_when_errors: 'integrations',
  messages_dropped: 'drops',
  shared_member_slow: 'clients',
};
/** The page for a kind of finding, unless it is the cluster. */
const FINDING_PAGES = {
  refusals: 'access',
  mass_disconnect: 'access',
  publish_refused: 'access',
  provider_unusable: 'access/providers',
  integration_paused: 'integrations',
  shared_dead_letters: 'shared',
  unsafe_fsync: 'settings',
  certificate_ends: 'settings',
};
/** The starts of the subjects that are no client ids. */
const RULE_PREFIX = 'rule:';
const INTEGRATION_PREFIX = '$integration/';

const withCode = (text) => text.split('`').map((part, at) => (at % 2 ? html`<code>${part}</code>` : part));
const latency = (ms) => (ms < 1000 ? `${number(ms)} ms` : `${number(ms / 1000)} s`);

export default function Overview({ query }) {
  const state = health.value;
  const { sentence, detail } = isOutdated.value ? UNKNOWN : (state ?? {});
  const steps = useSteps();
  const points = (field) => series(steps, field);
  const reasons = new Set(steps.flatMap((step) => Object.keys(step.dropped_by_reason)));
  const missing = [...new Set(steps.flatMap((step) => (place(Date.parse(step.time)) ? step.missing_nodes : [])))].map(nodeName).join(', ');
  return html`
    <div class="headline entry">
      <${Dot} level=${worst.value} />
      <div role="status"><${Title} name="Overview">${sentence ?? 'Overview'}<//><p class="soft">${detail ?? '\xa0'}</p></div>
    </div>
    <${FirstDevice} />
    <div class="columns">
      <div>
        <${Ranges} />
        <${Timeline} zooms>
          <${Chart} label="Published" unit="messages/s" points=${points('published')} />
          <${Chart} label="Delivered" unit="messages/s" points=${points('delivered')} />
          <${Chart}
            label="Connected clients"
            unit=${(at) => `of ${number(steps[at].sessions)}`}
            points=${points('clients')}
          />
          <${Chart} label="Publish latency, p99" unit="ms" scale=${latency} points=${points('acknowledge_p99_ms')} />
          <${Chart} label="Dropped" unit="messages/s" color="warn" height=${LOW_PX} points=${points('dropped')} />
          <${Chart} label="Refused publishes" unit="messages/s" color="bad" height=${LOW_PX} points=${points('publishes_refused')} />
          <${Chart} label="Refused connections" unit="/s" color="bad" height=${LOW_PX} points=${points('refused')} />
          <${Events} />
        <//>
        <p class="reasons small">
          ${missing && html`<span class="soft">Some data from ${missing} is missing.</span>`}
          ${[...reasons].map((reason) => html`<a href=${link('drops', reason, query)}>Dropped: ${reason.replaceAll('_', ' ')}</a>`)}
          <a class="end" href=${link('load', '', query)}>CPU and memory</a>
        </p>
      </div>
      <div class="summary">
        ${state && !isOutdated.value && html`<${Findings} ...${state} />`}
        ${cluster.value ? html`<${Nodes} ...${cluster.value} />` : html`<${Loading} height=${61} />`}
      </div>
    </div>
  `;
}

/** Leads to the next step while the cluster has neither connections nor sessions. */
function FirstDevice() {
  const sessions = cluster.value?.sessions;
  if (!sessions || sessions.connected + sessions.disconnected > 0 || connectionsUnknown.value) return null;
  return html`<div class="first-device">
    <p><b>No client is connected.</b> Get the address of this broker and example code, or try it from the browser.</p>
    <a class="button primary" href="#/connect">Connect a device</a>
    <a class="button" href="#/test">Open the test client</a>
  </div>`;
}

function Events() {
  const { since } = range();
  const { data, error } = useLoad(() => get('cluster/events', { since }), [since, health.value?.sentence]);
  const isInRange = ({ from, to }) => !(Date.parse(to) <= axis.value.from || Date.parse(from) > Date.parse(range().until));
  const all = foldEvents((data?.items ?? []).filter(isInRange), EVENT_GAPS_MS);
  // Where there are too many, the warnings stay, and then the changes of access.
  const weight = ({ level, kind }) => 2 * /warn|bad/.test(level) + (kind === 'access_changed');
  const kept = all.toSorted((a, b) => weight(a) - weight(b)).slice(-EVENTS_MAX);
  function lane({ from, to, level, detail, members }, index) {
    const [before, after] = [place(from), 1 - place(to)];
    const room = Math.max(before, after, 0.4);
    const style = {
      [before > after ? 'right' : 'left']: percent(1 - room),
      maxWidth: percent(room),
      top: `${10 + index * 23}px`,
    };
    const mark = (event) =>
      html`<i
        class="span ${level}"
        title=${event.detail}
        style=${{ ...spanStyle(Date.parse(event.from), Date.parse(event.to) || Infinity), top: `${13 + index * 23}px` }}
      />`;
    return html`
      ${members.map(mark)}
      <span class="caption small cut" style=${style}><${Time} at=${from}>${detail.replace(/\.$/, '')}<//></span>
    `;
  }
  return html`<div class="track" style=${{ height: `${14 + Math.max(kept.length, 2) * 23}px` }}>
    <div>
      <a class="small" href=${link('events', '', range())}>
        Events${error ? ', not up to date' : all.length > EVENTS_MAX && `, ${EVENTS_MAX} of ${all.length}`}
      </a>
    </div>
    <div class="plot">${all.filter((event) => kept.includes(event)).map(lane)}</div>
  </div>`;
}

/** The page that shows most about a finding. */
function pageOf(code, subject, consumers) {
  if (code === 'dead_letters' && subject.startsWith(RULE_PREFIX)) return link('rules', '', { name: subject.slice(RULE_PREFIX.length) });
  if (code === 'refused_dead_letters') return link('access', '', { letters: subject });
  if (SUBJECT_PAGES[code]) return link(SUBJECT_PAGES[code], subject);
  if (FINDING_PAGES[code]) return link(FINDING_PAGES[code]);
  if (subject.startsWith('$share/')) return link('shared', '', { name: subject });
  if (subject.startsWith(INTEGRATION_PREFIX)) return link('integrations', subject.slice(INTEGRATION_PREFIX.length));
  if (subject && (code.startsWith('shared_') || code === 'messages_removed')) return link('clients', subject);
  if (consumers[0]) return consumerPage(consumers[0]);
  return code.startsWith('group_') ? link('kafka', '', { group: subject }) : link('cluster');
}

function Findings({ findings, muted = [], last_finding: last }) {
  const [shown, setShown] = useState(FINDINGS_SHOWN);
  const causes = findings.filter(({ cause }) => !cause);
  function entry({ code, level, subject, detail, advice, consumers = [] }) {
    const href = pageOf(code, subject, consumers);
    const effects = findings.filter(({ cause }) => cause === code).map((effect) => html`<small>${effect.detail}</small>`);
    return html`<li class="entry">
      <${Dot} level=${level} />
      <div>
        <a class="ink" href=${href}><b>${detail.replace(/\.( The others .*)?$/, '')}</b></a><small>${withCode(advice)}</small>
        ${effects[0] && html`<details class="small"><summary>${count(effects.length, 'effect')}</summary>${effects}</details>`}
        ${consumers.map((consumer) => html`<${RemoveConsumer} key=${`${consumer.kind} ${consumer.name}`} ...${consumer} />`)}
      </div>
    </li>`;
  }
  return html`<section>
    <h2>Needs attention</h2>
    <ul class="lines">
      ${causes.slice(0, shown).map(entry)}
      ${causes.length > shown && html`<li><button onClick=${() => setShown(Infinity)}>Show ${causes.length - shown} more</button></li>`}
      ${!findings.length && html`<li class="soft">Nothing. ${last && html`Last problem: <${Time} at=${last} />.`}</li>`}
      ${muted.map(
        (mute) => html`<li class="entry">
          <${Dot} level="plain" />
          <div>
            <span class="soft">${mute.findings[0]?.detail.replace(/\.$/, '') ?? mute.code}</span>
            <small>Muted until <${Time} at=${mute.until} />.</small>
          </div>
        </li>`,
      )}
    </ul>
  </section>`;
}

function Nodes({ nodes, partitions, drains }) {
  function entry(node) {
    const { id, state, since, address, clients, disk_bytes: size, catching_up: catchUp } = node;
    const disk = diskUse(node);
    const name = html`<b><${NodeName} id=${id} /></b>`;
    if (catchUp) {
      return html`<li>
        <p class="row">${name}<b class="end warn">catching up</b></p>
        <${CatchingUp} ...${catchUp} />
      </li>`;
    }
    if (isSilent(id)) {
      const down = `down ${since ? `for ${duration(clock.value - Date.parse(since))}` : ''}`;
      return html`<li>
        <p class="row">${name}<b class="end bad">${state === 'dead' ? down : 'no response'}</b></p>
        <div class="row small soft">${address}<a class="end" href="#/cluster">What to do</a></div>
      </li>`;
    }
    return html`<li>
      <p class="row">
        ${name}
        ${drains?.[id]?.complete && !clients ? 'drained' : state !== 'alive' && state}
        ${clients != null &&
          !connectionsUnknown.value &&
          html`<span class="end">${number(clients)} <span class="soft">client${clients !== 1 && 's'}</span></span>`}
      </p>
      <p class="row small soft">
        leads ${count(partitions.filter(({ leader }) => leader === id).length, 'partition')}
        ${size > 0 &&
          html`<span class="end">${disk.name} ${Math.round(100 * disk.share)} %</span><${Meter} share=${disk.share} />`}
      </p>
    </li>`;
  }
  const cell = ({ id, leader }) =>
    html`<i
      role="img"
      title="partition ${id}: ${leader ? nodeName(leader) : 'no leader'}"
      class=${leader ? '' : 'bad'}
      style=${{ color: leader && nodeColor(leader) }}
    />`;
  return html`
    <section><h2>Nodes${isOutdated.value && ', as last seen'}</h2><ul class="lines">${nodes.map(entry)}</ul></section>
    <section>
      <h2>Partitions by leader</h2>
      <div class="partitions">${partitions.map(cell)}</div>
      <p class="row small soft">0<span class="end">${partitions.length - 1}</span></p>
    </section>
  `;
}
