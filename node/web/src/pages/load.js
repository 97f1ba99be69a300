/** CPU and memory of each node over time. */
import { capital } from 'lib/format.js';
import { html } from 'lib/html.js';
import { nodeColorName, nodeName } from 'lib/nodes.js';
import { SeriesCharts } from 'ui/series.js';
import { Title } from 'ui/title.js';

/** @param {string[]} names Such as `1/cpu`. */
function charts(names) {
  return names.map((name) => {
    const [node, figure] = name.split('/');
    const own = figure === 'cpu' ? { unit: '% of a core', factor: 100 } : { unit: 'MiB', factor: 2 ** -20 };
    const label = `${capital(nodeName(Number(node)))}, ${figure === 'cpu' ? 'CPU' : figure}`;
    return { name, label, color: nodeColorName(Number(node)), ...own };
  });
}

export default () => html`
  <div class="title"><${Title}>CPU and memory<//></div>
  <${SeriesCharts} prefix="node/" charts=${charts} />
`;
