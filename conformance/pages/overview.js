// The overview says what is wrong and leads to where one acts, and the figures of the pages are true.
'use strict';
const amqp = require('amqplib');
const { Broker } = require('./broker.js');
const { drawn, log_in, open, reached, visit } = require('./browser.js');
const { LOOKS, shoot, too_wide, violations } = require('./looks.js');
const { Api, until } = require('./seed.js');
const { equal, expect, none } = require('./walks.js');

const ODD = '<img src=x onerror=globalThis.hit=1>abc\u202egnp.exe';
const checks = [];

/** A check with an empty broker of its own, which has patience for only a second. */
const check = (name, run) => checks.push({ name, async run({ browser }) {
  const broker = await Broker.make(['--stuck-after-ms', '1000']);
  try {
    await run({ browser, broker, base: broker.base, api: new Api(broker.base) });
  } finally {
    await broker.end();
  }
} });

/** Payments has 12 waiting retries and 3 dead letters, invoices has lost its consumer, and reports is paused. */
async function bad_night({ broker, api }) {
  const connection = await amqp.connect(broker.url);
  const channel = await connection.createConfirmChannel();
  const dead_to = (queue) => ({ 'x-dead-letter-exchange': '', 'x-dead-letter-routing-key': queue });
  const retries = { ...dead_to('failed'), 'x-delayed-retry-min': 3600000 };
  const queues = { failed: {}, payments: retries, [ODD]: retries, invoices: {}, reports: {}, wait: { ...dead_to('reports'), 'x-message-ttl': 3600000 } };
  for (const [name, settings] of Object.entries(queues)) await channel.assertQueue(name, { durable: true, arguments: settings });
  await channel.cancel((await channel.consume('invoices', () => {})).consumerTag);
  const publish = (queue) => channel.sendToQueue(queue, Buffer.from('x'), { persistent: true });
  const fail = async (queue, error, permanent) => {
    publish(queue);
    const message = await until(`a message of ${queue}`, () => channel.get(queue));
    channel.publish('amq.retry', String(message.fields.deliveryTag), Buffer.alloc(0), { headers: { 'x-retry-error': error, 'x-retry-permanent': permanent } });
  };
  publish('payments');
  channel.ack(await until('a job that succeeds', () => channel.get('payments')));
  for (let i = 0; i < 12; ++i) await fail('payments', 'The bank is away', false);
  for (let i = 0; i < 3; ++i) await fail('payments', 'The card was declined', true);
  await fail(ODD, ODD, false);
  for (const queue of ['invoices', 'wait']) publish(queue);
  await channel.waitForConfirms();
  await connection.close();
  await api.call('PUT', 'queues/%2F/reports/pause', {});
  await until('the failures', async () => {
    const { waiting, dead } = await api.call('GET', 'failures');
    return waiting === 13 && dead === 3;
  });
  await needs_action(api, 'invoices', 'payments');
}

const needs_action = (api, ...queues) => until(`${queues} need action`, async () => String(queues) === String(
  (await api.call('GET', 'attention')).items.filter((item) => item.level === 'action').map((item) => item.queue).sort()));

/** The texts on the page that are red, without the incidents, which are recorded at their own pace. */
const red_texts = (page) => page.evaluate(() => {
  const probe = document.body.appendChild(document.createElement('i'));
  probe.className = 'bad';
  const red = getComputedStyle(probe).color;
  probe.remove();
  return [...document.querySelectorAll('main :not(.incident *)')].filter((e) => e.children.length === 0 && e.textContent && getComputedStyle(e).color === red).map((e) => e.textContent);
});

async function looks_right(page, name) {
  await page.waitForFunction(() => !document.querySelector('[aria-busy="true"]'));
  await shoot(page, name);
  none([...await too_wide(page), ...await violations(page)]);
}

const tile = (page, label, value) => page.locator('.figure', { hasText: label }).getByText(value, { exact: true }).waitFor();

check('the overview starts with what is wrong, in every look', async (world) => {
  const pages = [];
  for (const [size, scheme] of LOOKS) {
    const opened = await open(world.browser, world.base, { size, scheme });
    await log_in(opened.page, world.base);
    await opened.page.getByRole('heading', { name: 'Nothing is wrong' }).waitFor();
    equal(await red_texts(opened.page), [], 'red on a calm day');
    await looks_right(opened.page, `overview-calm-${size}-${scheme}`);
    pages.push({ ...opened, look: `${size}-${scheme}` });
  }
  await bad_night(world);
  for (const { page, troubles, look } of pages) {
    await page.reload();
    await page.getByRole('heading', { name: '2 queues need action' }).waitFor();
    await tile(page, 'Dead letters', '3');
    await tile(page, 'Ready', '2');
    await tile(page, 'Waiting for a retry', '13');
    equal(await page.locator('.subject').allTextContents(), ['payments', 'invoices', 'reports', ODD.replace('\u202e', '\\u202e')], 'queues');
    equal(await red_texts(page), ['2 queues need action', 'Failing', 'No consumer'], 'red');
    const first = await page.locator('.finding').first().boundingBox();
    expect(first.y + first.height < page.viewportSize().height / 2, `the first finding ends at ${first.y + first.height}`);
    equal(await page.evaluate(() => globalThis.hit), undefined, 'markup ran');
    await looks_right(page, `overview-wrong-${look}`);
    none(troubles);
  }
});

check('each finding leads to where one acts', async (world) => {
  await bad_night(world);
  const { page, troubles } = await open(world.browser, world.base, { size: 'narrow' });
  await log_in(page, world.base);
  const { causes } = await world.api.call('GET', 'failures');
  for (const text of ['The card was declined', 'The bank is away']) {
    await page.locator('.finding', { hasText: text }).click();
    await drawn(page);
    const [way, search] = new URL(page.url()).hash.split('?');
    const { cause, queue, vhost } = Object.fromEntries(new URLSearchParams(search));
    equal([way, cause, queue, vhost], ['#/failures', causes.find((row) => row.cause === text).id, 'payments', '/'], text);
    await page.locator('main').getByText(text).first().waitFor();
    await visit(page, world.base, '');
  }
  await page.locator('.finding', { hasText: 'Paused' }).click();
  await page.getByRole('button', { name: 'Resume' }).click();
  await page.getByText("Resumed the queue 'reports'").waitFor();
  await visit(page, world.base, '');
  await page.locator('.finding', { hasText: 'No consumer' }).waitFor();
  equal(await page.locator('.finding', { hasText: 'Paused' }).count(), 0, 'pauses');
  await page.locator('.finding', { hasText: 'No consumer' }).click();
  await reached(page, 'invoices');
  await page.locator('.figure.bad', { hasText: 'the last left' }).waitFor();
  none(troubles);
});

check('an open breaker is listed, and so is a halted message whose settings are gone', async ({ browser, base, broker, api }) => {
  const connection = await amqp.connect(broker.url);
  const channel = await connection.createChannel();
  const flows = { outage: { breaker_failures: 1 }, ledger: { group_by: 'routing-key', group_order: 'strict' } };
  for (const [queue, flow] of Object.entries(flows)) {
    await channel.assertQueue(queue, { arguments: { 'x-delayed-retry-min': 3600000 } });
    await api.call('PUT', `queues/%2F/${queue}/flow`, flow);
    channel.sendToQueue(queue, Buffer.from('x'));
    channel.nack(await until(`a message of ${queue}`, () => channel.get(queue)), false, queue === 'outage');
  }
  await until('the halt', async () => (await api.call('GET', 'queues/%2F/ledger')).messages_halted === 1);
  await connection.close();
  await api.call('DELETE', 'queues/%2F/ledger/flow');
  const { page, troubles } = await open(browser, base);
  await log_in(page, base);
  await page.getByRole('heading', { name: '2 queues need action' }).waitFor();
  equal(await red_texts(page), ['2 queues need action', 'Breaker open', 'Halted'], 'red');
  await page.locator('.finding', { hasText: 'Breaker open' }).click();
  await page.getByRole('button', { name: 'Close the breaker' }).waitFor();
  await page.locator('.held.urgent .error-text').waitFor();
  await visit(page, base, 'queues');
  await page.getByText('1 message halted').waitFor();
  none(troubles);
});

check('the list of queues is red only where the overview is', async (world) => {
  await bad_night(world);
  await world.api.call('PUT', 'queues/%2F/invoices/alerts', { max_wait: '1h' });
  await world.api.call('PUT', 'queues/%2F/payments/alerts', { muted: true });
  const { page, troubles } = await open(world.browser, world.base);
  await log_in(page, world.base);
  await visit(page, world.base, 'queues');
  await page.locator('tr', { hasText: 'payments' }).getByText('muted').waitFor();
  await page.locator('tr', { hasText: 'invoices' }).getByText('no consumer').waitFor();
  equal(await red_texts(page), [], 'red in the list');
  await visit(page, world.base, 'queues/%2F/invoices');
  await page.getByText('1h, as stated').waitFor();
  equal(await red_texts(page), ['Purge …', 'Delete …'], 'red on the page');
  none(troubles);
});

check('a long list of findings is folded, and says what it leaves out', async ({ browser, base, api }) => {
  for (let i = 0; i < 103; ++i) await api.call('PUT', `queues/%2F/q${i}`, {}).then(() => api.call('PUT', `queues/%2F/q${i}/pause`, {}));
  const { page, troubles } = await open(browser, base);
  await log_in(page, base);
  await page.getByRole('heading', { name: 'Nothing needs action' }).waitFor();
  await page.getByRole('button', { name: 'Show 94 more' }).click();
  await page.getByText('3 less urgent findings are not listed.').waitFor();
  equal(await page.locator('.finding').count(), 100, 'findings');
  none(troubles);
});

check('lists hide amq.retry-* until asked, and count stored dead letters by origin, also after a restart', async (world) => {
  await bad_night(world);
  await world.broker.stop();
  await world.broker.start();
  await needs_action(world.api, 'invoices', 'payments');
  const { page, troubles } = await open(world.browser, world.base);
  await log_in(page, world.base);
  await visit(page, world.base, 'queues');
  const rows = (n) => page.waitForFunction((wanted) => document.querySelectorAll('tbody tr').length === wanted
    && document.querySelector('.pager .quiet').textContent.split(' ')[0] === String(wanted), n);
  await rows(6);
  await page.locator('tr', { hasText: 'payments' }).locator('a[href$="state=dead"]', { hasText: /^3$/ }).waitFor();
  await page.locator('tr', { hasText: 'failed' }).getByText('dead letters').waitFor();
  await page.locator('.badge.bad').first().waitFor();
  equal(await red_texts(page), ['failing', 'no consumer'], 'red');
  await page.getByLabel('show amq.retry-*').check();
  await rows(8);
  await page.getByLabel('show amq.retry-*').uncheck();
  await rows(6);
  await page.getByLabel('Filter queues').fill('amq.retry-pay');
  await rows(1);
  for (const [queue, note] of [['payments', 'from this queue'], ['failed', 'stored in this queue']]) {
    await visit(page, world.base, `queues/%2F/${queue}`);
    await tile(page, note, '3');
    await tile(page, 'Ready', '0');
    equal(await red_texts(page), ['Purge …', 'Delete …'], `red on the page of ${queue}`);
  }
  none(troubles);
});

check('the list of queues puts trouble first across its pages, and has no column of zeros', async (world) => {
  const { api, base } = world;
  await Promise.all(Array.from({ length: 25 }, (_, i) => api.call('PUT', `queues/%2F/a${10 + i}`, {})));
  await bad_night(world);
  await api.call('PUT', 'queues/%2F/reports/flow', { group_by: 'type', group_order: 'keep', rate: '5/s' });
  const { page, troubles } = await open(world.browser, base);
  await log_in(page, base);
  await visit(page, base, 'queues?size=25');
  await page.locator('tr', { hasText: 'payments' }).getByText('The bank is away').waitFor();
  const names = () => page.locator('td.heading a').allTextContents();
  equal((await names()).slice(0, 7), ['payments', 'invoices', 'reports', ODD.replace('\u202e', '\\u202e'), 'failed', 'wait', 'a10'], 'the order');
  equal(await page.locator('tr', { hasText: 'reports' }).locator('.badge').allTextContents(), ['paused', 'ordered', 'rate limit'], 'badges');
  equal(await page.locator('th', { hasText: /Unacked|Consumers/ }).count(), 0, 'columns of zeros');
  await page.locator('.menu [href="#/"][data-count="2"]').waitFor();
  await page.getByRole('button', { name: 'Next page' }).click();
  await until('the second page', async () => String(await names()) === 'a29,a30,a31,a32,a33,a34');
  none(troubles);
});

check('an empty broker leads to a rule, and a running job is listed by name', async ({ browser, base, broker, api }) => {
  const { page, troubles } = await open(browser, base, { size: 'narrow' });
  const press = (name) => page.getByRole('button', { name }).click();
  await log_in(page, base);
  await page.getByText(broker.url.replace(':guest', ':PASSWORD')).waitFor();
  await press('Add a retry rule');
  await page.getByLabel('Name', { exact: true }).fill('all');
  await page.getByLabel('Pattern').fill('.*');
  for (const name of ['In order', 'Long outages', 'Save the rule']) await press(name);
  await page.getByText(/Created the retry rule /).waitFor();
  const rule = await api.call('GET', 'retry-rules/%2F/all');
  equal([rule.breaker_failures, rule.group_by, rule.dead_letter_queue], [5, undefined, 'failed-messages'], 'the rule');

  const connection = await amqp.connect(broker.url, { clientProperties: { connection_name: 'worker 7' } });
  const channel = await connection.createChannel();
  await channel.assertQueue('jobs');
  channel.sendToQueue('jobs', Buffer.from(`14711 ${'x'.repeat(900)} 4711`), { headers: { task: 'shop.charge', id: '1', tenant: ODD } });
  await new Promise((got) => channel.consume('jobs', got));
  for (const text of ['4711', '<img']) {
    await visit(page, base, `queues/%2F/jobs?tab=unacked&text=${text}`);
    await page.locator('.found:not([inert]) tr', { hasText: /shop.charge.*held by.*worker 7/s }).locator('mark', { hasText: text }).waitFor();
  }
  equal(await page.locator('.tabs a').evaluateAll((tabs) => new Set(tabs.map((tab) => tab.offsetTop)).size), 1, 'rows of tabs');
  equal(await page.locator('img').count(), 0, 'images');
  await connection.close();
  none(troubles);
});

check('a chart starts when its queue did', async ({ browser, base, api }) => {
  const { page, troubles } = await open(browser, base);
  await log_in(page, base);
  await page.evaluate(() => {
    globalThis.plots = [];
    globalThis.uPlot = new Proxy(globalThis.uPlot, { construct: (Plot, given) => globalThis.plots[globalThis.plots.push(new Plot(...given)) - 1] });
  });
  await visit(page, base, 'queues');
  const declared = Date.now();
  await api.call('PUT', 'queues/%2F/young', {});
  await until('samples', async () => {
    const { samples, since } = (await api.call('GET', 'queues/%2F/young?lengths_age=600&lengths_incr=5')).messages_details;
    return samples.filter((s) => s.timestamp >= since).length >= 3;
  });
  await page.evaluate(() => { globalThis.plots.length = 0; });
  await visit(page, base, 'queues/%2F/young');
  await page.waitForFunction(() => globalThis.plots.length === 2);
  // A sample is labelled with the nearest multiple of five seconds.
  for (const first of await page.evaluate(() => globalThis.plots.map((plot) => plot.data[0][0] * 1000))) {
    expect(first >= declared - 5000, `the chart starts ${declared - first} ms before the queue`);
  }
  none(troubles);
});

module.exports = { checks };
