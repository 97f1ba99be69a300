/** Did a message arrive? The first step that fails is the answer. */
import { useMemo, useState } from 'preact/hooks';
import { get, path } from 'lib/api.js';
import { capital, moment } from 'lib/format.js';
import { html } from 'lib/html.js';
import { useLoad } from 'lib/load.js';
import { parseTime } from 'lib/parse.js';
import { setQuery } from 'lib/router.js';
import { LITERAL } from 'ui/controls.js';
import { Steps } from 'ui/details.js';
import { submitted } from 'ui/forms.js';
import { Time } from 'ui/marks.js';
import { Loaded } from 'ui/states.js';

/** Names of the steps when they fail. */
const FAILED = { published: 'Not found', matches: 'No match', allowed: 'Not allowed', delivered: 'Waiting' };

/** The end of the minute or second that was typed: "17:13" also means a message of 17:13:42. "-30 s" is exact. */
function endOf(typed) {
  const time = Date.parse(parseTime(typed));
  const isExact = typed.includes('.') || typed.trim().startsWith('-');
  const rest = isExact ? 0 : /:\d\d:/.test(typed) ? 999 : 59_999;
  return new Date(time + rest).toISOString();
}

function steps({ steps: all, time, client_id: publisher, qos }) {
  return all.map(({ step, passed, detail }) => {
    if (step === 'published' && passed) {
      const note = html`<${Time} at=${time}>${moment(time, 12).replace('today ', '')}<//>`;
      return {
        level: 'good',
        name: 'Published',
        text: `By ${publisher ?? 'the API or a client whose session has expired,'} with QoS ${qos}.`,
        note,
      };
    }
    if (passed === null) return { level: 'off', name: `${capital(step)}?`, text: detail };
    if (passed) return { level: 'good', name: capital(step), text: detail };
    return { level: step === 'delivered' ? 'warn' : 'bad', name: FAILED[step] ?? `Not ${step}`, text: detail };
  });
}

/** `position` names one message, where `at` could mean several. */
export function Trace({ id, query: { topic, at, position }, tick }) {
  const [attempt, setAttempt] = useState(0);
  // Each update is about the message that was found first, however many have followed it.
  const traced = useMemo(() => ({ position }), [topic, at, position, attempt]);
  async function load() {
    traced.until ??= at && endOf(at);
    const answer = await get(path`clients/${id}/trace`, { topic, at: traced.position ?? traced.until });
    traced.position ??= answer.position;
    return answer;
  }
  const trace = useLoad(() => topic && load(), [traced], tick);
  function ask(values) {
    const isSame = values.topic === topic && values.at === at;
    setQuery({ ...values, position: isSame ? position : '' });
    setAttempt(attempt + 1);
  }
  return html`<section>
    <h2>Did a message arrive?</h2>
    <form class="trace row" onSubmit=${submitted(ask)}>
      <input
        ...${LITERAL}
        class="mono grow"
        name="topic"
        aria-label="Topic"
        placeholder="Topic"
        defaultValue=${topic}
        data-key="f"
        required
      />
      <input ...${LITERAL} name="at" aria-label="Time" placeholder="Time (optional)" defaultValue=${at} />
      <button class="primary">Trace</button>
    </form>
    ${topic && html`<${Loaded} from=${trace}>${(answer) => html`<${Steps} steps=${steps(answer)} /><small>${answer.scope}</small>`}<//>`}
  </section>`;
}
