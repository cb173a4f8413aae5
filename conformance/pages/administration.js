// Users, permissions, vhosts and connections, and what a user may not read. Each check has a broker of its own.
'use strict';
const amqp = require('amqplib');
const { Broker } = require('./broker.js');
const { drawn, log_in, open, visit } = require('./browser.js');
const { shoot, too_wide, violations } = require('./looks.js');
const { Api, until } = require('./seed.js');
const { equal, expect, none } = require('./walks.js');

const ALL = { configure: '.*', write: '.*', read: '.*' };
const button = (within, name) => within.getByRole('button', { name, exact: true });
const dialog = (page) => page.locator('dialog').last();
const told = (page, text) => page.locator('.messages').getByText(text).waitFor();

const checks = [];
/** `refusals` are the statuses that the page may get. */
const check = (name, refusals, run) => checks.push({ name, async run({ browser }) {
  const broker = await Broker.make();
  const clients = [];
  try {
    const { page, troubles } = await open(browser, broker.base, { expect_status: (answer) => refusals.includes(answer.status()) });
    const connect = async (vhost = '%2F', login = 'guest:guest') => {
      const client = await amqp.connect(`amqp://${login}@127.0.0.1:${broker.amqp}/${vhost}`);
      clients.push(client.on('error', () => {}));
      return client;
    };
    const enter = async (address, ...login) => {
      await log_in(page, broker.base, ...login);
      await visit(page, broker.base, address);
    };
    await run({ page, connect, enter, base: broker.base, api: new Api(broker.base), show: (address) => visit(page, broker.base, address) });
    none(troubles);
  } finally {
    await Promise.allSettled(clients.map((client) => client.close()));
    await broker.end();
  }
} });

async function looks_right(page, name) {
  for (const [size, width] of [['narrow', 390], ['wide', 1280]]) {
    await page.setViewportSize({ width, height: 800 });
    await page.getByRole('button', { name: 'Menu', includeHidden: true }).waitFor({ state: size === 'narrow' ? 'attached' : 'detached' });
    await shoot(page, `${name}-${size}`);
    none([...await too_wide(page), ...await violations(page)]);
  }
}

async function submit(page, action, fields = {}) {
  for (const [label, value] of Object.entries(fields)) await dialog(page).getByLabel(label, { exact: true }).fill(value);
  await button(dialog(page), action).click();
}

/** Waits for a text in the dialog on top, and closes that. */
async function refused(page, text) {
  await dialog(page).getByText(text).waitFor();
  await button(dialog(page), 'Cancel').click();
}

/** Rejects `count` new messages, so that they wait for a retry or die. */
async function fail(channel, queue, count, requeue) {
  for (let i = 0; i < count; ++i) {
    channel.sendToQueue(queue, Buffer.from('order-4711'));
    channel.reject(await until('a message', () => channel.get(queue)), requeue);
  }
  await channel.checkQueue(queue);
}

check('adding a user, a vhost or permissions replaces none', [412], async ({ page, api, enter, show }) => {
  await api.call('PUT', 'users/app', { password: 'secret', tags: 'monitoring', permissions: { '/': { ...ALL, write: '^app$' } } });
  await api.call('PUT', 'vhosts/shop', { description: 'as it was' });
  const state = async () => [await api.call('GET', 'users'), await api.call('GET', 'permissions'), (await api.call('GET', 'vhosts/shop')).description];
  const before = await state();
  await enter('users');
  await button(page, 'Add a user …').click();
  await submit(page, 'Add', { Name: ' guest ', Password: 'another' });
  await refused(page, "the user 'guest' exists already");
  await button(page, 'Permissions app').click();
  await button(page, 'Grant permissions …').click();
  await submit(page, 'Grant');
  await refused(page, 'exists already');
  await show('vhosts');
  await button(page, 'Add a vhost …').click();
  await submit(page, 'Add', { Name: 'shop' });
  await refused(page, "the vhost 'shop' exists already");
  equal(await state(), before, 'the definitions');
});

check('the pages keep the last administrator, and warn before one deletes oneself', [409], async ({ page, api, enter }) => {
  await enter('users');
  await button(page, 'Delete guest').click();
  await refused(page, 'no local administrator could log in');
  await button(page, 'Change guest').click();
  await dialog(page).getByLabel('administrator').uncheck();
  await submit(page, 'Save');
  await refused(page, 'no local administrator could log in');
  await api.call('PUT', 'users/ops', { password: 'secret', tags: 'administrator' });
  await button(page, 'Delete guest').click();
  await refused(page, 'This is your own user');
  await button(page, 'Change guest').click();
  await dialog(page).getByLabel('administrator').uncheck();
  await submit(page, 'Save');
  await refused(page, 'You will no longer be an administrator');
  equal((await api.call('GET', 'users/guest')).tags, ['administrator'], 'the tags');
});

check('the form of a user brings back no old password, and sends no hash', [412], async ({ page, api, base, enter }) => {
  await api.call('PUT', 'users/app', { password: 'old', tags: 'management' });
  const sent = [];
  page.on('request', (request) => sent.push(request.postData() ?? ''));
  await enter('users');
  const add_tag = async () => {
    await button(page, 'Change app').click();
    await dialog(page).getByLabel('policymaker').check();
  };
  await add_tag();
  await api.call('PUT', 'users/app', { password: 'new', tags: 'management' });
  await submit(page, 'Save');
  await refused(page, 'was changed in the meantime');
  await add_tag();
  await submit(page, 'Save');
  await told(page, "Changed the user 'app'.");
  equal((await new Api(base, 'app', 'new').call('GET', 'whoami')).tags, ['management', 'policymaker'], 'the tags');
  expect(!sent.some((body) => body.includes('password_hash')), 'the page has sent a hash');
});

check('revoking permissions and deleting a user name what ends with them', [], async ({ page, api, base, connect, enter }) => {
  const rights = { ...ALL, read: '^(from|größe)$' };
  await api.call('PUT', 'users/maker', { password: 'secret', tags: 'policymaker', permissions: { '/': rights } });
  const maker = new Api(base, 'maker', 'secret');
  await api.call('PUT', 'queues/%2F/to', {});
  await maker.call('PUT', 'parameters/shovel/%2F/copy', { value: { 'src-uri': 'amqp://', 'src-queue': 'from', 'dest-uri': 'amqp://', 'dest-queue': 'to' } });
  await maker.call('PUT', 'schedules/%2F/yearly', { cron: '0 0 1 1 *', exchange: '', routing_key: 'to', payload: '' });
  await connect('%2F', 'maker:secret');
  await enter('users');
  await button(page, 'Delete maker').click();
  for (const text of ["will lose the permissions in vhost '/'", /connections? of user 'maker' will be closed/, "the shovel 'copy' in vhost '/', the schedule 'yearly'"]) {
    await dialog(page).getByText(text).waitFor();
  }
  await looks_right(page, 'user-deletion');
  await button(dialog(page), 'Cancel').click();
  await button(page, 'Permissions maker').click();
  await button(page, 'Revoke in /').click();
  await dialog(page).getByText("the shovel 'copy'").waitFor();
  await submit(page, 'Revoke');
  await page.getByText('maker has no permissions in any vhost').waitFor();
  await button(page, 'Undo').click();
  await button(page, 'Revoke in /').waitFor();
  equal((await api.call('GET', 'permissions/%2F/maker')).read, rights.read, 'the permissions after the undo');
});

check('deleting a vhost counts all its messages, and the chooser follows', [404, 412], async ({ page, api, connect, enter }) => {
  await enter('vhosts');
  await button(page, 'Add a vhost …').click();
  await submit(page, 'Add', { Name: 'shop' });
  const chooser = page.getByLabel('Virtual host');
  await chooser.selectOption('shop');
  const channel = await (await connect('shop')).createConfirmChannel();
  for (const name of ['jobs', 'gone']) await channel.assertQueue(name, { arguments: { 'x-delayed-retry-min': 3600000 } });
  await channel.assertQueue('log', { arguments: { 'x-queue-type': 'stream' } });
  await channel.assertExchange('later', 'x-delayed-message', { arguments: { 'x-delayed-type': 'fanout' } });
  await channel.bindQueue('jobs', 'later', '');
  await fail(channel, 'jobs', 4, true);
  channel.publish('later', '', Buffer.from('m'), { headers: { 'x-delay': 3600000 } });
  for (const name of ['jobs', 'jobs', 'jobs', 'log', 'gone', 'gone']) channel.sendToQueue(name, Buffer.from('m'));
  await channel.waitForConfirms();
  await channel.get('jobs');
  await channel.deleteQueue('gone');
  const lost = (n) => until(`${n} messages`, async () => (await api.call('DELETE', 'dry-run/vhosts/shop')).messages_lost === n);
  await lost(11);
  await button(page, 'Delete shop').click();
  await dialog(page).getByText('11 messages will be lost for good: 2 ready, 1 unacknowledged, 4 waiting for a retry, 1 planned, 1 in streams, 2 in the trash.').waitFor();
  await looks_right(page, 'vhost-deletion');
  channel.sendToQueue('jobs', Buffer.from('late'));
  await lost(12);
  await submit(page, 'Delete');
  await dialog(page).getByText('12 messages will be lost for good').waitFor();
  equal((await api.call('GET', 'queues/shop/jobs')).messages_ready, 3, 'the messages after the first confirmation');
  await submit(page, 'Delete');
  await told(page, "Deleted the vhost 'shop'.");
  await chooser.waitFor({ state: 'detached' });
  equal(await api.call('GET', 'vhosts?columns=name'), [{ name: '/' }], 'the vhosts');
});

check('narrower rights name the links of their user, and a vhost or a password that has changed stops its change', [412], async ({ page, api, enter, show }) => {
  await api.call('PUT', 'users/maker', { password: 'first', tags: 'policymaker', permissions: { '/': ALL } });
  await api.call('PUT', 'parameters/shovel/%2F/mover?owner=maker', { value: { 'src-uri': 'amqp://', 'src-queue': 'a', 'dest-uri': 'amqp://', 'dest-queue': 'b' } });
  await enter('users');
  await button(page, 'Permissions maker').click();
  await button(page, 'Change in /').click();
  await submit(page, 'Save', { Read: '^b$' });
  await dialog(page).getByText(`'read' changes from ".*" to "^b$"`).waitFor();
  await refused(page, "the shovel 'mover'");
  equal((await api.call('GET', 'permissions/%2F/maker')).read, '.*', 'the right to read');

  await api.call('PUT', 'vhosts/spare');
  await show('vhosts');
  await button(page, 'Delete spare').click();
  await dialog(page).getByText('0 queues').waitFor();
  await api.call('PUT', 'queues/spare/new', { durable: true });
  await submit(page, 'Delete');
  await refused(page, '1 queue,');
  await api.call('GET', 'queues/spare/new');

  await show('');
  await page.getByLabel('Definitions file').setInputFiles({ name: 'old.json', mimeType: 'application/json',
    buffer: Buffer.from(JSON.stringify({ users: [{ name: 'maker', password: 'older', tags: ['policymaker'] }] })) });
  await dialog(page).getByText("user 'maker'").waitFor();
  await api.call('PUT', 'users/maker', { password: 'newest', tags: 'policymaker' });
  await submit(page, 'Import');
  await refused(page, 'has changed since the preview');
  await new Api(api.base, 'maker', 'newest').call('GET', 'whoami');
});

check('a limit that is reached asks first, and a stale one overwrites nothing', [412], async ({ page, api, enter }) => {
  const limits = async () => (await api.call('GET', 'vhost-limits'))[0]?.value;
  await api.call('PUT', 'queues/%2F/only', {});
  await enter('vhosts');
  await button(page, 'max-queues none in /').click();
  await submit(page, 'Save', { 'Maximum queues': '1' });
  await dialog(page).getByText('refuses new queues at once').waitFor();
  equal(await limits(), undefined, 'the limits before the answer');
  await submit(page, 'Save anyway');
  await button(page, 'max-queues 1 in /').waitFor();
  await looks_right(page, 'vhost-limits');
  await button(page, 'max-queues 1 in /').click();
  await dialog(page).waitFor();
  await api.call('PUT', 'vhost-limits/%2F/max-queues', { value: 7 });
  await submit(page, 'Save', { 'Maximum queues': '' });
  await refused(page, 'was changed in the meantime');
  equal(await limits(), { 'max-queues': 7 }, 'the limits');
});

check('the reason for closing a connection arrives as it was typed', [404], async ({ page, api, connect, enter, show }) => {
  await enter('connections');
  for (const [typed, sent = typed] of [['Don’t reconnect'], ['メンテナンス'], ['Müller & 1+1'], ['メ'.repeat(100), 'メ'.repeat(78)]]) {
    await until('no connection', async () => (await api.call('GET', 'connections')).length === 0);
    const client = await connect();
    const closed = new Promise((heard) => { client.on('close', heard); });
    const channel = await client.createConfirmChannel();
    channel.sendToQueue((await channel.assertQueue('', { exclusive: true })).queue, Buffer.from('m'));
    await channel.waitForConfirms();
    await show('connections/' + encodeURIComponent((await api.call('GET', 'connections'))[0].name));
    await button(page, 'Close …').click();
    await dialog(page).getByText('1 message in its exclusive queues will be lost').waitFor();
    await dialog(page).getByLabel('Reason').fill(typed);
    if (sent !== typed) await dialog(page).getByText('The reason is too long').waitFor();
    await submit(page, 'Close connection');
    const { message } = await closed;
    expect(message.endsWith(`"CONNECTION_FORCED - ${sent}"`), `the client was told: ${message}`);
    await page.waitForURL(/#\/connections$/);
    await drawn(page);
  }
});

check('a stated wait survives its form', [], async ({ page, api, enter }) => {
  await api.call('PUT', 'queues/%2F/jobs', {});
  await api.call('PUT', 'queues/%2F/jobs/alerts', { max_wait: '1d2h30m' });
  await enter('queues/%2F/jobs');
  await button(page, 'State the wait …').click();
  await submit(page, 'Apply');
  await told(page, 'is now allowed a wait of 1d2h30m');
  equal((await api.call('GET', 'queues/%2F/jobs/alerts')).max_wait, 95400000, 'the wait');
});

check('the timeline takes a time of day', [], async ({ page, api, enter }) => {
  await api.call('PUT', 'vhosts/shop', {});
  const [{ time }] = (await api.call('GET', 'timeline?type=change')).items;
  await enter('timeline');
  await page.getByLabel('Since').fill(new Date(time).toISOString().slice(11, 16));
  await Promise.all([page.waitForResponse((answer) => answer.url().includes(`since=${time - time % 60000}`)), page.keyboard.press('Enter')]);
  await page.getByText('created the vhost').waitFor();
});

check('a queue that an administrator may not read is hidden, not empty', [403], async ({ page, api, connect, enter, show }) => {
  await api.call('PUT', 'users/ops', { password: 'secret', tags: 'administrator' });
  const channel = await (await connect()).createConfirmChannel();
  await channel.assertQueue('full');
  channel.sendToQueue('full', Buffer.from('order-4711'));
  await channel.waitForConfirms();
  await api.call('PUT', 'queues/%2F/full/pause', {});
  await enter('queues/%2F/full?tab=messages', 'ops', 'secret');
  for (const text of ['The queue is paused.', 'You may not read this queue', 'that you may not read in 1 queue']) await page.getByText(text).waitFor();
  equal(await page.getByText(/No messages are ready|\b0 messages/).count(), 0, 'claims of an empty queue');
  await looks_right(page, 'hidden-queue');
  await show('queues/%2F/full');
  await page.locator('.figure', { hasText: 'Dead letters' }).getByText('hidden').waitFor();
  await show('failures?text=4711&state=any');
  for (const text of ['that you may not read in 1 queue', 'No message that you may read matches']) await page.getByText(text).waitFor();
  await show('');
  for (const text of ['Nothing is wrong in what you may read', '1 queue that you may not read has findings']) await page.getByText(text).waitFor();
});

check('the overview of a user who may read some queues says what it leaves out', [], async ({ page, api, base, connect, enter, show }) => {
  await api.call('PUT', 'users/team', { password: 'secret', tags: 'management', permissions: { '/': { ...ALL, read: '^own$' } } });
  const channel = await (await connect()).createChannel();
  await channel.assertQueue('failed');
  const dead = { 'x-delayed-retry-min': 3600000, 'x-dead-letter-exchange': '', 'x-dead-letter-routing-key': 'failed' };
  for (const [name, count] of [['own', 2], ['other', 5]]) {
    await channel.assertQueue(name, { arguments: dead });
    await fail(channel, name, count, true);
  }
  await fail(channel, 'own', 3, false);
  await until('the dead letters', async () => (await api.call('GET', 'failures')).dead === 3);
  const team = new Api(base, 'team', 'secret');
  equal([(await team.call('GET', 'failures')).hidden, (await team.call('GET', 'failures/%2F?queue=own')).hidden, (await api.call('GET', 'failures')).hidden], [2, 1, 0], 'hidden queues');
  await enter('', 'team', 'secret');
  await page.getByText('that you may not read in 2 queues').waitFor();
  const figure = (label) => page.locator('.figure', { hasText: label }).locator('.value, .note').allTextContents();
  equal([await figure('Waiting for a retry'), await figure('Dead letters')], [['7'], ['hidden']], 'the figures');
  await looks_right(page, 'hidden-overview');
  for (const address of ['failures', 'queues']) {
    await show(address);
    await page.getByText('that you may not read in 2 queues').waitFor();
  }
  await show('connections');
  for (const text of ['You have no connections.', 'Only your own connections']) await page.getByText(text).waitFor();
});

module.exports = { checks };
