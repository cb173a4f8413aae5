// What all changes on the pages share: none is sent without its dry run, and a cluster's failover makes none do more.
'use strict';
const fs = require('fs');
const path = require('path');
const amqp = require('amqplib');
const { Broker, ROOT, free_port } = require('./broker.js');
const { drawn, is_change, log_in, open, visit } = require('./browser.js');
const { button, submit } = require('./links.js');
const { start_cluster } = require('./nodes.js');
const { Api, until } = require('./seed.js');
const { equal, expect, none } = require('./walks.js');

const checks = [];
const check = (name, run) => checks.push({ name, run });
const ALL = { configure: '.*', write: '.*', read: '.*' };

/** The routes that change something and that no page offers. A new route must be named here, or get a step below. */
const NOT_ON_PAGES = new RegExp('^(' + [
  /\w+ \/api\/(auth|backup|drain|cluster-name|feature-flags|global-parameters|moves|rebalance|topic-permissions|user-limits)\b.*/,
  /\w+ \/api\/(definitions-dry-run.*|definitions\/.*|users\/bulk-delete|links\/resume|messages\/{vhost}\/import|vhosts\/{vhost}\/.*)/,
  /\w+ \/api\/(cluster\/(finish-upgrade|nodes.*|recover)|connections\/username.*|exchanges\/.*\/alerts|queues\/.*\/(actions|delayed.*))/,
  /DELETE \/api\/(queues\/.*\/alerts|shovels\/vhost\/{vhost}\/{name})|POST \/api\/vhost-limits.*/,
].map((one) => one.source).join('|') + ')$');
/** The first needs the cluster of the next check, and the second a copy of another broker's data. The third only reads. */
const ELSEWHERE = ['POST /api/cluster/hand-over', 'PUT /api/links/{vhost}/resume', 'POST /api/queues/{vhost}/{stream}/stream'];

const Q = 'queues/%2F/';
/** A step is an address, and then buttons to click and fields to fill. It ends with a click on the last button of the dialog, if one is open. */
const STEPS = [
  ['queues', 'Declare a queue', { Name: 'new' }], [Q + 'plain', 'Purge'], [Q + 'plain', 'Delete'], [Q + 'plain', 'Publish'], [Q + 'plain', 'Protect'],
  [Q + 'plain', 'Move', { 'Target queue': 'jobs' }], [Q + 'plain', 'Pause'], [Q + 'paused', 'Resume'], [Q + 'plain', 'Mute'],
  [Q + 'plain?tab=messages&view=get', { Action: 'ack_requeue_false' }, 'Get'],
  [Q + 'jobs?tab=waiting', 'Retry'], [Q + 'jobs?tab=waiting', 'Postpone', { 'Postpone for': '2d' }], [Q + 'jobs?tab=waiting', 'Dead-letter'], [Q + 'jobs?tab=waiting', 'Erase'],
  [Q + 'jobs?tab=retry', 'Change the override'], [Q + 'jobs?tab=retry', /Remove the override|Turn retries off/],
  [Q + 'tenants?tab=flow', 'Change the override'], [Q + 'tenants?tab=flow', 'Remove the override'], [Q + 'broken', 'Close the breaker'],
  [Q + 'tenants?tab=groups', 'Pause or limit a'], [Q + 'tenants?tab=groups', 'Pause or limit a', { 'paused the group delivers nothing': false }], [Q + 'tenants?tab=groups', 'Purge a'],
  [Q + 'plain?tab=bindings', 'Bind to an exchange', { 'From exchange': 'amq.topic' }], [Q + 'plain?tab=bindings', 'Remove the binding q'],
  [Q + 'log', 'Replay', { 'Target queue': 'plain' }], [Q + 'log', 'Trim', { Before: '1' }],
  [Q + 'log?tab=readers', 'Forget'], [Q + 'log?tab=readers', ['tbody tr:has-text("reader")', 'Move'], { 'Continue at': '1' }], [Q + 'log?tab=readers', ['tbody tr:has-text("fed")', 'Move'], { 'Continue at': '1' }],
  ['failures?tab=redrives', 'Cancel'],
  ['exchanges', 'Declare an exchange', { Name: 'new' }], ['exchanges/%2F/events', 'Delete'], ['exchanges/%2F/events', 'Remove the binding e'],
  ['exchanges/%2F/events', /^Bind …/, { 'Destination type': 'exchange', Name: 'amq.direct' }],
  ['policies', 'Change cap'], ['policies', 'Remove cap'], ['policies?tab=operator', 'Change cap'], ['policies?tab=operator', 'Remove cap'],
  ['retries', 'Change rule'], ['retries', 'Remove rule'],
  ['links', 'Edit shovel running'], ['links', 'Delete shovel running'], ['links', 'Pause shovel running'], ['links', 'Restart shovel running'], ['links', 'Resume shovel paused'],
  ['links?tab=federation', 'Restart link'],
  ['schedules', 'Edit schedule nightly'], ['schedules', 'Delete schedule nightly'], ['schedules', 'Run schedule nightly'], ['schedules', 'Pause schedule nightly'], ['schedules', 'Resume schedule paused'],
  ['users', 'Change app'], ['users', 'Delete app'], ['users', 'Permissions app', 'Change in /'], ['users', 'Permissions app', 'Revoke in /'],
  ['vhosts', 'Change spare'], ['vhosts', 'Delete spare'], ['vhosts', 'max-queues 5 in spare'], ['vhosts', 'max-queues 5 in spare', { 'Maximum queues': '' }],
  ['connections', ['tbody tr:has-text("walker")', /:\d+/, 'link'], /^Close …/],
  ['', { 'Definitions file': { name: 'old.json', mimeType: 'application/json', buffer: Buffer.from('{"vhosts": [{"name": "imported"}]}') } }],
];

const publish = (api, routing_key, headers = {}) => api.call('POST', 'exchanges/%2F/amq.default/publish', { routing_key, payload: 'm', payload_encoding: 'string', properties: { delivery_mode: 2, headers } });

/** Makes one object of each kind. */
async function furnish(api) {
  const queue = (name, more) => api.call('PUT', Q + name, { durable: true, arguments: more });
  const shovel = { value: { 'src-uri': 'amqp://', 'src-queue': 'idle', 'dest-uri': 'amqp://', 'dest-queue': 'plain' } };
  const schedule = { cron: '0 0 29 2 *', exchange: '', routing_key: 'plain', payload: 'm' };
  const cap = { pattern: '^plain$', definition: { 'max-length': 100 }, 'apply-to': 'queues' };
  for (const name of ['plain', 'jobs', 'paused', 'idle', 'slow', 'sink', 'tenants', 'federated']) await queue(name);
  await queue('broken', { 'x-delayed-retry-min': 86400000, 'x-breaker-failures': 2 });
  await queue('log', { 'x-queue-type': 'stream' });
  await queue('fed', { 'x-stream-source': 'log' });
  for (const name of ['plain', 'jobs', 'log', 'log', 'slow', 'slow', 'slow', 'broken', 'broken']) await publish(api, name);
  for (const [method, target, body] of [
    ['PUT', 'vhosts/spare', {}], ['PUT', 'vhost-limits/spare/max-queues', { value: 5 }], ['PUT', 'users/app', { password: 'secret', tags: '', permissions: { '/': ALL } }],
    ['PUT', 'exchanges/%2F/events', { type: 'topic' }], ['POST', 'bindings/%2F/e/events/q/plain', { routing_key: 'q' }], ['POST', 'bindings/%2F/e/events/e/amq.fanout', { routing_key: 'e' }],
    ['PUT', 'policies/%2F/cap', cap], ['PUT', 'operator-policies/%2F/cap', cap], ['PUT', 'retry-rules/%2F/rule', { pattern: '^none$', min: 1000 }],
    ['PUT', Q + 'jobs/retry', { min: '1d', dead_letter_queue: 'failed' }], ['POST', Q + 'jobs/get', { count: 1, ackmode: 'reject_requeue_true', encoding: 'auto' }],
    ['PUT', Q + 'tenants/flow', { group_by: 'header:tenant' }], ['PUT', Q + 'tenants/group?key=a', { paused: true }], ['PUT', Q + 'paused/pause', {}],
    ['PUT', Q + 'log/reader?name=reader', { offset: 0 }], ['POST', Q + 'slow/redrive', { target: 'sink', rate: '1/h' }],
    ['PUT', 'parameters/shovel/%2F/running', shovel], ['PUT', 'parameters/shovel/%2F/paused', shovel], ['PUT', 'shovels/%2F/paused/pause'],
    ['PUT', 'parameters/federation-upstream/%2F/up', { value: { uri: 'amqp:///spare' } }], ['PUT', 'policies/%2F/federated', { pattern: '^federated$', definition: { 'federation-upstream': 'up' } }],
    ['PUT', 'schedules/%2F/nightly', schedule], ['PUT', 'schedules/%2F/paused', schedule], ['PUT', 'schedules/%2F/paused/pause'],
  ]) await api.call(method, target, body);
  await publish(api, 'tenants', { tenant: 'a' });
}

async function take(page, step) {
  const dialogs = page.locator('dialog');
  const within = await dialogs.count() > 0 ? dialogs.last() : page.locator('main');
  if (Array.isArray(step)) return within.locator(step[0]).getByRole(step[2] ?? 'button', { name: step[1] }).first().click();
  if (step.constructor !== Object) return button(within, step).first().click();
  for (const [label, value] of Object.entries(step)) {
    const field = page.getByLabel(label, { exact: true }).last();
    if (value.buffer) await field.setInputFiles(value);
    else if (typeof value === 'boolean') await field.setChecked(value);
    else await (await field.evaluate((element) => element.tagName === 'SELECT') ? field.selectOption(value) : field.fill(value));
  }
  return undefined;
}

/** Returns the route of the description, such as "DELETE /api/users/{user}", that has the fewest placeholders and fits. */
function route_of(request, routes) {
  const asked = `${request.method()} ${new URL(request.url()).pathname}`;
  return routes.filter((route) => new RegExp(`^${route.replace(/{\w+}/g, '[^/]*')}$`).test(asked)).sort((a, b) => a.split('{').length - b.split('{').length)[0];
}

/** Keeps the changes from the broker, so that each step finds the same objects. Returns what is wrong with each one that was sent. */
async function hold_changes(page, routes) {
  const [dry_runs, sent] = [new Map(), []];
  const key_of = (request) => JSON.stringify([request.method(), request.url().replace('/dry-run/', '/'), request.postData()]);
  await page.route('**/api/dry-run/**', async (route) => {
    const response = await route.fetch();
    if (response.ok()) dry_runs.set(key_of(route.request()), await response.json());
    await route.fulfill({ response });
  });
  await page.route('**/api/**', async (route) => {
    const request = route.request();
    if (!is_change(request)) return route.fallback();
    const dry_run = dry_runs.get(key_of(request));
    const shown = await page.locator('dialog .dry-run').allTextContents();
    const destroys = (request.method() === 'DELETE' && !/\/restart$|\/group\?|\/vhost-limits\//.test(request.url())) || dry_run?.messages > 0 || dry_run?.warnings.length > 0;
    sent.push({ route: route_of(request, routes), problem: dry_run?.token !== request.headers()['tarry-confirm'] ? 'it has no token of a dry run of the same request'
      : destroys && ![dry_run.summary, ...dry_run.warnings].every((text) => shown.join().includes(text)) && 'its dry run was not shown' });
    return route.fulfill({ json: {} });
  });
  return sent;
}

check('no page sends a change without its dry run, or a destructive one without showing it', async ({ browser, at_end }) => {
  const broker = await Broker.make();
  at_end.push(() => broker.end());
  const api = new Api(broker.base);
  await furnish(api);
  const client = await amqp.connect(broker.url, { clientProperties: { connection_name: 'walker' } });
  const channel = await client.createChannel();
  await channel.consume('broken', (message) => channel.reject(message, true));
  await until('the open breaker', async () => (await api.call('GET', Q + 'broken/flow')).breaker.state === 'open');
  const routes = Object.entries((await api.call('GET', 'openapi.json')).paths)
    .flatMap(([at, methods]) => Object.keys(methods).filter((method) => method !== 'get').map((method) => `${method.toUpperCase()} ${at}`));
  const state = async () => [await api.call('GET', 'definitions'), (await api.call('GET', 'audit')).length, (await api.call('GET', 'connections')).length,
    (await api.call('GET', 'queues?columns=name,state,messages,messages_delayed')).filter((q) => !['slow', 'sink'].includes(q.name))];
  await until('the figures of the queues', async () => (await api.call('GET', Q + 'fed')).messages === 2);
  const before = await state();

  const { page, troubles } = await open(browser, broker.base);
  const sent = await hold_changes(page, routes);
  await log_in(page, broker.base);
  for (const [address, ...steps] of STEPS) {
    const count = sent.length;
    try {
      await visit(page, broker.base, 'logs');
      await visit(page, broker.base, address);
      for (const step of steps) await take(page, step);
      const ready = page.locator('dialog .form > .buttons > [aria-disabled=false]');
      await until('the change', async () => sent.length > count || (await ready.evaluateAll((buttons) => buttons[0]?.click()), false));
    } catch (error) {
      throw new Error(`${address} ${JSON.stringify(steps)}: ${await page.locator('dialog .problem').allTextContents()} ${error.message}`, { cause: error });
    }
  }
  equal(sent.filter(({ problem }) => problem), [], 'changes');
  equal(routes.filter((route) => sent.some((one) => one.route === route) === (NOT_ON_PAGES.test(route) || ELSEWHERE.includes(route))), [], 'routes that the walk has missed, or should not have met');
  equal(await state(), before, 'the broker after all dry runs');
  await client.close();
  none(troubles);

  const pages = path.join(ROOT, 'src/http/pages');
  const callers = fs.globSync('**/*.js', { cwd: pages }).filter((file) => !file.startsWith('vendor') && /(?<![.\w])(fetch|call)\(|XMLHttpRequest|sendBeacon/.test(fs.readFileSync(path.join(pages, file), 'utf8')));
  equal(callers.sort(), ['js/api.js', 'js/change.js', 'js/provider.js'], 'the files that can send any request');
});

check('in a cluster, a confirmed change does no more after a failover, and one whose answer is lost is unknown', async ({ browser, broker, at_end }) => {
  const kept = (thing) => { at_end.push(() => thing.end()); return thing; };
  const { nodes, in_sync } = await start_cluster(broker.folder, [await free_port(), await free_port()], [], kept);
  const { base } = nodes[1];
  const api = new Api(base);
  await api.call('PUT', Q + 'jobs', { durable: true, arguments: { 'x-delayed-retry-min': 1000 } });
  const fill = async (n) => { for (let i = 0; i < n; ++i) await publish(api, 'jobs'); };
  const holds = (n) => until(`${n} messages`, () => api.call('GET', Q + 'jobs').then((q) => q.messages === n, () => false));
  await fill(3);
  const { page, troubles } = await open(browser, base, { expect_status: (r) => [412, 503].includes(r.status()) });
  await log_in(page, base);
  await visit(page, base, Q + 'jobs');
  await button(page, 'Purge').click();
  await page.locator('dialog').getByText('This will purge 3 messages').waitFor();

  await nodes[0].stop('SIGKILL');
  await nodes[0].start();
  const leader = await in_sync();
  await fill(2);
  await submit(page, 'Purge');
  await page.locator('dialog').getByText('This will purge 5 messages').waitFor();
  await holds(5);
  await submit(page, 'Purge');
  await page.getByText('Purged 5 messages').waitFor();
  await holds(0);

  await page.getByRole('link', { name: 'Cluster' }).click();
  await drawn(page);
  await button(page, 'Hand over to').click();
  await submit(page, 'Hand over');
  await until('the other leader', async () => await in_sync() !== leader);
  await button(page, 'Undo').click();
  await holds(5);

  // The leader dies after the change, and takes the answer along.
  const victim = nodes[Number((await in_sync()).slice(2))];
  await page.route('**/api/queues/*/jobs/contents*', async (route) => {
    expect((await route.fetch()).ok(), 'the purge was refused');
    await victim.stop('SIGKILL');
    await route.abort();
  });
  await visit(page, base, Q + 'jobs');
  await button(page, 'Purge').click();
  await submit(page, 'Purge');
  await page.getByText('The result is unknown').waitFor();
  await victim.start();
  await in_sync();
  await holds(0);
  await visit(page, base, 'timeline');
  await button(page.locator('main'), 'Undo').first().click();
  await holds(5);
  none(troubles);
});

module.exports = { checks };
