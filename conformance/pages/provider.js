// An OpenID Connect provider that we did not write. It is on 127.0.0.1, which is another site than the pages on localhost.
'use strict';
const crypto = require('crypto');
const http = require('http');
const { text } = require('stream/consumers');
const { free_port } = require('./broker.js');

const SECRET = 'never shown: +/%&=secret';
const HOUR_S = 3600;

/** Returns {port, end()} of a server on loopback. */
async function serve(handler) {
  const port = await free_port();
  const server = http.createServer(handler);
  await new Promise((ready) => { server.listen(port, '127.0.0.1', ready); });
  return { port, end: () => { server.close(); server.closeAllConnections(); } };
}

/** The library's own pages load a font from the internet. This one takes any account, and consents to everything. */
async function interact(oidc, request, response) {
  const { params, prompt, session } = await oidc.interactionDetails(request, response);
  if (prompt.name === 'consent') {
    const grant = new oidc.Grant({ accountId: session.accountId, clientId: params.client_id });
    grant.addOIDCScope(params.scope);
    return oidc.interactionFinished(request, response, { consent: { grantId: await grant.save() } });
  }
  if (request.method === 'GET') return response.setHeader('content-type', 'text/html; charset=utf-8').end('<form method="post"><input name="account" aria-label="Account"></form>');
  return oidc.interactionFinished(request, response, { login: { accountId: new URLSearchParams(await text(request)).get('account') } });
}

/**
 * `pages` are the addresses of all brokers. A check may change `rules`, and `grants` has each request that
 * got a refresh token, with its answer.
 */
async function start_provider(pages) {
  const { Provider } = await import('oidc-provider');
  const own = { rules: {}, grants: [] };
  const { port, end } = await serve((request, response) => {
    if (own.rules.down) request.socket.destroy();
    else if (request.url.startsWith('/interaction/')) interact(own.oidc, request, response).catch((error) => response.writeHead(500).end(error.message));
    else own.oidc.callback()(request, response);
  });
  const client = { grant_types: ['authorization_code', 'refresh_token'], redirect_uris: pages.map((url) => url + '/oauth/callback'),
    post_logout_redirect_uris: pages.map((url) => url + '/') };
  own.issuer = `http://127.0.0.1:${port}`;
  own.oidc = new Provider(own.issuer, {
    clients: [{ ...client, client_id: 'public', token_endpoint_auth_method: 'none' }, { ...client, client_id: 'confidential', client_secret: SECRET }],
    jwks: { keys: [crypto.createPrivateKey(crypto.generateKeyPairSync('rsa', { modulusLength: 2048,
      privateKeyEncoding: { type: 'pkcs8', format: 'pem' } }).privateKey).export({ format: 'jwk' })] },
    cookies: { keys: [crypto.randomUUID()], long: { sameSite: 'lax' } },
    claims: { profile: ['name'] },
    conformIdTokenClaims: false,
    findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, name: own.rules.name }) }),
    extraTokenClaims: (_, token) => ({ roles: [['reader', 'planner'].includes(token.accountId) ? token.accountId : 'operator'] }),
    issueRefreshToken: (_, __, code) => code.accountId !== 'visitor',
    rotateRefreshToken: true,
    ttl: { AccessToken: () => own.rules.token_s ?? HOUR_S, Grant: HOUR_S, IdToken: HOUR_S, Interaction: HOUR_S, RefreshToken: HOUR_S, Session: HOUR_S },
    renderError: (context, error) => { context.body = error; },
    features: {
      devInteractions: { enabled: false },
      revocation: { enabled: true },
      resourceIndicators: { defaultResource: () => 'urn:tarrymq', useGrantedResource: () => true,
        getResourceServerInfo: () => ({ scope: '', audience: 'tarrymq', accessTokenFormat: 'jwt' }) },
      rpInitiatedLogout: { logoutSource: (context, form) => { context.body = `${form}<button form="op.logoutForm" name="logout" value="yes">Sign out</button>`; } },
    },
  });
  own.oidc.on('grant.success', ({ oidc, body }) => body.refresh_token && own.grants.push({ asked: { ...oidc.params }, client: oidc.client.clientId, ...body }));
  return Object.assign(own, { end });
}

module.exports = { SECRET, serve, start_provider };
