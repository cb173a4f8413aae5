// Queues, groups, exchanges, bindings, publishing, streams, links and schedules: each change does what its dialog said, and
// reports what the broker did. Every check has a vhost of its own.
'use strict';
const amqp = require('amqplib');
const { execFileSync } = require('child_process');
const fs = require('fs');
const http = require('http');
const https = require('https');
const path = require('path');
const { Broker } = require('./broker.js');
const { log_in, open, visit } = require('./browser.js');
const { button, fill, looks_right, row, submit } = require('./links.js');
const { Api, until } = require('./seed.js');
const { equal, expect, none } = require('./walks.js');

const ALL = { configure: '.*', write: '.*', read: '.*' };
const RETRIES = { 'x-delayed-retry-min': 3600000 };
const ODD_TEXTS = ['1234567890123456789', '12e45678', '1.10', ' メンテナンス “Don’t” '];

/** Returns what runs a check. `refusals` are the statuses that it provokes. */
const in_own_vhost = (vhost, refusals, run) => async ({ api, base, broker, browser }) => {
  await api.call('PUT', `vhosts/${vhost}`, {});
  await api.call('PUT', `permissions/${vhost}/guest`, ALL);
  const connection = await amqp.connect(broker.url.replace('%2F', vhost));
  const channel = await connection.createConfirmChannel();
  const troubles = [];
  const page_of = async (...login) => {
    const opened = await open(browser, base, { expect_status: (r) => refusals.includes(r.status()) });
    troubles.push(opened.troubles);
    await log_in(opened.page, base, ...login);
    return opened.page;
  };
  const page = await page_of();
  await page.getByLabel('Virtual host').selectOption(vhost);
  const call = (method, at, body) => api.call(method, at.replace('$', vhost), body);
  const send = (queue, count, options) => {
    for (let i = 0; i < count; ++i) channel.sendToQueue(queue, Buffer.from(`m${i}`), { persistent: true, ...options });
    return channel.waitForConfirms();
  };
  try {
    await run({ api, base, broker, call, channel, page, page_of, send, vhost, go: (at, on = page) => visit(on, base, at.replace('$', vhost)),
      holds: (queue, count) => until(`${count} messages in ${queue}`, async () => (await call('GET', `queues/$/${queue}`)).messages === count) });
    none(troubles.flat());
  } finally {
    await page.close();
    await connection.close();
    await api.call('DELETE', `vhosts/${vhost}`);
  }
};

const checks = [];
const check = (name, refusals, run) => checks.push({ name, run: in_own_vhost(`objects-${checks.length}`, refusals, run) });

async function says(page, ...texts) {
  for (const text of texts) await page.locator('dialog form').getByText(text).first().waitFor();
}
const reports = (page, text) => page.locator('.messages .message', { hasText: text }).waitFor();
const undo = (page, text) => button(page.locator('.messages .message', { hasText: text }), 'Undo').click();
const cancel = (page) => submit(page, 'Cancel');
const names = async (call, at) => (await call('GET', `${at}?columns=name`)).map((one) => one.name);

async function add_rows(page, legend, pairs) {
  const group = page.locator('dialog').getByRole('group', { name: legend });
  for (const [name, value] of Object.entries(pairs)) {
    await button(group, 'Add a row').click();
    await group.getByLabel(/^Name \d/).last().fill(name);
    await group.getByLabel(/^Value \d/).last().fill(value);
  }
}

async function add_policymaker({ call }, name) {
  await call('PUT', `users/${name}`, { password: 'secret', tags: 'policymaker' });
  await call('PUT', `permissions/$/${name}`, ALL);
}

check('a purge names the states and the trash, and takes no message that came later', [412], async ({ call, channel, go, holds, page, send }) => {
  await channel.assertQueue('jobs', { arguments: RETRIES });
  await channel.assertQueue('plain');
  await Promise.all([send('jobs', 5), send('plain', 2)]);
  channel.reject(await channel.get('jobs'));
  await channel.get('jobs');
  await until('a waiting message', async () => (await call('GET', 'queues/$/jobs')).messages_waiting === 1);
  await go('queues/$/jobs');
  await button(page, 'Purge').click();
  await says(page, "purge 4 messages (3 ready, 1 waiting) from the queue 'jobs' in vhost", 'The trash will keep them', '1 unacknowledged message stays');
  await looks_right(page, 'dialog-purge');
  await send('jobs', 2);
  await submit(page, 'Purge');
  await says(page, 'Nothing was changed', 'purge 6 messages');
  await holds('jobs', 7);
  await submit(page, 'Purge');
  await reports(page, /Purged 6 messages .* The trash keeps them/);
  await holds('jobs', 1);

  await go('queues/$/plain');
  await button(page, 'Purge').click();
  await says(page, 'They will be lost');
  await channel.deleteQueue('plain');
  await channel.assertQueue('plain');
  await send('plain', 1);
  await submit(page, 'Purge');
  await says(page, 'Nothing was changed', 'purge 1 message');
  await holds('plain', 1);
});

check('a deletion names what uses the queue or the exchange', [404], async ({ call, channel, go, page, send }) => {
  await channel.assertExchange('parking', 'fanout');
  await channel.assertExchange('front', 'direct', { alternateExchange: 'parking' });
  await channel.assertQueue('failed');
  await channel.assertQueue('orders');
  await channel.assertQueue('audit', { deadLetterExchange: 'parking' });
  await channel.bindQueue('failed', 'parking', '');
  await call('PUT', 'retry-rules/$/standard', { pattern: '^orders$', min: '1h', dead_letter_queue: 'failed' });
  await call('PUT', 'policies/$/old-way', { pattern: '^old', definition: { 'dead-letter-exchange': '', 'dead-letter-routing-key': 'failed' } });
  await call('PUT', 'schedules/$/nightly', { cron: '@yearly', routing_key: 'failed' });
  await call('PUT', 'schedules/$/weekly', { cron: '@yearly', exchange: 'parking' });
  await call('PUT', 'parameters/shovel/$/drain', { value: { 'src-uri': 'amqp://', 'src-queue': 'audit', 'dest-uri': 'amqp://', 'dest-queue': 'failed' } });
  await send('failed', 3);
  await channel.prefetch(1);
  await new Promise((got) => { channel.consume('failed', got, { consumerTag: 'archiver' }); });

  await go('exchanges/$/parking');
  await button(page, 'Delete').click();
  await says(page, "1 binding to the queue 'failed'", "dead letters of the queue 'audit'", "alternate of the exchange 'front'", "the schedule 'weekly'");
  await cancel(page);
  await go('queues/$/failed');
  await button(page, 'Delete').click();
  await says(page, '3 messages (2 ready, 1 unacknowledged)', "the retry rule 'standard'", "the policy 'old-way'", "the queues 'audit' and 'orders'",
    "the consumer 'archiver'", "the link 'drain'", "the schedule 'nightly'", "1 binding from the exchange 'parking'");
  await looks_right(page, 'dialog-delete-queue');
  await call('DELETE', 'parameters/shovel/$/drain');   // It would declare the queue again.
  await submit(page, 'Delete');
  await reports(page, /Deleted the queue 'failed' .* with 3 messages/);
  expect(!(await names(call, 'queues/$')).includes('failed'), 'the queue is still there');
});

check('several queues are named with their vhost, and a filter takes hidden ones out of the selection', [], async ({ call, channel, go, page, vhost }) => {
  for (const name of ['reports.a', 'reports.b', 'invoices']) await channel.assertQueue(name);
  await go('queues');
  await row(page, 'invoices').waitFor();
  await until('only this vhost', async () => await page.locator('tbody tr').count() === 3);
  await page.getByLabel('Select all rows on this page').check();
  await page.getByLabel('Filter queues').fill('reports');
  await page.getByText('2 selected').waitFor();
  await button(page, 'Delete …').click();
  await says(page, `the queue 'reports.a' in vhost '${vhost}'`, `the queue 'reports.b' in vhost '${vhost}'`);
  await submit(page, 'Delete them');
  await reports(page, 'reports.b');
  equal(await names(call, 'queues/$'), ['invoices'], 'the queues');
});

check('a group goes to the trash, is listed while it is empty, and keeps a later exception', [412], async ({ call, channel, go, holds, page, send }) => {
  await channel.assertQueue('jobs', { arguments: { ...RETRIES, 'x-group-by': 'header:tenant' } });
  await Promise.all([send('jobs', 3, { headers: { tenant: 'acme' } }), send('jobs', 1, { headers: { tenant: 'other' } })]);
  await call('PUT', 'queues/$/jobs/group?key=quiet', { rate: '5/s' });
  await go('queues/$/jobs?tab=groups');
  await row(page, 'quiet').getByText('rate 5/s').waitFor();
  await button(page, 'Purge acme').click();
  await says(page, /purge 3 messages .* from the group 'acme'/, 'The trash will keep them');
  await submit(page, 'Purge');
  await reports(page, /Purged 3 messages .* The trash keeps them/);
  await holds('jobs', 1);
  await until('the trash', async () => (await call('GET', 'queues/$/jobs')).discarded_messages === 3);
  await undo(page, 'Purged 3 messages');
  await holds('jobs', 4);

  await fill(page, 'Pause or limit quiet', { Rate: '9/s' });
  await call('PUT', 'queues/$/jobs/group?key=quiet', { paused: true });
  await submit(page, 'Apply');
  await says(page, 'was changed in the meantime');
  equal((await call('GET', 'queues/$/jobs/group?key=quiet')).state, 'paused', 'the state of the group');
});

check('a get that removes messages takes no more than it has counted', [412], async ({ channel, go, holds, page, send }) => {
  await channel.assertQueue('jobs');
  await send('jobs', 2);
  await go('queues/$/jobs?tab=messages&view=get');
  await page.getByLabel('Action').selectOption('ack_requeue_false');
  await button(page, 'Get …').click();
  await says(page, 'remove 2 messages', 'the trash does not keep');
  await send('jobs', 1);
  await submit(page, 'Remove them');
  await says(page, 'Nothing was changed', 'remove 3 messages');
  await submit(page, 'Remove them');
  await reports(page, 'Removed 3 messages');
  await page.locator('.found').getByText('m1').waitFor();
  await holds('jobs', 0);
});

check('a declaration trims its name and replaces nothing, and a binding names its missing end and comes back', [404, 412], async ({ call, channel, go, page }) => {
  for (const [list, title] of [['queues', 'Declare a queue'], ['exchanges', 'Declare an exchange']]) {
    await go(list);
    await fill(page, title, { Name: ' 注文 “a” ' });
    await submit(page, 'Declare');
    await reports(page, new RegExp(`Declared the ${list.slice(0, -1)} '注文 “a”'`));
    await fill(page, title, { Name: '注文 “a”' });
    await submit(page, 'Declare');
    await says(page, 'exists already');
    await cancel(page);
  }
  equal(await names(call, 'queues/$'), ['注文 “a”'], 'the queues');

  await channel.assertQueue('orders');
  await go('exchanges/$/amq.headers');
  await fill(page, 'Bind …', { Name: 'ordrs' });
  await add_rows(page, 'Arguments', { id: ODD_TEXTS[0] });
  await submit(page, 'Bind');
  await says(page, "no queue 'ordrs' in vhost");
  await page.getByLabel('Name', { exact: true }).fill('orders ');
  await submit(page, 'Bind');
  await button(page, 'Remove the binding').click();
  await says(page, ODD_TEXTS[0]);
  await submit(page, 'Remove');
  await page.getByText('This exchange has no bindings').waitFor();
  await undo(page, 'Removed the binding');
  await row(page, 'orders').waitFor();
  const message = `{"routing_key": "", "payload": "", "payload_encoding": "string", "properties": {"headers": {"id": ${ODD_TEXTS[0]}}}}`;
  equal(await call('POST', 'exchanges/$/amq.headers/publish', JSON.parse(message, (key, value, { source }) => (key === 'id' ? JSON.rawJSON(source) : value))),
    { routed: true }, 'a publish through the restored binding');
});

const TEXT_PROPERTIES = { message_id: 'messageId', correlation_id: 'correlationId', type: 'type', reply_to: 'replyTo', app_id: 'appId', content_type: 'contentType' };
const odd_text = (i) => ODD_TEXTS[i % ODD_TEXTS.length];

async function fill_message(page, turn) {
  await page.getByLabel('Payload', { exact: true }).fill(odd_text(turn));
  await add_rows(page, 'Properties', Object.fromEntries(Object.keys(TEXT_PROPERTIES).map((key, i) => [key, odd_text(i + turn)])));
  await add_rows(page, 'Headers', Object.fromEntries(ODD_TEXTS.map((text, i) => [`h${i} “名”`, text])));
}

/** amqplib would round a long integer, so this reads the bytes that its connection receives. */
async function expect_message(channel, queue, turn, but = '') {
  const chunks = [];
  const { stream } = channel.connection;
  const keep = (chunk) => chunks.push(chunk);
  stream.on('data', keep);
  const { content, properties } = await until('the message', () => channel.get(queue, { noAck: true }));
  stream.off('data', keep);
  equal(String(content), odd_text(turn), 'the payload');
  Object.entries(TEXT_PROPERTIES).forEach(([key, name], i) => key === but || equal(properties[name], odd_text(i + turn), key));
  equal([1, 2, 3].map((i) => properties.headers[`h${i} “名”`]), ODD_TEXTS.slice(1), 'the headers');
  const long = Buffer.alloc(8);
  long.writeBigInt64BE(BigInt(ODD_TEXTS[0]));
  expect(Buffer.concat(chunks).includes(Buffer.concat([Buffer.from('h0 “名”l'), long])), 'the long header has changed');
}

check('a publish delivers what was typed, shows up in the list, and keeps its form if no queue takes it', [409], async ({ channel, go, page, send }) => {
  await channel.assertQueue('jobs');
  await channel.assertQueue('events', { arguments: { 'x-queue-type': 'stream' } });
  await go('queues/$/jobs?tab=messages');
  for (const turn of ODD_TEXTS.keys()) {
    await button(page, 'Publish').click();
    await fill_message(page, turn);
    await submit(page, 'Publish');
    await page.locator('.found').getByText(odd_text(turn).trim()).first().waitFor();
    await expect_message(channel, 'jobs', turn);
  }
  await send('events', 30);
  await go('queues/$/events?tab=messages');
  await page.locator('.found').getByText('m19').waitFor();
  await fill(page, 'Publish', { Payload: 'the newest event' });
  await submit(page, 'Publish');
  await page.locator('.found').getByText('the newest event').waitFor();

  await go('exchanges/$/amq.direct');
  await fill(page, 'Publish', { 'Routing key': ODD_TEXTS[3], Payload: 'a long text' });
  await submit(page, 'Publish');
  await says(page, 'no binding matches');
  await channel.bindQueue('jobs', 'amq.direct', ODD_TEXTS[3]);
  await submit(page, 'Publish');
  equal(String((await until('the message', () => channel.get('jobs'))).content), 'a long text', 'the payload');
});

check('a schedule keeps what was typed, its owner and later changes, and its deletion is undone', [412], async (world) => {
  const { call, channel, go, page } = world;
  await channel.assertQueue('jobs');
  await add_policymaker(world, 'planner');
  await go('schedules');
  await fill(page, 'Add a schedule', { Name: ' tick ', 'Cron line': '@yearly', 'Routing key': 'jobs' });
  await fill_message(page, 3);
  await submit(page);
  await fill(page, 'Edit schedule tick', { 'Max lateness': '1d2h30m' });
  await submit(page, 'Save');
  await reports(page, "Changed the schedule 'tick'");
  await button(page, 'Delete schedule tick').click();
  await submit(page, 'Delete');
  await undo(page, "Deleted the schedule 'tick'");
  await button(page, 'Run schedule tick').click();
  await submit(page, 'Run now');
  await expect_message(channel, 'jobs', 3, 'message_id');   // Each run has an id of its own.

  await fill(page, 'Edit schedule tick', { 'Cron line': '@monthly' });
  await call('PUT', 'schedules/$/tick?owner=planner', { cron: '@yearly', routing_key: 'jobs', payload: 'newer' });
  await submit(page, 'Save');
  await says(page, 'was changed in the meantime');
  await cancel(page);
  await fill(page, 'Edit schedule tick', { 'Cron line': '@monthly' });
  await submit(page, 'Save');
  await row(page, 'tick').getByText('@monthly').waitFor();
  const { owner, payload } = await call('GET', 'schedules/$/tick');
  equal([owner, payload], ['planner', 'newer'], 'the schedule');
  await call('DELETE', 'users/planner');
});

check('a reader cannot be moved beyond its stream, and moves and trims say what they pass', [400], async ({ call, channel, go, holds, page, send }) => {
  await channel.assertQueue('events', { arguments: { 'x-queue-type': 'stream', 'x-stream-max-segment-size-bytes': 4096 } });
  await channel.assertQueue('workers', { arguments: { 'x-stream-source': 'events' } });
  await send('events', 500);
  await holds('workers', 500);
  await call('PUT', 'queues/$/events/reader?name=billing', { offset: 10 });
  const place = async () => (await call('GET', 'queues/$/events/readers')).find((reader) => reader.name === 'billing')?.offset;
  await go('queues/$/events?tab=readers');
  for (const [name, point, effect] of [['workers', '480', 'It repeats 20 messages'], ['billing', 'next', 'It skips 490 messages']]) {
    await button(row(page, name), 'Move').click();
    await page.getByLabel('Continue at').fill('4500');
    await says(page, 'offset 4500 is beyond the end');
    await page.getByLabel('Continue at').fill(point);
    await says(page, effect);
    if (name === 'workers') await cancel(page);
  }
  await looks_right(page, 'dialog-move-reader');
  await send('events', 5);
  await submit(page, 'Move');
  await reports(page, 'from offset 10 to offset 500');
  equal(await place(), 500, 'the place');
  await undo(page, 'It skips 490 messages');
  await until('the old place', async () => await place() === 10);
  const refusal = await call('PUT', 'queues/$/events/reader?name=billing', { offset: 4500 }).catch((error) => error.message);
  expect(/400 .*beyond the end/.test(refusal), `the API has answered ${JSON.stringify(refusal)}`);

  await fill(page, 'Trim', { Before: '300' });
  await says(page, "reader 'billing'");
  const [, count] = (await page.locator('dialog .summary').textContent()).match(/erase (\d+) messages/);
  equal((await call('GET', 'queues/$/events')).first_offset, 0, 'the first offset after the dry run');
  await submit(page, 'Trim');
  await reports(page, `Erased ${count} messages`);
  await holds('events', 505 - count);
  await button(row(page, 'billing'), 'Forget').click();
  await says(page, `at offset ${count} with ${505 - count} messages unread`);
  await submit(page, 'Forget');
  await until('the reader is gone', async () => await place() === undefined);
});

check('links are changed with their secrets and their owner, and a stale form overwrites nothing', [400, 412], async (world) => {
  const { broker, call, channel, go, page, page_of, vhost } = world;
  await channel.assertQueue('hooks', { arguments: RETRIES });
  for (const name of ['keeper', 'colleague']) await add_policymaker(world, name);
  const far = `amqp://keeper:secret@127.0.0.1:${broker.amqp}/${vhost}`;
  const hook = { 'src-uri': 'amqp://', 'src-queue': 'hooks', 'dest-uri': `http://127.0.0.1:${broker.http}/in?token=secret`, 'dest-http-secret': 'secret',
    'dest-http-headers': { Authorization: 'Bearer secret' }, 'dest-timeout': 5 };
  const shovel = { 'src-uri': far, 'src-queue': '007', 'dest-uri': 'amqp://', 'dest-queue': 'b', 'src-delete-after': 1000 };
  const links = [['shovel', 'hook', hook, { 'Requests at once': '3' }, { 'src-prefetch-count': 3 }], ['shovel', 'mover', shovel, { 'Target queue': '1.10' }, { 'dest-queue': '1.10' }],
    ['federation-upstream', 'old', { uri: far }, { Broker: far.replace('secret@127.0.0.1', '•••@localhost') }, { uri: far.replace('127.0.0.1', 'localhost') }]];
  for (const [component, name, value, typed, changed] of links) {
    const at = `parameters/${component}/$/${name}`;
    await call('PUT', `${at}?owner=keeper`, { value });
    await go(component === 'shovel' ? 'links' : 'links?tab=upstreams');
    await fill(page, new RegExp(`^Edit .* ${name}$`), typed);
    const shown = await page.locator('dialog input').evaluateAll((all) => all.map((input) => input.value).join(' '));
    expect(!shown.includes('secret'), `the form shows a secret: ${shown}`);
    if (name === 'hook') await looks_right(page, 'dialog-edit-webhook');
    await submit(page, 'Save');
    if (name === 'mover') await submit(page, 'Save anyway');   // Its new target does not exist.
    await reports(page, new RegExp(`Changed the \\w+ '${name}'`));
    const stored = await call('GET', at);
    equal([stored.tarry_owner, Object.entries(stored.value).sort()], ['keeper', Object.entries({ ...value, ...changed }).sort()], `the link ${name}`);
  }
  const before = await call('GET', 'parameters/federation-upstream/$/old');
  await button(page, 'Delete upstream old').click();
  await submit(page, 'Delete');
  await undo(page, "Deleted the upstream 'old'");
  await reports(page, "Created the upstream 'old'");
  equal(await call('GET', 'parameters/federation-upstream/$/old'), before, 'the upstream after the undo');

  const other = await page_of('colleague', 'secret');
  await go('links?tab=upstreams', other);
  await fill(other, 'Edit upstream old', { Broker: far });
  await submit(other, 'Save');
  await says(other, "rights of 'colleague' instead of those of 'keeper'");
  await call('PUT', 'parameters/federation-upstream/$/old?owner=keeper', { value: { uri: before.value.uri.replace('secret', 'newer') } });
  await submit(other, 'Save anyway');
  await says(other, 'was changed in the meantime');
  expect((await call('GET', 'parameters/federation-upstream/$/old')).value.uri.includes('newer'), 'the newer secret is gone');
  await other.close();
  for (const name of ['keeper', 'colleague']) await call('DELETE', `users/${name}`);
});

/** Runs `work` with the port of a server that notes each body and answers with `receiver.status`. */
async function with_receiver(server, work) {
  const receiver = { status: 200, bodies: [] };
  server.on('request', async (request, response) => {
    receiver.bodies.push(String(Buffer.concat(await request.toArray())));
    response.writeHead(receiver.status).end();
  });
  await new Promise((listening) => { server.listen(0, '127.0.0.1', listening); });
  try {
    await work(server.address().port, receiver);
  } finally {
    server.close();
    server.closeAllConnections();
  }
}

check('a new shovel says what it takes, and one that only moves the present messages ends with its count', [], async ({ call, channel, go, holds, page, send }) => {
  await channel.assertQueue('source');
  await channel.assertQueue('short', { arguments: { 'x-max-length': 3 } });
  await channel.assertQueue('full', { arguments: { 'x-max-length': 4, 'x-overflow': 'reject-publish' } });
  await send('source', 10);
  await go('links');
  await fill(page, 'Add a shovel', { Name: 'mover', 'Source queue': 'source', 'Target queue': 'short' });
  await submit(page);
  await says(page, "'source' has 10 ready messages", "'short' has a length limit");
  await page.getByLabel('Target queue').fill('shrot');
  await submit(page);
  await says(page, "'shrot' does not exist, so this declares it");
  equal(await call('GET', 'parameters/shovel/$'), [], 'the shovels');
  await page.getByLabel('Target queue').fill('full');
  await page.getByLabel('End', { exact: true }).selectOption('queue-length');
  await submit(page);
  await says(page, '10 messages that are ready now');
  await submit(page);
  await reports(page, 'moved 4 of 10 messages');
  await holds('source', 6);
});

check('of several deletions, the dialog says which were made, and a header may have any name', [412], async ({ call, channel, go, page, send }) => {
  for (const name of ['grows', 'stays-empty']) await channel.assertQueue(name);
  await go('queues');
  for (const name of ['grows', 'stays-empty']) await page.getByLabel(`Select ${name}`).check();
  await button(page, 'Delete').click();
  await says(page, "'grows'", "'stays-empty'");
  await send('grows', 1);
  await submit(page, 'Delete them');
  await says(page, '1 change was made, and 1 was not', 'with 1 message');
  equal(await names(call, 'queues/$'), ['grows'], 'the queues');
  await cancel(page);
  await go('queues/$/grows');
  await button(page, 'Publish').click();
  await add_rows(page, 'Headers', { ['__proto__']: 'text' });
  equal(await page.evaluate(() => Object.keys(Object.prototype)), [], 'what every object inherits');
});

check('a webhook whose receiver answers 500 is failing, with its error and its backlog', [], ({ call, channel, go, page, send }) => with_receiver(http.createServer(), async (port, receiver) => {
  receiver.status = 500;
  await channel.assertQueue('hooks', { arguments: RETRIES });
  await send('hooks', 3);
  await go('links');
  await fill(page, 'Add a webhook', { Name: 'billing', Queue: 'hooks', URL: `http://127.0.0.1:${port}/in` });
  await submit(page);
  await says(page, "'hooks' has 3 ready messages");
  await submit(page, 'Add anyway');
  const status = await until('three failures', async () => (await call('GET', 'shovels/$')).find((link) => link.returned === 3 && link.waiting_for));
  equal([status.health, status.backlog], ['failing', 3], 'the status');
  await until('what it waits for', async () => (await call('GET', 'shovels/$/billing')).waiting_for === 'messages that are not due yet');
  for (const text of [/^failing$/, /Last error.*500/, 'not due yet']) await row(page, 'billing').getByText(text).waitFor();
  equal(await row(page, 'billing').locator('.good').count(), 0, 'green badges');
  await looks_right(page, 'links-failing');
  receiver.status = 200;
  await send('hooks', 1);
  await row(page, 'billing').getByText('running').waitFor();
}));

/** Returns a server whose self-signed certificate is in the file `name`.pem. */
function tls_server(folder, name) {
  const [key, cert] = ['key', 'pem'].map((ending) => path.join(folder, `${name}.${ending}`));
  execFileSync('openssl', ['req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:prime256v1', '-nodes', '-days', '1', '-subj', `/CN=${name}`,
    '-addext', 'subjectAltName=IP:127.0.0.1', '-keyout', key, '-out', cert], { stdio: 'pipe' });
  return https.createServer({ key: fs.readFileSync(key), cert: fs.readFileSync(cert) });
}

const over_https = (stranger, trusted) => in_own_vhost('tls', [], async ({ channel, go, page, send }) => {
  await channel.assertQueue('hooks', { arguments: { 'x-delayed-retry-min': 200, 'x-delayed-retry-max': 200, 'x-delivery-limit': 100000 } });
  await send('hooks', 1);
  await go('links');
  await with_receiver(stranger, async (port, receiver) => {
    await fill(page, 'Add a webhook', { Name: 'billing', Queue: 'hooks', URL: `https://127.0.0.1:${port}/in` });
    await submit(page);
    await submit(page, 'Add anyway');
    for (const text of [/^failing$/, /certificate/]) await row(page, 'billing').getByText(text).waitFor();
    await with_receiver(trusted, async (good_port, good) => {
      await fill(page, 'Edit shovel billing', { URL: `https://127.0.0.1:${good_port}/in` });
      await submit(page, 'Save');
      await until('the request', () => good.bodies.includes('m0'));
      await row(page, 'billing').getByText('running').waitFor();
    });
    equal(receiver.bodies, [], 'the requests to the stranger');
  });
});

checks.push({ name: 'a webhook over HTTPS delivers only to a receiver whose certificate is trusted', run: async ({ broker: { folder }, browser }) => {
  const run = over_https(tls_server(folder, 'stranger'), tls_server(folder, 'trusted'));
  const broker = await Broker.make([], undefined, { SSL_CERT_FILE: path.join(folder, 'trusted.pem') });
  try {
    await run({ api: new Api(broker.base), base: broker.base, broker, browser });
  } finally {
    await broker.end();
  }
} });

module.exports = { checks };
