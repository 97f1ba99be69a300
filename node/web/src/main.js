/** The start of the console: the login, the frame, and the page that the address names. */
import { render } from 'preact';
import { useEffect, useErrorBoundary } from 'preact/hooks';
import { awaitedAdministrator, get, identity, may, needsLogin } from 'lib/api.js';
import { capital, duration, timeOfDay } from 'lib/format.js';
import { html } from 'lib/html.js';
import 'lib/keys.js';
import { clock, cluster, followCluster, latest, listeners, outage } from 'lib/live.js';
import { useLoad } from 'lib/load.js';
import { route } from 'lib/router.js';
import { versionOf } from 'lib/version.js';
import { Header } from 'ui/header.js';
import { lazy } from 'ui/lazy.js';
import { Allowed, Failure, Notice } from 'ui/states.js';
import { Title } from 'ui/title.js';
import Overview from './pages/overview.js';

const NAMES =
  'clients subscriptions shared connect messages topics rules delayed integrations kafka access cluster settings ' +
  'test request account admins tokens drops events load';
const PAGES = new Map(NAMES.split(' ').map((name) => [name, lazy(`pages/${name}`)])).set('overview', Overview);
const Client = lazy('pages/client');
const Login = lazy('ui/login');
const FirstAdministrator = lazy('ui/first-administrator');

function Page({ page, item, query }) {
  const [error] = useErrorBoundary((thrown) => reportError(thrown));
  const Content = page === 'clients' && item ? Client : PAGES.get(page);
  if (error) return html`<${Failure} error=${error} />`;
  if (!Content) return html`<${Title}>Page not found<//>`;
  return html`<${Allowed} least=${page === 'account' ? 'metrics' : 'viewer'}><${Content} item=${item} query=${query} /><//>`;
}

/** The band above old data. */
function Outage({ since, error, known }) {
  const own = cluster.value?.node_id;
  const isSilent = (node) => known && cluster.value.nodes.some(({ id, unreachable }) => id === node && unreachable);
  const others = listeners.value.filter(({ node, http_url: url }) => node !== own && url && !isSilent(node));
  const silence = `No response from ${own ? `node ${own}` : 'the node'} for ${duration(clock.value - since)}`;
  const refusal = known ? `Node ${own} cannot check your login now, and shows only the state of the nodes` : error.message;
  return html`<${Notice} level="warn" title="${error.status ? capital(refusal) : silence}.">
    ${latest.value && `The data below is from ${timeOfDay(since, 8)}.`}
    ${others.map((node, at) => [
      at ? ', ' : ' Other nodes: ',
      html`<a href=${node.http_url + location.hash}>node ${node.node}</a>`,
    ])}
  <//>`;
}

const Footer = ({ view }) => html`<footer class="small soft">Holdfast ${versionOf(view, view.node_id)} on node ${view.node_id}</footer>`;

function App() {
  const login = useLoad(async () => (identity.value = await get('login')), []);
  useEffect(() => (may('viewer') ? followCluster() : undefined), [may('viewer')]);
  const states = cluster.value?.nodes.map((node) => node.state).join();
  useLoad(async () => states && (listeners.value = (await get('listeners')).nodes), [states]);
  const { page } = route.value;
  const showsLogin = needsLogin.value || /[?&]state=/.test(location.search);
  return html`
    ${identity.value && html`<${Header} ...${route.value} />`}
    <main class=${outage.value && 'stale'}>
      ${outage.value && html`<${Outage} ...${outage.value} />`}
      ${identity.value ? html`<${Page} key=${page} ...${route.value} />` : login.error && html`<${Failure} ...${login} />`}
    </main>
    ${cluster.value && html`<${Footer} view=${cluster.value} />`}
    ${awaitedAdministrator.value ? html`<${FirstAdministrator} />` : showsLogin && html`<${Login} />`}
  `;
}

render(html`<${App} />`, document.getElementById('app'));
