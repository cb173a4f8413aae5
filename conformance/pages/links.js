// The page Links, on a broker of its own. The other broker is a vhost of that one, reached over TCP.
'use strict';
const { Broker, free_port } = require('./broker.js');
const { log_in, open, visit } = require('./browser.js');
const { shoot, too_wide, violations } = require('./looks.js');
const { Api, until } = require('./seed.js');
const { equal, expect, none } = require('./walks.js');

const MARKUP = '<img src=x onerror="owned=1">';
const button = (within, name) => within.getByRole('button', { name });
const row = (page, text) => page.locator('tbody tr', { hasText: text });

async function fill(page, title, fields) {
  await button(page, title).click();
  for (const [label, value] of Object.entries(fields)) await page.locator('dialog').getByLabel(label, { exact: true }).fill(value);
}
const submit = (page, action = 'Add') => page.locator('dialog').getByRole('button', { name: action, exact: true }).click();

async function looks_right(page, name) {
  const wide = page.viewportSize();
  for (const [size, viewport] of [['narrow', { width: 390, height: 844 }], ['wide', wide]]) {
    await page.setViewportSize(viewport);
    await page.getByRole('button', { name: 'Menu', includeHidden: true }).waitFor({ state: size === 'narrow' ? 'attached' : 'detached' });
    await shoot(page, `${name}-${size}-light`);
    none([...await too_wide(page), ...await violations(page)]);
  }
}

async function shovels(page, api, far, closed_port) {
  await fill(page, 'Add a shovel', { Name: MARKUP, 'Target broker': far, 'Target queue': 'orders' });
  await submit(page);
  await page.locator('dialog .problem', { hasText: 'src-queue' }).waitFor();
  await page.getByLabel('Source queue').fill('orders');
  await page.getByLabel('Acknowledge').selectOption('no-ack');
  await looks_right(page, 'dialog-shovel');
  await submit(page);
  await row(page, MARKUP).getByText('running').waitFor();
  await row(page, MARKUP).getByText('may lose messages').waitFor();
  await api.call('POST', 'exchanges/%2F/amq.default/publish', { routing_key: 'orders', payload: 'm', payload_encoding: 'string', properties: {} });
  await row(page, MARKUP).locator('td.num').getByText('1', { exact: true }).waitFor();

  await fill(page, 'Add a webhook', { Name: MARKUP, Queue: 'hooks', URL: `http://127.0.0.1:${closed_port}/in`, Secret: 'SECRET', 'Requests at once': '3' });
  await submit(page);
  await page.locator('dialog .problem', { hasText: 'exists already' }).waitFor();
  await page.getByLabel('Name', { exact: true }).fill('billing');
  await looks_right(page, 'dialog-webhook');
  await submit(page);
  await row(page, 'billing').getByText('to the webhook').waitFor();
  equal((await api.call('GET', 'parameters/shovel/%2F/billing')).value['src-prefetch-count'], 3, 'requests at once');
  await button(page, 'Pause shovel billing').click();
  await row(page, 'billing').getByText('paused').waitFor();

  await fill(page, 'Add a shovel', { Name: 'drain', 'Source broker': `amqp://kim:SECRET@127.0.0.1:${closed_port}`, 'Source queue': 'mails', 'Target queue': 'hooks' });
  await submit(page);
  await row(page, 'drain').getByText('Next attempt').waitFor();
  await looks_right(page, 'links');
  await button(page, 'Resume shovel billing').click();
  await row(page, 'billing').getByText('running').waitFor();
  await button(page, 'Restart shovel drain').click();
  await page.getByText("Restarted the shovel 'drain'").waitFor();
  await page.getByRole('link', { name: 'Overview' }).click();
  await page.getByRole('link', { name: /Shovel 'drain' is down/ }).click();
  await button(page, `Delete shovel ${MARKUP}`).click();
  await submit(page, 'Delete');
  await row(page, MARKUP).waitFor({ state: 'detached' });
}

async function federation(page, api, far) {
  await fill(page, 'Add an upstream', { Name: 'old', Broker: far });
  await submit(page);
  await button(page, 'Delete upstream old').waitFor();
  expect(!/SECRET/.test(await page.content()), 'a password is on the page');
  await api.call('PUT', 'policies/%2F/move', { pattern: '^(orders|hooks)$', 'apply-to': 'queues', definition: { 'federation-upstream': 'old' } });
  await page.getByRole('link', { name: 'Federation links' }).click();
  await row(page, 'orders').getByText('Waiting for consumers').waitFor();
  await row(page, 'hooks').getByText('down', { exact: true }).waitFor();
  await looks_right(page, 'federation-links');
  await button(page, 'Restart link of orders to old').click();
  await page.locator('.audit').getByText('restarted a link of the upstream').waitFor();
  await page.getByRole('link', { name: 'Upstreams' }).click();
  await button(page, 'Delete upstream old').click();
  await submit(page, 'Delete');
  await until('the links are gone', async () => (await api.call('GET', 'federation-links')).length === 0);
}

async function run({ browser }) {
  const broker = await Broker.make();
  try {
    const api = new Api(broker.base);
    await api.call('PUT', 'vhosts/far', {});
    await api.call('PUT', 'users/kim', { password: 'SECRET', tags: 'monitoring' });
    await api.call('PUT', 'permissions/far/kim', { configure: '.*', write: '.*', read: '.*' });
    await api.call('PUT', 'queues/%2F/orders', { durable: true });
    await api.call('PUT', 'queues/%2F/hooks', { durable: true, arguments: { 'x-delayed-retry-min': 600000 } });
    const far = `amqp://kim:SECRET@127.0.0.1:${broker.amqp}/far`;
    const { page, context, troubles } = await open(browser, broker.base, { expect_status: (r) => [400, 412].includes(r.status()) });
    await log_in(page, broker.base);
    await visit(page, broker.base, 'links');
    await page.getByText('There are no shovels').waitFor();
    await shovels(page, api, far, await free_port());
    await federation(page, api, far);
    equal(await page.evaluate(() => globalThis.owned ?? 0), 0, 'a name ran as script');
    none(troubles);
    await context.close();

    const watcher = await open(browser, broker.base);
    await log_in(watcher.page, broker.base, 'kim', 'SECRET');
    await visit(watcher.page, broker.base, 'links');
    await row(watcher.page, 'drain').waitFor();
    equal(await button(watcher.page, /Add a|Pause|Restart|Delete/).count(), 0, 'buttons for the tag monitoring');
    none(watcher.troubles);
  } finally {
    await broker.end();
  }
}

module.exports = { MARKUP, button, fill, looks_right, row, submit, checks: [{ name: 'shovels, webhooks and upstreams are added, shown, steered and deleted', run }] };
