// The pages of a stream and of a queue that it feeds, on a broker of its own.
'use strict';
const { Broker } = require('./broker.js');
const { log_in, open, reached, visit } = require('./browser.js');
const { MARKUP, button, fill, looks_right, row, submit } = require('./links.js');
const { Api, until } = require('./seed.js');
const { equal, none } = require('./walks.js');

const STREAM = 'queues/%2F/events';
const tab = (page, name) => page.locator('.tabs').getByRole('link', { name }).click();
const shows = (page, offsets) => until(`the offsets ${offsets}`, async () => String(await page.locator('.found .offset').allTextContents()) === String(offsets));
const range = (from, count) => Array.from({ length: count }, (_, i) => from + i);

async function declare(page, api, base) {
  await visit(page, base, 'queues');
  await fill(page, 'Declare a queue', { Name: 'events' });
  await page.getByLabel('Queue type').selectOption('stream');
  await page.getByLabel('Keep for').fill('7d');
  await page.getByLabel('Keep at most').fill('1');
  await looks_right(page, 'dialog-stream');
  await submit(page, 'Declare');
  await row(page, 'events').getByText('0 kept').waitFor();
  // A feed may pause once its queue is more than half full, so a higher limit would leave the offset open.
  await api.call('PUT', 'queues/%2F/workers', { durable: true, arguments: { 'x-stream-source': 'events', 'x-max-length': 2 } });
  for (const i of range(0, 50)) {
    await api.call('POST', 'exchanges/%2F/amq.default/publish', { routing_key: 'events', payload: `m${i} ${i === 0 ? 'x'.repeat(70000) : MARKUP}`, payload_encoding: 'string', properties: {} });
  }
  await api.call('PUT', `${STREAM}/reader?name=${encodeURIComponent(MARKUP)}`, { offset: 10 });
  await visit(page, base, STREAM);
  await page.getByText('offsets 0 to 49').waitFor();
  await page.getByText('7D, 1.0 MiB').waitFor();
  equal(await page.getByText(/^(Purge|Pause|Move|Retry schedule|Flow|Dead letters)/).count(), 0, 'what a stream does not have');
  await looks_right(page, 'stream');
}

async function browse_and_replay(page, api, base) {
  const enter = async (label, text) => {
    await page.getByLabel(label, { exact: true }).fill(text);
    await page.keyboard.press('Enter');
  };
  await tab(page, 'Messages');
  await shows(page, range(0, 20));
  await button(page, 'Next page').click();
  await shows(page, range(20, 20));
  await button(page, 'Newest').click();
  await shows(page, range(30, 20));
  await enter('From', 'soon');
  await page.getByRole('alert').getByText('must be an offset').waitFor();
  await enter('From', '2020-01-31 14:00');
  await shows(page, range(0, 20));
  await enter('Contains', 'm4');
  await shows(page, [4, ...range(40, 10)]);
  await looks_right(page, 'stream-messages');
  equal(await page.locator('mark').allTextContents(), Array(11).fill('m4'), 'the marks');
  await button(page, 'Message 40').click();
  await page.locator('dialog pre').getByText(`m40 ${MARKUP}`).waitFor();
  await page.keyboard.press('Escape');

  await api.call('PUT', 'queues/%2F/copies', { durable: true });
  await fill(page, 'Replay from here', { Until: '42', 'Target queue': 'copies' });
  await page.getByText('This will copy 4 messages').waitFor();
  await looks_right(page, 'dialog-replay');
  await submit(page, 'Replay 4 messages');
  await page.getByText('Copied 4 messages').waitFor();
  await visit(page, base, 'failures?tab=redrives');
  await row(page, 'replay from 2020-01-31T14:00:00.000Z to 42').getByText('completed').waitFor();
  await until('the copies', async () => (await api.call('GET', 'queues/%2F/copies')).messages === 4);
}

async function readers_and_trim(page, api, base) {
  await visit(page, base, 'queues/%2F/workers');
  await page.getByText('48 more messages from offset 2 on').waitFor();
  await looks_right(page, 'fed-queue');
  await page.locator('main p').getByRole('link', { name: 'events' }).click();
  await reached(page, 'events');
  await button(row(page, MARKUP), 'Move').click();
  await page.getByLabel('Continue at').fill('last');
  await submit(page, 'Move');
  await row(page, MARKUP).getByRole('cell', { name: '49', exact: true }).waitFor();
  await looks_right(page, 'stream-readers');
  await button(row(page, MARKUP), 'Forget').click();
  await submit(page, 'Forget');
  await row(page, MARKUP).waitFor({ state: 'detached' });
  await fill(page, 'Trim', { Before: 'next' });
  await submit(page, 'Trim');
  await page.getByText(/Erased .* The stream begins at offset/).waitFor();

  await api.call('DELETE', STREAM);
  await visit(page, base, '');
  await page.getByRole('link', { name: /there is no stream 'events'/ }).click();
  await page.getByText('Nothing feeds this queue').waitFor();
}

async function run({ browser }) {
  const broker = await Broker.make();
  try {
    const api = new Api(broker.base);
    const { page, troubles } = await open(browser, broker.base, { expect_status: (r) => [400, 404].includes(r.status()) && r.url().includes(STREAM) });
    await log_in(page, broker.base);
    await declare(page, api, broker.base);
    await browse_and_replay(page, api, broker.base);
    await readers_and_trim(page, api, broker.base);
    equal(await page.evaluate(() => globalThis.owned ?? 0), 0, 'a name ran as script');
    none(troubles);
  } finally {
    await broker.end();
  }
}

module.exports = { checks: [{ name: 'a stream is declared, read, replayed and trimmed, and its readers are moved', run }] };
