/** The kinds of authentication providers, and their settings. */

const half = true;
const required = true;
const IN_SECRETS = 'A file in access.secrets_dir.';
const CA = { path: 'ca', label: 'CA certificates', rows: 2, hint: "In PEM format. Leave empty to use the system's CAs." };
const PROXY = { path: 'proxy', label: 'HTTP proxy', placeholder: 'http://proxy.example:3128' };
const hasKeySet = (/** @type {{jwks_url?: string}} */ settings) => settings.jwks_url;
const rolesClaimName = (/** @type {string | boolean | undefined} */ claim) => (claim === true ? 'roles' : claim || '');

/** @type {Record<string, {label: string, note: string, hasRoles?: boolean, fields: import('ui/setting-fields.js').Spec[]}>} */
export const KINDS = {
  basic: {
    label: 'Stored passwords',
    note: 'Checks the passwords of the users that the cluster stores.',
    fields: [
      {
        path: 'credentials',
        label: 'Accept passwords that belong to',
        as: 'set',
        options: Object.entries({ user: 'a user', client_id: 'a client id', user_and_client_id: 'both together' }),
      },
    ],
  },
  scram: {
    label: 'SCRAM',
    note: 'MQTT 5.0 clients prove that they know a stored password without sending it.',
    fields: [
      { path: 'mechanisms', label: 'Mechanisms', as: 'set', options: ['SCRAM-SHA-256', 'SCRAM-SHA-512'].map((name) => [name, name]) },
    ],
  },
  certificate: { label: 'Client certificates', note: 'The rules under Certificates decide which clients may connect.', fields: [] },
  jwt: {
    label: 'JSON Web Tokens',
    note: 'Clients send a signed token. Provide the verification key in one of three ways.',
    hasRoles: true,
    fields: [
      { path: 'jwks_url', label: 'JWKS URL', half, placeholder: 'https://id.example/keys' },
      { path: 'secret_file', label: 'Or a shared secret file', half, hint: IN_SECRETS },
      { path: 'public_key', label: 'Or a public key in PEM format', rows: 2 },
      { path: 'token_in', label: 'The token is sent as', half, options: Object.entries({ password: 'password', user_name: 'user name' }) },
      { path: 'user_claim', label: 'Claim with the user name', half, placeholder: 'sub' },
      { path: 'claims', label: 'Required claims', as: 'pairs', options: [['aud', 'holdfast']], hint: 'A token with an audience needs aud here.' },
      { path: 'roles_claim', label: 'Claim with the roles', half, placeholder: 'none', format: rolesClaimName },
      { path: 'rules_claims', label: 'Claims with rules', half, as: 'choices', options: ['acl', 'pub', 'sub'].map((name) => [name, name]) },
      { ...CA, when: hasKeySet },
      { ...PROXY, when: hasKeySet },
    ],
  },
  http: {
    label: 'HTTP service',
    note: 'Your service receives the client id, user name and password, and allows or denies the client.',
    hasRoles: true,
    fields: [
      { path: 'url', label: 'URL', required, placeholder: 'https://auth.example/mqtt' },
      { path: 'dialect', label: 'Request format', half, options: Object.entries({ '': 'Holdfast', emqx: 'EMQX', tbmq: 'TBMQ' }) },
      { ...PROXY, half },
      { path: 'headers', label: 'Headers', as: 'pairs', options: [['Authorization', 'Bearer ${secret:FILE}']] },
      { path: 'body', label: 'Body', as: 'pairs', options: [['login', '${user}']], hint: 'Leave empty to send the default fields.' },
      CA,
    ],
  },
  postgres: {
    label: 'PostgreSQL',
    note: 'A query returns the password hash, and the node verifies the password against it.',
    hasRoles: true,
    fields: [
      { path: 'url', label: 'URL', required, placeholder: 'postgres://holdfast@db.example/plant' },
      { path: 'password_file', label: 'Password file', hint: IN_SECRETS },
      { path: 'query', label: 'Query', required, rows: 2, placeholder: 'SELECT password_hash, roles FROM devices WHERE name = ${user}' },
      CA,
      { path: 'skip_name_check', label: 'Accept any host name from this CA', as: 'flag', when: (settings) => settings.ca },
    ],
  },
};
