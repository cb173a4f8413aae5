// Lists of failed messages, the actions on them, the search and the audit, in the shop of seed.js.
'use strict';
const fs = require('fs');
const amqp = require('amqplib');
const { all_match, in_shop, lines, looks_right } = require('./questions.js');
const { until } = require('./seed.js');
const { equal, expect } = require('./walks.js');

const checks = [];
const check = (name, run, options = {}) => checks.push({ name, run: ({ browser }) => in_shop(browser, options, run) });
const button = (within, name) => within.getByRole('button', { name });
const dialog = (page) => page.locator('dialog').last();
const counted = (page, text) => page.locator('.counts > b').getByText(text, { exact: true }).waitFor();
const matched = async (api, filter) => (await api.call('GET', `messages?limit=0&${filter}`)).matched;

async function act(page, verb, summary, n) {
  await button(page.locator('main'), `${verb} …`).click();
  await dialog(page).getByText(summary).waitFor();
  await button(dialog(page), `${verb} ${n} message`).click();
  await dialog(page).waitFor({ state: 'detached' });
}

/** Declares `queue` in the vhost of `url`, and fails a message there with `text` for each of the headers in `ways`. */
async function fail(url, queue, text, ways, target = { 'x-dead-letter-exchange': '', 'x-dead-letter-routing-key': 'failed' }) {
  const connection = await amqp.connect(url, { clientProperties: { connection_name: text } });
  const channel = await connection.createConfirmChannel();
  await channel.assertQueue('failed');
  await channel.assertQueue(queue, { arguments: { ...target, 'x-delayed-retry-min': 3600000, 'x-delivery-limit': 2 } });
  for (const headers of ways) {
    channel.sendToQueue(queue, Buffer.from(text), { messageId: text, correlationId: text, headers: { [text]: text } });
    const message = await until('a message', () => channel.get(queue));
    channel.publish('amq.retry', String(message.fields.deliveryTag), Buffer.alloc(0), { headers: { 'x-retry-error': text, ...headers } });
  }
  await channel.waitForConfirms();
  await connection.close();
}
const DEAD = { 'x-retry-permanent': true };

check('two causes of one queue are redriven, and no more than the dry run has counted', async ({ page, api, broker, show }) => {
  await show('queues/%2F/payments?tab=dead');
  await counted(page, '68 dead letters');
  for (const cause of ['HTTP 503', 'ReadTimeout']) await page.getByLabel(`Select ${cause}`).check();
  await counted(page, '58 dead letters');
  await looks_right(page, 'shop-queue-dead');
  await page.reload();
  await counted(page, '58 dead letters');
  await button(page, 'Retry …').click();
  await dialog(page).getByText('58 dead letters match.').waitFor();
  await looks_right(page, 'shop-retry');
  await fail(broker.url, 'payments', 'HTTP 503 from the bank: Service Unavailable (order 9999)', [DEAD]);
  await until('the late letter', async () => (await matched(api, 'state=dead&error=503')).dead === 41);
  await button(dialog(page), 'Retry 58 messages').click();
  await page.getByText("Retried 58 messages of queue 'payments'").waitFor();
  await counted(page, '1 dead letter');
  equal(await matched(api, 'state=any&stored_in=payments'), { dead: 0, ready: 58, waiting: 34 }, 'messages in payments');
  await show('queues/%2F/failed?tab=dead');
  await counted(page, '16 dead letters');
});

check('every dead letter is reached, newest first, and a slow redrive is cancelled', async ({ page, api, show }) => {
  await show('queues/%2F/failed?tab=dead');
  await counted(page, '73 dead letters');
  const names = () => lines(page.locator('.found tbody a'));
  const first = await names();
  await button(page, 'Next page').click();
  await until('the second page', async () => (await names()).length === 23);
  const { items } = await api.call('GET', 'messages?state=dead&limit=500');
  equal([...first, ...await names()], items.map((m) => m.properties.message_id), 'both pages');
  equal(first[0], 'stock-3004', 'the first row');
  await counted(page, '73 dead letters');
  await button(page, 'Previous page').click();
  await page.getByRole('link', { name: first[0] }).waitFor();

  await button(page, 'Retry …').click();
  await dialog(page).getByLabel('Rate').fill('36/h');
  await dialog(page).getByText('At this rate it takes about 2h1m').waitFor();
  await button(dialog(page), 'Retry 73 messages').click();
  await button(page.locator('.progress'), 'Cancel').click();
  await button(dialog(page), 'Cancel the redrive').click();
  await page.locator('.progress').getByText('Redrive 1 was cancelled').waitFor();
  equal((await api.call('GET', 'redrives')).map((r) => [r.state, r.rate]), [['cancelled', 0.01]], 'the redrives');
});

check('a filter is kept in the address, and one that is refused offers no action', async ({ page, show }) => {
  await show('failures');
  for (const cause of ['SMTP 421', 'KeyError']) await page.getByLabel(`Select ${cause}`).check();
  await button(page, 'Show their messages').click();
  await counted(page, '9 messages');
  await show('failures?tab=messages');
  await counted(page, '113 messages');
  await page.getByLabel('Queue', { exact: true }).fill('payments');
  await page.keyboard.press('Enter');
  await button(page, 'More filters').click();
  await page.getByLabel('Error contains').fill('gateway');
  await page.keyboard.press('Enter');
  await counted(page, '28 messages');
  await looks_right(page, 'shop-filter');
  await page.reload();
  await counted(page, '28 messages');
  await button(page, 'Remove the condition Error contains').click();
  await counted(page, '102 messages');
  for (const [wrong, reason] of [['eror=503', "'eror' is not a key"], ['age_min=soon', "'age_min' must be"], ['queue=a&queue=b', 'only once']]) {
    await show(`failures?${wrong}`);
    await page.getByRole('alert').getByText(reason).waitFor();
    equal(await page.locator('.list-head button, .found').count(), 0, `actions and rows for ${wrong}`);
  }
}, { expect_status: (answer) => answer.status() === 400 });

check('a dead-letter queue is listed and acted on by its name', async ({ page, api, show }) => {
  const { dead } = await matched(api, 'stored_in=failed');
  await show('failures?queue=failed');
  await counted(page, `${dead} dead letters`);
  await page.locator('.causes .in-queues').getByText('payments').first().waitFor();
  await button(page, 'Move to …').click();
  await dialog(page).getByLabel('To', { exact: true }).selectOption('origin');
  await button(dialog(page), `Move ${dead} messages`).waitFor();
  await button(dialog(page), 'Cancel').click();
  await act(page, 'Erase', `${dead} dead letters match.`, dead);
  await until('the queue is empty', async () => (await matched(api, 'stored_in=failed')).dead === 0);
});

check('one message, a selection and all vhosts are acted on', async ({ page, api, broker, show }) => {
  await show('failures?queue=mails');
  for (const order of [4708, 4709]) await page.getByLabel(`Select mails-${order}`).check();
  await act(page, 'Dead-letter', '2 waiting messages match.', 2);
  await until('the dead letters', async () => (await matched(api, 'queue=mails')).dead === 2);
  await page.getByRole('link', { name: 'mails-4711' }).click();
  await button(page.locator('.title'), 'Postpone …').click();
  await dialog(page).getByLabel('Postpone for').fill('5h');
  await dialog(page).getByText('No retry comes for at least 5').waitFor();
  await button(dialog(page), 'Postpone 1 message').click();
  await page.locator('.timeline').getByText(/in (4h5\dm|5h)/).waitFor();
  await act(page, 'Erase', 'cannot be brought back', 1);
  await page.getByText('This message is no longer here').waitFor();
  equal(await matched(api, 'queue=mails'), { dead: 2, ready: 0, waiting: 3 }, 'what is left of mails');

  await api.call('PUT', 'vhosts/other', {});
  await api.call('PUT', 'permissions/other/guest', { configure: '.*', write: '.*', read: '.*' });
  await fail(broker.url.replace('%2F', 'other'), 'payments', 'the gateway is away', [{}]);
  await show('failures?error=gateway&state=waiting');
  await counted(page, '11 waiting messages');
  await act(page, 'Retry', /10 match, and 10 are on their last attempt/, 11);
  equal(await matched(api, 'state=waiting'), { dead: 0, ready: 0, waiting: 27 }, 'what still waits');
});

/** Puts `n` messages into the trash of the queue sms. */
async function drop({ api, broker }, text, n) {
  const dropped = async () => (await api.call('GET', 'failures')).dropped;
  const before = await dropped();
  await fail(broker.url, 'sms', text, Array(n).fill(DEAD), {});
  await until('the dropped messages', async () => await dropped() === before + n);
}

for (const size of ['wide', 'narrow']) {
  check(`the overview leads to the trash, and a retry takes what it has counted: ${size}`, async (shop) => {
    const { page, api, show } = shop;
    await drop(shop, 'no credit', 3);
    await show('failures');
    await looks_right(page, `trash-causes-${size}`);
    await page.getByRole('link', { name: 'no credit' }).click();
    await counted(page, '3 dropped messages');
    await page.locator('.found tbody a').first().click();
    await page.locator('.timeline .dropped').waitFor();
    await looks_right(page, `trash-message-${size}`);
    await show('');
    await page.locator('.figure', { hasText: 'In the trash' }).waitFor();
    await looks_right(page, `trash-overview-${size}`);
    await page.locator('.finding.action').getByText('Dropped', { exact: true }).click();
    await counted(page, '3 dropped messages');
    await looks_right(page, `trash-queue-${size}`);
    await button(page, 'Retry …').click();
    await button(dialog(page), 'Retry 3 messages').waitFor();
    await looks_right(page, `trash-retry-${size}`);
    await drop(shop, 'late', 1);
    await button(dialog(page), 'Retry 3 messages').click();
    await page.getByText("Retried 3 messages of queue 'sms'").waitFor();
    await counted(page, '1 dropped message');
    await until('the retried messages', async () => (await api.call('GET', 'queues/%2F/sms')).messages_ready === 3);
  }, { size });
}

check('the trash is named before a deletion, and its messages are moved and dropped', async (shop) => {
  const { page, api, show } = shop;
  for (const text of ['no credit', 'bad number', 'too long']) await drop(shop, text, 1);
  await show('vhosts');
  await button(page.locator('main'), 'Delete').click();
  await dialog(page).getByText('3 in the trash').waitFor();
  await button(dialog(page), 'Cancel').click();
  await show('failures?text=credit&state=any');
  await act(page, 'Erase', '1 message in the trash matches', 1);
  await show('queues/%2F/sms?tab=trash');
  await page.locator('.found').getByLabel('Select bad number').check();
  await button(page, 'Move to …').click();
  await dialog(page).getByLabel('Target queue').fill('failed');
  await dialog(page).getByText("This will move 1 message from the trash of queue 'sms'").waitFor();
  await button(dialog(page), 'Move 1 message').click();
  await counted(page, '1 dropped message');
  const { items } = await api.call('GET', 'messages?state=dropped');
  equal(items.map((m) => m.payload), ['too long'], 'the trash');
});

check('the trash of a delayed exchange is reached from the overview', async ({ page, api, show }) => {
  await api.call('PUT', 'exchanges/%2F/later', { type: 'x-delayed-message', durable: true, arguments: { 'x-delayed-type': 'direct' } });
  await api.call('POST', 'exchanges/%2F/later/publish', { routing_key: 'k', payload: 'm', payload_encoding: 'string', properties: { headers: { 'x-delay': 1 } } });
  await page.locator('.finding.action').getByText('Dropped', { exact: true }).click();
  await counted(page, '1 dropped message');
  await looks_right(page, 'trash-delayed');
  await page.locator('.found tbody a').click();
  await page.getByText('Dropped: no route').waitFor();
  await show('exchanges/%2F/later');
  await button(page, 'Delete …').click();
  await dialog(page).getByText("This will delete the exchange 'later'").waitFor();
});

check('a purge and a deletion are undone', async ({ page, api, show }) => {
  await api.call('PUT', 'queues/%2F/reminders', { durable: true, arguments: { 'x-delayed-retry-min': 1000 } });
  for (const payload of ['a', 'b']) await api.call('POST', 'exchanges/%2F/amq.default/publish', { routing_key: 'reminders', payload, payload_encoding: 'string', properties: {} });
  for (const verb of ['Purge', 'Delete']) {
    await show('queues/%2F/reminders');
    await button(page, `${verb} …`).click();
    await dialog(page).getByText('The trash will keep them').waitFor();
    await button(dialog(page), verb).click();
    await page.getByText(new RegExp(`^${verb}d .*2 messages`)).waitFor();
    await show('queues/%2F/reminders');
    await page.getByRole('link', { name: verb === 'Purge' ? /^Discarded/ : 'Its trash' }).first().click();
    await counted(page, '2 discarded messages');
    await looks_right(page, `discarded-${verb}`);
    await button(page, 'Restore …').click();
    await button(dialog(page), 'Restore 2 messages').click();
    await page.getByText('Restored 2 messages').last().waitFor();
    await until('the restored messages', async () => (await api.call('GET', 'queues/%2F')).some((q) => q.name === 'reminders' && q.messages_ready === 2));
  }
}, { expect_status: (response) => response.status() === 404 && response.url().includes('/reminders') });

check('a search is cancelled by its button and by leaving the page', async ({ page, show }) => {
  await page.route(/\/api\/messages/, () => {});   // as from a search that takes long
  for (const leave of [() => button(page, 'Cancel').click(), () => show('queues')]) {
    await show('');
    await page.getByLabel('Find a message').fill('4711');
    await Promise.all([page.waitForRequest(/\/api\/messages/), page.keyboard.press('Enter')]);
    await Promise.all([page.waitForEvent('requestfailed', (request) => request.url().includes('/api/messages')), leave()]);
  }
});

check('the audit is filtered, shows old and new values, and remembers a deleted queue', async ({ page, api, show }) => {
  for (const length of [5, 7]) await api.call('PUT', 'policies/%2F/cap', { pattern: '^search$', definition: { 'max-length': length } });
  await api.call('DELETE', 'queues/%2F/search');
  await show('policies');
  await page.locator('.changes').getByText('max-length 5 → 7').waitFor();
  await show('queues/%2F/search');
  await page.getByText('This queue does not exist').waitFor();
  await page.locator('.changes').waitFor();
  all_match(await lines(page.locator('.changes li:not(.incident) .deed')), [/^guest deleted/, /^deploy purged 12/], 'the changes of the queue');
  await show('audit');
  await page.locator('.with-subjects').waitFor();
  await looks_right(page, 'shop-audit');
  await page.getByLabel('Action').selectOption('purge');
  await until('only the purge', async () => await page.locator('.audit > li').count() === 1);
  for (const [label, text, entries] of [['Since', '5h', 1], ['Until', '1h', 0], ['Until', '2999-01-01 12:00', 1], ['User', 'guest', 0]]) {
    await page.getByLabel(label).fill(text);
    await page.keyboard.press('Enter');
    await page.locator(entries ? '.audit > li' : 'text=No entry matches').waitFor();
  }
}, { expect_status: (answer) => answer.status() === 404 && answer.url().includes('/search') });

const ODD_TEXTS = ['<script>globalThis.hit=1</script><img src=x onerror=globalThis.hit=1>', "=cmd|' /C calc'!A0", '\x1b[31mred\x1b[0m\x07\u009b', 'abc\u202egnp.exe'];

check('odd texts stay text in every view and export', async ({ page, api, broker, show }) => {
  for (const text of ODD_TEXTS) await fail(broker.url, text, text, [{}, DEAD]);
  await until('the dead letters', async () => (await matched(api, 'state=dead')).dead === 73 + ODD_TEXTS.length);
  async function stays_text(where, wanted) {
    await page.locator(where).getByText(wanted).first().waitFor();
    const found = await page.evaluate(() => [globalThis.hit, document.querySelector('img'), /(?![\t\n])[\p{Cc}\u202a-\u202e]/u.exec(document.body.innerText)?.[0]]);
    equal(found, [null, null, null], `a script, an image or a control character in ${where}`);
  }
  for (const text of ODD_TEXTS) {
    const shown = text.replace(/[\p{Cc}\u202e]/gu, (c) => '\\u' + c.charCodeAt(0).toString(16).padStart(4, '0'));
    await api.call('PUT', `queues/%2F/${encodeURIComponent(text)}/pause`, { note: 'odd' });
    await show(`audit?name=${encodeURIComponent(text)}`);
    await stays_text('.audit', shown);
    await show('failures');
    await stays_text('.causes', shown);
    await show(`failures?queue=${encodeURIComponent(text)}&vhost=%2F`);
    await stays_text('.found', shown);
    await page.locator('.found tbody a').first().click();
    for (const line of ['.exception', '.timeline']) await stays_text(line, shown.replace(/\\u001b\[\d+m/g, ''));   // Such a line has no colour codes.
  }
  await looks_right(page, 'shop-odd-message');

  await show('failures?state=dead');
  const exported = {};
  for (const format of ['csv', 'jsonl']) {
    await button(page, 'Export …').click();
    await dialog(page).getByText('77 messages match').waitFor();
    await dialog(page).getByLabel('Format').selectOption(format);
    const [download] = await Promise.all([page.waitForEvent('download'), button(dialog(page), 'Export').click()]);
    exported[format] = fs.readFileSync(await download.path(), 'utf8');
  }
  const payloads = exported.jsonl.trim().split('\n').map((line) => JSON.parse(line).payload);
  equal([payloads.length, payloads.filter((payload) => ODD_TEXTS.includes(payload)).length], [77, ODD_TEXTS.length], 'JSON lines, and those with odd texts');
  equal(exported.csv.split('\r\n').length, 1 + 77 + 1, 'rows of the CSV file');
  expect(exported.csv.includes(`"'=cmd`) && !/(^|,)"?=/m.test(exported.csv), 'a cell starts a formula');
});

module.exports = { checks };
