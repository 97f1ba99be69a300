/** Processor and memory of each node over time. */
import { html } from 'lib/html.js';
import { link } from 'lib/router.js';
import { SeriesCharts } from 'ui/series.js';
import { Title } from 'ui/title.js';

/** @param {string[]} names Such as `1/cpu`. */
function charts(names) {
  return names.map((name) => {
    const [node, figure] = name.split('/');
    const own = figure === 'cpu' ? { unit: '% of a core', factor: 100 } : { unit: 'MiB', factor: 2 ** -20 };
    const label = `Node ${node}, ${figure === 'cpu' ? 'processor' : figure}`;
    return { name, label, color: `node-${((Number(node) - 1) % 6) + 1}`, ...own };
  });
}

/** @param {{query: Record<string, string>}} props */
export default ({ query }) => html`
  <a class="crumb" href=${link('overview', '', query)}>Overview</a>
  <div class="title"><${Title}>Processor and memory<//></div>
  <${SeriesCharts} prefix="node/" charts=${charts} />
`;
