/** The addresses under which clients reach the nodes, and commands that use them. */
import { cluster, listeners } from './live.js';

/** A word for a POSIX shell. */
export const shellWord = (text) => (/^[\w.:/@-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`);

/** The first name of a listener's certificate, if it is not that of a node: a load balancer's, or one that all nodes share. */
function publicName({ certificate_name: name, proxy }, nodes) {
  const machine = (host) => host?.split('.')[0].toLowerCase();
  const isOfNode = nodes.some(({ host }) => machine(host) === machine(name));
  // Nodes that know each other by address do not tell their names.
  const mayBeOfNode = !proxy && nodes.some(({ host }) => /^[\d.]+$|:/.test(host ?? ''));
  return name && name !== 'localhost' && !name.startsWith('*') && !isOfNode && !mayBeOfNode && name;
}

/** The listeners of these nodes, each with `node`, `host`, `isSecure`, `isWebSocket` and `ca`. */
export function endpoints(nodes = listeners.value) {
  return nodes.flatMap(({ node, host: name, ca, listeners: own }) =>
    own.filter((listener) => !listener.socket).map((listener) => {
      const bound = listener.address.replace(/:\d+$/, '');
      const isOnAllAddresses = ['0.0.0.0', '[::]'].includes(bound);
      const known = (node !== cluster.value?.node_id && name) || location.hostname;
      const shared = (isOnAllAddresses || listener.proxy) && publicName(listener, nodes);
      const host = shared || (isOnAllAddresses ? known : bound).replace(/[[\]]/g, '');
      const isSecure = ['mqtts', 'wss'].includes(listener.kind);
      const needsCa = isSecure && (ca || listener.own_ca);
      return { ...listener, node, host, ca: needsCa, isSecure, isWebSocket: listener.kind.startsWith('ws') };
    }),
  );
}

/** mqtt://host:1883 */
export const endpointUrl = ({ kind, host, port, path }) =>
  `${kind}://${host.includes(':') ? `[${host}]` : host}:${port}${path ?? ''}`;

/** The endpoint of this node for a command of mosquitto. */
export const ownEndpoint = () => endpoints().find((one) => one.node === cluster.value?.node_id && !one.isWebSocket);

/** Arguments with which the clients of mosquitto reach an endpoint; by default one of this node. */
export function mosquittoArguments(endpoint = ownEndpoint()) {
  const { host = location.hostname, port = 1883, isSecure, ca, client_certificate: certificate } = endpoint ?? {};
  const trust = isSecure && (ca ? '--cafile ca.pem' : '--tls-use-os-certs');
  const own = certificate === 'required' && '--cert device.pem --key device.key';
  return [`-h ${shellWord(host)} -p ${port}`, trust, own].filter(Boolean).join(' ');
}
