/** Topic names and topic filters. MQTT 5.0, 4.7 and 4.8. */

/** The filter of a subscription as its client wrote it. */
export const fullFilter = ({ share, filter }) => (share ? `$share/${share}/${filter}` : filter);

/** Whether a filter, which may be shared, matches a topic. */
export function matches(filter, topic) {
  const wanted = filter.replace(/^\$share\/[^/]+\//, '').split('/');
  const levels = topic.split('/');
  if (topic.startsWith('$') && ['#', '+'].includes(wanted[0])) return false;
  const isOpen = wanted.at(-1) === '#';
  if (isOpen) wanted.pop();
  const hasLength = isOpen ? levels.length >= wanted.length : levels.length === wanted.length;
  return hasLength && wanted.every((level, at) => level === '+' || level === levels[at]);
}
