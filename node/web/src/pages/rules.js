/** Rules for messages. */
import { html } from 'lib/html.js';
import { TopicRules } from './rules/topic-rules.js';

export default function Rules() {
  return html`<${TopicRules} />`;
}
