// node-oidc-provider on loopback. Arguments: its folder, the port, and the address of the console. A login name is its only group.
const [folder, port, redirect] = process.argv.slice(2);
const { default: Provider } = await import(`${folder}/node_modules/oidc-provider/lib/index.js`);

const provider = new Provider(`http://localhost:${port}`, {
  clients: [{ client_id: 'holdfast', client_secret: 'open sesame', redirect_uris: [redirect] }],
  claims: { profile: ['preferred_username'], groups: ['groups'] },
  pkce: { required: () => true },
  findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, preferred_username: 'ann', groups: [sub] }) }),
});
provider.listen(Number(port), '127.0.0.1', () => console.log('listening'));
