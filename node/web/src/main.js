/** The start of the console: the login, the frame, and the page that the address names. */
import { render } from 'preact';
import { useEffect, useErrorBoundary } from 'preact/hooks';
import { awaitedAdministrator, get, identity, may, needsLogin } from 'lib/api.js';
import { capital, duration, timeOfDay } from 'lib/format.js';
import { classes, html } from 'lib/html.js';
import 'lib/keys.js';
import { clock, cluster, followCluster, listeners, outage } from 'lib/live.js';
import { ONCE, outdated, useLoad } from 'lib/load.js';
import { isSilent, nodeName } from 'lib/nodes.js';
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
  const others = listeners.value.filter(({ node, http_url: url }) => node !== own && url && !(known && isSilent(node)));
  const silence = `No response from ${own ? nodeName(own) : 'the node'} for ${duration(clock.value - since)}`;
  const refusal = known ? `${nodeName(own)} cannot check your login now, and shows only the state of the nodes` : error.message;
  return html`<${Notice} level="warn" title="${error.status ? capital(refusal) : silence}.">
    ${cluster.value && `The data below is from ${timeOfDay(since, 8)}.`}
    ${others.map((node, at) => [
      at ? ', ' : ' Other nodes: ',
      html`<a href=${node.http_url + location.hash}>${nodeName(node.node)}</a>`,
    ])}
  <//>`;
}

/** The band above data that the node has not renewed, although its stream works. */
function Outdated() {
  if (!outdated.value) return null;
  const { since, error } = outdated.value;
  return html`<${Notice} level="warn" title="Not up to date.">
    Data on this page is from ${timeOfDay(since, 8)}. ${capital(error?.message ?? 'the node is slow to respond').replace(/\.?$/, '.')}
  <//>`;
}

const Footer = ({ view }) => html`<footer class="small soft">Holdfast ${versionOf(view, view.node_id)} on ${nodeName(view.node_id)}</footer>`;

/** Another tab may have logged in as somebody else, who must not see the data or use the test client of this user. */
async function loadIdentity() {
  const user = await get('login');
  if (identity.value?.name && identity.value.name !== user.name) location.reload();
  else if (JSON.stringify(user) !== JSON.stringify(identity.value)) identity.value = user;
}

function App() {
  const login = useLoad(loadIdentity, []);
  useEffect(() => (may('viewer') ? followCluster() : undefined), [may('viewer')]);
  const states = cluster.value?.nodes.map((node) => node.state).join();
  useLoad(async () => void (states && (listeners.value = (await get('listeners')).nodes)), [states], ONCE);
  const { page } = route.value;
  const showsLogin = needsLogin.value || /[?&]state=/.test(location.search);
  return html`
    ${identity.value && html`<${Header} ...${route.value} />`}
    <main class=${classes(outage.value && 'stale', identity.value && showsLogin && !awaitedAdministrator.value && 'locked')}>
      ${outage.value ? html`<${Outage} ...${outage.value} />` : html`<${Outdated} />`}
      ${identity.value ? html`<${Page} key=${page} ...${route.value} />` : login.error && html`<${Failure} ...${login} />`}
    </main>
    ${cluster.value && html`<${Footer} view=${cluster.value} />`}
    ${awaitedAdministrator.value ? html`<${FirstAdministrator} />` : showsLogin && html`<${Login} />`}
  `;
}

render(html`<${App} />`, document.getElementById('app'));
