// The login at a provider. The checks share the provider, a broker with a public client, and one with a confidential client
// that a proxy serves under /mq.
'use strict';
const { once } = require('events');
const fs = require('fs');
const http = require('http');
const path = require('path');
const amqp = require('amqplib');
const { Broker, free_port } = require('./broker.js');
const { drawn, open, reached, visit } = require('./browser.js');
const { MARKUP, button, fill, row, submit } = require('./links.js');
const { shoot, too_wide, violations } = require('./looks.js');
const { start_cluster } = require('./nodes.js');
const { SECRET, serve, start_provider } = require('./provider.js');
const { Api, until } = require('./seed.js');
const { equal, expect, none } = require('./walks.js');

const ALL = 'configure:*/* write:*/* read:*/*';
/** A token must outlast a login on a busy machine. */
const SHORT_S = 8;
const QUEUE = 'queues/%2F/orders';
const at = (port) => `http://localhost:${port}`;

async function set_up({ at_end, broker: { folder } }) {
  const kept = (thing) => { at_end.push(() => thing.end()); return thing; };
  const [port, hidden_port, ...node_ports] = [await free_port(), await free_port(), await free_port(), await free_port()];
  const proxy = kept(await serve((request, response) => {
    if (!request.url.startsWith('/mq/')) return response.setHeader('content-type', 'text/html').end('<title>Another application</title>');
    return request.pipe(http.request({ host: '127.0.0.1', port: hidden_port, path: request.url, method: request.method, headers: request.headers },
      (answer) => answer.pipe(response.writeHead(answer.statusCode, answer.headers))).on('error', () => response.destroy()));
  }));
  const [base, proxied, secure] = [at(port), at(proxy.port) + '/mq', `https://localhost:${hidden_port}`];
  const provider = kept(await start_provider([base, proxied, secure, ...node_ports.map(at)]));
  const flags = (client, ...urls) => ['--oauth-issuer', provider.issuer, '--oauth-client-id', client, '--oauth-pages-url', urls.join(','),
    '--oauth-clock-skew-s', '0', '--oauth-additional-scopes-keys', 'roles',
    '--oauth-aliases', `operator = tag:administrator ${ALL}; planner = tag:policymaker ${ALL}; reader = read:*/*`];
  const secret_file = path.join(folder, 'secret');
  fs.writeFileSync(secret_file, SECRET + '\n', { mode: 0o600 });
  const broker = kept(await Broker.make(flags('public', base), port));
  const hidden = kept(await Broker.make([...flags('confidential', proxied, secure), '--oauth-client-secret-file', secret_file,
    '--oauth-pages-passwords=false', '--log-level', 'debug', '--http-path-prefix', '/mq'], hidden_port));
  const api = new Api(broker.base);
  await api.call('PUT', QUEUE, { durable: true });
  return { api, base, broker, flags, folder, hidden, kept, node_ports, provider, proxied, proxy, secure };
}

let shared;
const checks = [];
const check = (name, run) => checks.push({ name, run: async (world) => {
  const own = await (shared ??= set_up(world));
  Object.assign(own.provider, { rules: {}, grants: [] });
  await run({ browser: world.browser, ...own });
} });

const provider_button = (page) => button(page, 'Log in with 127.0.0.1');
const cookie_of = async (context, kind) => (await context.cookies()).find((c) => c.name.startsWith(`tarry_${kind}_`));
const spoil_cookie = async (context) => context.addCookies([{ ...await cookie_of(context, 'session'), value: 'x'.repeat(43) }]);
const publish = (api) => api.call('POST', 'exchanges/%2F/amq.default/publish', { routing_key: 'orders', payload: 'order 17', payload_encoding: 'string', properties: {} });

async function name_account(page, account) {
  await page.getByLabel('Account').fill(account);
  await page.keyboard.press('Enter');
}

/** `prompts` has that parameter of each login that any tab has begun. */
async function login_page({ browser, base, provider }, place = 'queues') {
  const opened = await open(browser, base, { provider: provider.issuer, expect_status: (r) => [401, 503].includes(r.status()) || r.url().endsWith('/dry-run/definitions') });
  const prompts = [];
  opened.context.setDefaultTimeout(60000);
  opened.context.on('request', (r) => { if (r.url().includes('/oauth/authorize')) prompts.push(new URL(r.url()).searchParams.get('prompt')); });
  await opened.page.goto(`${base}/#/${place}`);
  await provider_button(opened.page).waitFor();
  return { ...opened, prompts };
}

async function logged_in(world, account = 'operator', place = undefined) {
  const opened = await login_page(world, place);
  await provider_button(opened.page).click();
  await name_account(opened.page, account);
  await opened.page.locator('.who').waitFor();
  await drawn(opened.page);
  return opened;
}

/** Waits until the page has been to the provider and is back in its place. */
async function comes_back(page, cause) {
  const place = page.url();
  await Promise.all([page.waitForEvent('load'), cause()]);
  await page.locator('.who').waitFor();
  equal(page.url(), place, 'the place');
}

async function look(page, name) {
  for (const colorScheme of ['dark', 'light']) {
    await page.emulateMedia({ colorScheme });
    await shoot(page, `oauth-${name}-${colorScheme}`);
  }
  none([...await too_wide(page), ...await violations(page)]);
}

/** Asks a broker without a browser, under any Host. */
async function plain(broker, target, headers = {}) {
  const [answer] = await once(http.get(broker.base + target, { headers, agent: false }), 'response');
  return { status: answer.resume().statusCode, location: answer.headers.location, cookies: answer.headers['set-cookie'] ?? [] };
}
const sent = (cookies) => cookies.map((line) => line.split(';')[0]).join('; ');

/** Logs in at the provider with plain requests. Returns the way back to the broker, and the cookies that belong to it. */
async function callback_for({ browser, provider }, broker, host) {
  const { request } = await browser.newContext();
  const begun = await plain(broker, '/oauth/authorize', { host });
  let url = new URL((await request.get(begun.location)).url());
  for (let options = { method: 'POST', form: { account: 'operator' } }; url.origin === provider.issuer; options = {}) {
    const answer = await request.fetch(url.href, { ...options, maxRedirects: 0 });
    equal(answer.status(), 303, `the provider's answer at ${url.pathname}`);
    url = new URL(answer.headers().location, url);
  }
  return { target: url.pathname + url.search, cookies: begun.cookies };
}

check('P1 a forged Host does not change the way back, and https makes every cookie Secure', async (world) => {
  const { hidden, proxied, secure } = world;
  const forged = await plain(hidden, '/oauth/authorize', { host: 'forged.invalid', 'x-forwarded-host': 'forged.invalid' });
  equal(new URL(forged.location).searchParams.get('redirect_uri'), proxied + '/oauth/callback', 'redirect_uri');
  const { host } = new URL(secure);
  const { target, cookies } = await callback_for(world, hidden, host);
  const back = await plain(hidden, target, { host, cookie: sent(cookies) });
  equal(back.location, secure + '/', 'the way back');
  equal((await plain(hidden, '/api/whoami', { host, cookie: sent(back.cookies) })).status, 200, 'the session');
  equal([...cookies, ...back.cookies].filter((line) => !line.endsWith('; HttpOnly; SameSite=Lax; Secure')), [], 'cookies without the flags');
});

check('P1 P2 a confidential client works behind a path, and its secret is never shown', async (world) => {
  const { page, context, troubles } = await login_page({ ...world, base: world.proxied }, 'exchanges?name=amq');
  equal(await page.locator('input').count(), 0, 'fields although passwords are off');
  await shoot(page, 'oauth-without-passwords');
  const seen = [];
  page.on('request', (r) => seen.push(r.url()));
  await provider_button(page).click();
  await name_account(page, 'operator');
  await row(page, 'amq.topic').waitFor();
  equal(page.url(), world.proxied + '/#/exchanges?name=amq', 'the place');
  const cookies = [await cookie_of(context, 'session'), await cookie_of(context, 'logout')];
  equal(cookies.map((c) => [c.path, c.httpOnly, c.sameSite, c.secure, c.expires <= Date.now() / 1000 + 8 * 3600 + 1]),
    [['/mq/api', true, 'Lax', false, true], ['/mq/oauth', true, 'Lax', false, true]], 'cookies');
  for (const target of ['oauth/enabled', 'api/overview', 'api/nodes', 'api/definitions']) {
    seen.push(await (await context.request.get(`${world.proxied}/${target}`, { failOnStatusCode: true })).text());
  }
  const all = JSON.stringify([seen, await context.storageState(), await page.evaluate(() => ({ ...sessionStorage })), fs.readFileSync(world.hidden.log, 'utf8')]);
  const [{ client, access_token, refresh_token }] = world.provider.grants;
  equal(client, 'confidential', 'the client');
  equal([SECRET, encodeURIComponent(SECRET), access_token, refresh_token].filter((secret) => all.includes(secret)), [], 'shown');
  none(troubles);
});

async function renew_until_revoked(world) {
  const { broker, provider: { grants, issuer } } = world;
  const { host } = new URL(world.base);
  const { target, cookies } = await callback_for(world, broker, host);
  const cookie = sent((await plain(broker, target, { host, cookie: sent(cookies) })).cookies);
  const status = async () => (await plain(broker, '/api/whoami', { host, cookie })).status;
  await until('two renewals', async () => { equal(await status(), 200, 'the session'); return grants.length >= 3; });
  expect(grants[0].client === 'public' && grants[0].asked.code_verifier, 'no public client with PKCE');
  expect(grants[1].refresh_token !== grants[0].refresh_token, 'the provider has not rotated the token');
  equal(grants[2].asked.refresh_token, grants[1].refresh_token, 'the second renewal');
  const revoked = await fetch(issuer + '/token/revocation', { method: 'POST', body: new URLSearchParams({ client_id: 'public', token: grants.at(-1).refresh_token }) });
  equal(revoked.status, 200, 'the revocation');
  await until('the end of the session', async () => await status() === 401);
}

async function outlast_a_token(world) {
  const { page, prompts, troubles } = await logged_in(world, 'visitor', 'queues?name=ord');
  await comes_back(page, () => {});
  equal(prompts.slice(0, 2), [null, 'none'], 'logins');
  none(troubles);
}

// Both wait for the clock, so they run side by side.
check('P2 P3 a public client rotates its refresh token until that is revoked, and a page without one outlasts its token', async (world) => {
  world.provider.rules.token_s = SHORT_S;
  await Promise.all([renew_until_revoked(world), outlast_a_token(world)]);
});

check('P4 another site or port can neither post with the cookie nor log out', async (world) => {
  const { page, context } = await logged_in(world);
  for (const host of ['127.0.0.1', 'localhost']) {
    for (const [method, target] of [['post', `api/${QUEUE}/get`], ['get', 'oauth/logout']]) {
      await page.goto(`http://${host}:${world.proxy.port}/other`);
      await page.setContent(`<form method="${method}" enctype="text/plain" action="${world.base}/${target}">
        <input name='{"count":1,"ackmode":"ack_requeue_false","encoding":"auto","a":"' value='"}'><button>Send</button></form>`);
      const [answer] = await Promise.all([page.waitForNavigation(), button(page, 'Send').click()]);
      equal([answer.status(), (await answer.text()).includes('another site')], [403, true], `${method} from ${host}`);
    }
  }
  const whoami = async (site) => (await context.request.get(world.base + '/api/whoami', { headers: { 'sec-fetch-site': site } })).status();
  equal([await whoami('same-site'), await whoami('same-origin')], [401, 200], 'reading with the cookie');
});

check('P5 a wrong cookie is replaced, a change that met it is not done, and the login page has the reason in the end', async (world) => {
  const { page, context, prompts, troubles } = await logged_in(world, 'operator', QUEUE);
  await publish(world.api);
  await page.route('**/api/queues/**/contents', async (route) => {   // So the change is the first request to get the 401.
    await spoil_cookie(context);
    await route.fulfill({ response: await context.request.delete(route.request().url()) });
  });
  await button(page, 'Purge').click();
  await comes_back(page, () => button(page.locator('dialog'), 'Purge').click());
  await page.locator('.message.failed', { hasText: 'was not completed' }).waitFor();
  equal((await world.api.call('POST', QUEUE + '/get', { count: 1, ackmode: 'ack_requeue_false', encoding: 'auto' })).length, 1, 'messages');
  await page.goto('about:blank');
  await context.clearCookies({ domain: '127.0.0.1' });
  await spoil_cookie(context);
  await page.goto(`${world.base}/#/${QUEUE}`, { waitUntil: 'commit' });
  await page.getByText('the provider asks for a new login').waitFor();
  equal([prompts, page.url()], [[null, 'none', 'none'], `${world.base}/#/${QUEUE}`], 'logins and place');
  none(troubles);
});

check('P5 a 503 logs nobody out, and sessions that never work cause no loop', async (world) => {
  const { page, prompts } = await logged_in(world);
  await page.route('**/api/**', (route) => route.fulfill({ status: 503, json: { reason: 'no leader' } }));
  await page.reload();
  await page.getByText('no leader').waitFor();
  await page.unroute('**/api/**');
  await row(page, 'orders').waitFor();
  equal(prompts, [null], 'logins after a 503');
  await page.route('**/api/**', (route) => route.fulfill({ status: 401, json: {} }));
  await page.getByText('The session keeps ending').waitFor();
  equal(prompts, [null, 'none', 'none', 'none'], 'logins');
});

check('P6 a name is text in the header, the connections and the audit, which names who purged', async (world) => {
  const { page, troubles } = await logged_in(world, MARKUP, QUEUE);
  const marked = (selector) => page.locator(selector, { hasText: `${MARKUP} OAuth` }).first().waitFor();
  await marked('.who');
  await publish(world.api);
  await button(page, 'Purge').click();
  const [purge] = await Promise.all([page.waitForResponse('**/api/queues/**/contents'), button(page.locator('dialog'), 'Purge').click()]);
  equal([purge.ok(), await purge.request().headerValue('authorization')], [true, 'cookie'], 'the purge and its Authorization');
  const connection = await amqp.connect({ hostname: '127.0.0.1', port: world.broker.amqp, username: 'any', password: world.provider.grants[0].access_token });
  try {
    await connection.createChannel();
    for (const place of ['channels', 'connections']) {
      await visit(page, world.base, place);
      await marked('td');
    }
    await page.locator('td.heading a').click();
    await marked('dd');
    await visit(page, world.base, 'timeline');
  } finally {
    await connection.close();
  }
  await marked('.deed:has-text("purged")');
  equal(await page.locator('.deed', { hasText: 'guest' }).locator('.badge').count(), 0, 'marks of a local user');
  await look(page, 'timeline');
  equal(await page.evaluate(() => globalThis.owned ?? 0), 0, 'a name ran as script');
  none(troubles);
});

check('with a login at the provider, behind a path, a stale form overwrites nothing and a removal is undone', async (world) => {
  const { page, troubles } = await logged_in({ ...world, base: world.proxied }, 'planner', 'policies');
  const api = new Api(world.hidden.base + '/mq');
  const cap = (most) => api.call('PUT', 'policies/%2F/cap', { pattern: '^none$', definition: { 'max-length': most } });
  await cap(5);
  await button(page, 'Change cap').click();
  await page.getByLabel('Value 1').waitFor();
  await cap(7);
  await page.getByLabel('Value 1').fill('8');
  await page.locator('dialog').getByText('was changed in the meantime').waitFor();
  await page.keyboard.press('Escape');
  await button(page, 'Remove cap').click();
  await submit(page, 'Remove');
  await button(page, 'Undo').click();
  await page.getByText("Created the policy 'cap'").waitFor();
  equal((await api.call('GET', 'policies/%2F/cap')).definition, { 'max-length': 7 }, 'the policy');
  none(troubles.filter((text) => !text.startsWith('412 ')));
});

check('the state of somebody else and an account without a tag are refused, and another account is offered', async (world) => {
  const { page, context, troubles } = await login_page(world);
  await look(page, 'log-in');
  await provider_button(page).click();
  await page.getByLabel('Account').waitFor();
  await page.goto(world.base + (await callback_for(world, world.broker, new URL(world.base).host)).target);
  await page.getByText('did not begin in this browser').waitFor();
  equal(world.provider.grants, [], 'tokens');
  await provider_button(page).click();
  await name_account(page, 'reader');
  await page.getByText(/reader.* needs a tag.*read:\*\/\*/).waitFor();
  equal(await cookie_of(context, 'session'), undefined, 'the session');
  await look(page, 'refusal');
  await button(page, 'Use another account').click();
  await name_account(page, 'planner');
  await page.locator('.who', { hasText: 'planner' }).waitFor();
  none(troubles);
  await visit(page, world.base, 'schedules');
  await fill(page, 'Add a schedule', { Name: 'refused', 'Cron line': '@yearly', 'Routing key': 'orders' });
  equal(await page.getByLabel('Owner').count(), 0, 'fields for an owner');
  await submit(page);
  await page.locator('dialog .problem', { hasText: 'an administrator can name a local user' }).waitFor();
});

check('an administrator with a token names an owner, even a namesake, and exports', async (world) => {
  const { page, troubles } = await logged_in(world, 'guest', 'schedules');
  await fill(page, 'Add a schedule', { Name: 'tick', Owner: 'guest', 'Cron line': '@yearly', 'Routing key': 'orders' });
  await look(page, 'schedule');
  await submit(page);
  await row(page, 'tick').getByText('with the rights of guest').waitFor();
  await visit(page, world.base, 'links');
  await fill(page, 'Add a shovel', { Name: 'mover', Owner: 'guest', 'Source queue': 'from', 'Target queue': 'to' });
  await submit(page);
  await submit(page, 'Add anyway');   // Its queues do not exist.
  await row(page, 'mover').getByText('with the rights of guest').waitFor();
  const downloaded = async (within) => {
    const [download] = await Promise.all([page.waitForEvent('download'), button(within, 'Export').click()]);
    return fs.readFileSync(await download.path(), 'utf8');
  };
  await visit(page, world.base, '');
  const parameters = JSON.parse(await downloaded(page)).parameters.filter((p) => p.name === 'mover').map((p) => ({ ...p, name: 'copy', tarry_owner: undefined }));
  await page.getByLabel('Definitions file').setInputFiles({ name: 'copy.json', mimeType: 'application/json', buffer: Buffer.from(JSON.stringify({ parameters })) });
  await page.getByText('has no tarry_owner').waitFor();
  await page.getByLabel('Owner').fill('guest');
  await shoot(page, 'oauth-import');
  await submit(page, 'Import');
  await page.getByText('Imported the definitions').waitFor();
  await until('the copy', async () => (await world.api.call('GET', 'shovels')).some((s) => s.name === 'copy' && s.owner === 'guest'));
  await publish(world.api);
  await visit(page, world.base, QUEUE + '?tab=messages');
  await button(page, 'Export').click();
  expect((await downloaded(page.locator('dialog'))).includes('order 17'), 'the export lacks the message');
  none(troubles);
});

check('a log-out takes a long ID token to the provider', async (world) => {
  world.provider.rules.name = 'x'.repeat(3500);
  const { page, troubles } = await logged_in(world);
  await button(page, 'Log out').click();
  await button(page, 'Sign out').waitFor();
  expect(new URL(page.url()).searchParams.get('id_token_hint')?.length > 4000, 'the provider did not get the token');
  none(troubles);
});

check('two tabs share a session and outlast a restart, and a log-out ends both for good', async (world) => {
  const { page, context, prompts, troubles } = await logged_in(world);
  const second = await context.newPage();
  await visit(second, world.base, 'exchanges');
  equal(prompts, [null], 'logins');
  await world.broker.stop();
  const working = Promise.all([page, second].map((tab) => tab.waitForResponse((r) => r.ok() && /api\/(queues|exchanges)/.test(r.url()) && prompts.length > 1)));
  await Promise.all([working, world.broker.start()]);
  await reached(second, 'Exchanges');
  const [{ name, value }, before] = [await cookie_of(context, 'session'), prompts.length];
  await button(page, 'Log out').click();
  await provider_button(second).waitFor();
  await button(page, 'Sign out').waitFor();   // The provider would still let the other tab in.
  await second.reload();
  await provider_button(second).waitFor();
  await button(page, 'Sign out').click();
  await provider_button(page).waitFor();
  equal([prompts.length, (await plain(world.broker, '/api/whoami', { cookie: `${name}=${value}` })).status], [before, 401], 'logins, and the old cookie');
  await provider_button(page).click();
  await name_account(page, 'planner');
  for (const tab of [page, second]) await tab.locator('.who', { hasText: 'planner' }).waitFor();
  none(troubles);

  await page.route('**/oauth/logout', (route) => route.fulfill({ status: 503, body: 'no leader' }));
  await button(page, 'Log out').click();
  await page.getByText('no leader').waitFor();
  await second.reload();
  await provider_button(second).waitFor();
  equal(await cookie_of(context, 'session'), undefined, 'the session after a log-out that the broker has missed');
});

check('a login works through a follower, and nobody types after two changes of the leader', async (world) => {
  const { flags, folder, kept, node_ports } = world;
  const { nodes, in_sync } = await start_cluster(folder, node_ports, flags('public', ...node_ports.map(at)), kept);
  const { page, prompts, troubles } = await logged_in({ ...world, base: at(node_ports[1]) }, 'operator', 'exchanges/%2F/amq.topic');
  await comes_back(page, () => nodes[0].stop('SIGKILL'));
  await nodes[0].start();
  equal(await in_sync(), 'mq1', 'the leader after the kill');
  await comes_back(page, () => new Api(nodes[1].base).call('POST', 'cluster/hand-over', { node: 'mq0' }));
  await reached(page, 'amq.topic');
  equal(prompts, [null, 'none', 'none'], 'logins');
  none(troubles);
});

check('while the provider is down the login page says so, and a password works without any cookie', async (world) => {
  const { page, context, troubles } = await logged_in(world);
  world.provider.rules.down = true;
  await world.broker.stop();
  await world.broker.start();
  await page.getByText('the provider is not available').waitFor();
  await page.getByLabel('User').fill('guest');
  await page.getByLabel('Password').fill('guest');
  const [answer] = await Promise.all([page.waitForResponse('**/api/whoami'), page.keyboard.press('Enter')]);
  equal(await answer.request().headerValue('cookie'), null, 'the cookie beside a password');
  await reached(page, 'Queues');
  await Promise.all([page.waitForEvent('load'), button(page, 'Log out').click()]);
  equal(await cookie_of(context, 'logout'), undefined, 'what would log the earlier account in again');
  none(troubles);
});

module.exports = { checks };
