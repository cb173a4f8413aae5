// Pauses, breakers, groups and flow settings on the pages.
'use strict';
const amqp = require('amqplib');
const { log_in, open, reached, visit } = require('./browser.js');
const { shoot, too_wide, violations } = require('./looks.js');
const { LONG, until } = require('./seed.js');
const { equal, expect, none } = require('./walks.js');

const checks = [];
const button = (within, name) => within.getByRole('button', { name });
const dialog = (page) => page.locator('dialog').last();
const held = (page, text) => page.locator('.held', { hasText: text });
const MARKUP = '<img src=x onerror="owned=1">/?#%';
const HERE = 'queues/%2F/flowing';
const RETRIES = { 'x-delayed-retry-min': 3600000 };
const STRICT = { ...RETRIES, 'x-group-by': 'header:key', 'x-group-order': 'strict' };

/** A check that gets a page, and the queue "flowing" with these arguments and one message for each key. */
const check = (name, args, keys, run) => checks.push({ name, async run(world) {
  const connection = await amqp.connect(world.broker.url);
  const channel = await connection.createConfirmChannel();
  await channel.assertQueue('flowing', { arguments: args });
  try {
    for (const key of keys) channel.sendToQueue('flowing', Buffer.from('m'), { headers: { key } });
    await channel.waitForConfirms();
    /** Fails the next message with an error text. */
    const fail = async (headers = {}) => {
      const message = await until('a message', () => channel.get('flowing'));
      channel.publish('amq.retry', String(message.fields.deliveryTag), Buffer.alloc(0), { headers: { 'x-retry-error': MARKUP, ...headers } });
      await channel.waitForConfirms();
    };
    const { page, troubles } = await open(world.browser, world.base, { expect_status: (answer) => answer.status() === 400 });
    await log_in(page, world.base);
    await run({ ...world, page, channel, fail, show: (address) => visit(page, world.base, address), flow: () => world.api.call('GET', `${HERE}/flow`) });
    equal(await page.evaluate(() => globalThis.owned ?? 0), 0, 'a text ran as script');
    none(troubles);
  } finally {
    await channel.deleteQueue('flowing');
    await connection.close();
  }
} });

/** Checks what the page shows now on a desktop and on a phone, as looks.js does. */
async function looks_right(page, name) {
  for (const [size, width, colorScheme] of [['narrow', 390, 'dark'], ['wide', 1280, 'light']]) {
    await page.setViewportSize({ width, height: 800 });
    await page.emulateMedia({ colorScheme });
    await page.getByRole('button', { name: 'Menu', includeHidden: true }).waitFor({ state: size === 'narrow' ? 'attached' : 'detached' });
    await page.waitForFunction(() => !document.querySelector('[aria-busy="true"]'));
    await shoot(page, `${name}-${size}-${colorScheme}`);
    none([...await too_wide(page), ...await violations(page)]);
  }
}

check('the wait of a queue is stated, and the queue is muted', {}, [], async ({ page, show, api }) => {
  const alerts = () => api.call('GET', `${HERE}/alerts`);
  await show(HERE);
  await button(page, 'State the wait …').click();
  await dialog(page).getByLabel('Longest wait').fill('90s');
  await looks_right(page, 'alerts-dialog-wait');
  await button(dialog(page), 'Apply').click();
  await page.getByText('1m30s, as stated').waitFor();
  await button(page, 'Mute …').click();
  await dialog(page).getByLabel('Duration').fill('2h');
  await button(dialog(page), 'Mute').click();
  await button(page, 'End the mute').waitFor();
  const { max_wait, muted, muted_until } = await alerts();
  equal([max_wait, muted, muted_until > 0], [90000, true, true], 'the settings');
  await looks_right(page, 'alerts-muted');
  await button(page, 'End the mute').click();
  await button(page, 'Mute …').waitFor();
  await button(page, 'State the wait …').click();
  await dialog(page).getByLabel('Longest wait').fill('');
  await button(dialog(page), 'Apply').click();
  await page.getByText('judged by what is usual').waitFor();
  equal(await alerts(), { max_wait: null, muted: false, muted_until: null, usual: null }, 'the settings');
});

check('a queue is paused with a note and an end, says so, and is resumed', {}, [], async ({ page, show, flow }) => {
  await show(`${HERE}?tab=flow`);
  await page.getByText('No flow settings').waitFor();
  equal(await page.locator('.held, .facts, .tabs >> text=Groups').count(), 0, 'parts that a plain queue does not need');
  await looks_right(page, 'flow-plain');
  await button(page, 'Pause …').click();
  await dialog(page).getByLabel('Note').fill(MARKUP);
  await dialog(page).getByLabel('Duration').fill('soon');
  await button(dialog(page), 'Pause').click();
  await dialog(page).getByText('a duration such as 30s').waitFor();
  await dialog(page).getByLabel('Duration').fill('30m');
  await looks_right(page, 'flow-dialog-pause');
  await button(dialog(page), 'Pause').click();
  await held(page, 'onerror').waitFor();
  const { pause, held: sentence } = await flow();
  equal([pause.note, pause.until - pause.since], [MARKUP, 1800000], 'the pause');
  equal(await page.locator('.held p').textContent(), sentence, 'the sentence');
  await show('queues?name=flowing');
  await page.locator('.badge', { hasText: 'paused' }).waitFor();
  await show(HERE);
  await held(page, 'paused').waitFor();
  await looks_right(page, 'flow-paused');
  await button(page, 'Resume').click();
  await held(page).waitFor({ state: 'detached' });
  equal((await flow()).paused, false, 'paused');
});

check('an open breaker is shown with its error, and is closed', { ...RETRIES, 'x-breaker-failures': 2 }, ['a', 'b', 'c'], async ({ page, show, fail, flow }) => {
  await fail();
  await fail();
  await show('queues?name=flowing');
  await page.getByText('breaker open').waitFor();
  await looks_right(page, 'flow-queues');
  await show(`${HERE}?tab=flow`);
  await page.locator('.facts').getByText(MARKUP).waitFor();
  await looks_right(page, 'flow-breaker');
  await button(held(page, 'breaker has been open'), 'Close the breaker').click();
  await button(dialog(page), 'Close them').click();
  await held(page).waitFor({ state: 'detached' });
  equal((await flow()).breaker.state, 'closed', 'the breaker');
});

check('flow settings are overridden, and a rate that is reached is named', { 'x-rate-limit': '5/s' }, ['a', 'b'], async ({ page, show, channel, flow }) => {
  await show(`${HERE}?tab=flow`);
  await page.getByRole('row', { name: 'Queue rate 5/s declared' }).waitFor();
  await button(page, 'Override').click();
  await dialog(page).getByLabel('Queue rate').fill('1/h');
  await dialog(page).getByLabel('Group rate').fill('7');
  await dialog(page).getByLabel('Isolate suspects').selectOption('false');
  await button(dialog(page), 'Apply').click();
  await dialog(page).locator('.problem', { hasText: 'group_by' }).waitFor();
  await dialog(page).getByLabel('Group by').fill('header:key');
  await looks_right(page, 'flow-dialog-override');
  await button(dialog(page), 'Apply').click();
  await page.getByRole('row', { name: 'Queue rate 1/h override 5/s 1/h' }).waitFor();
  const wanted = { group_by: 'header:key', group_rate: '7/s', isolate_suspects: false, rate: '1/h' };
  equal((await flow()).override, wanted, 'the override');
  await until('a message', () => channel.get('flowing', { noAck: true }));
  await held(page, 'rate of 1/h').getByRole('link').waitFor();
  await button(page, 'Change the override').click();
  await button(dialog(page), 'Apply').click();
  await button(page, 'Remove the override').click();
  equal((await flow()).override, wanted, 'the override after the form was sent as it was');
  await button(dialog(page), 'Remove').click();
  await page.locator('.tabs').getByText('Groups').waitFor({ state: 'detached' });
  equal((await flow()).override, {}, 'the removed override');
});

check('halted messages are found behind other waiting ones, and retried', STRICT, Array.from({ length: 61 }, (_, i) => `k${i}`), async ({ page, show, fail, api }) => {
  await fail({ 'x-retry-permanent': true });
  for (let i = 0; i < 60; ++i) await fail();
  await show('queues?name=flowing');
  await page.getByText('1 group halted').waitFor();
  await show(HERE);
  await held(page, '1 group is halted').getByRole('link', { name: 'Show halted messages' }).click();
  await page.getByRole('row', { name: /group k0.*halted/ }).waitFor();
  await looks_right(page, 'flow-halted');
  await button(page, 'Retry …').click();
  await button(dialog(page), 'Retry 1 message').click();
  await held(page).waitFor({ state: 'detached' });
  const q = await api.call('GET', HERE);
  equal([q.messages_ready, q.messages_delayed], [1, 60], 'ready and waiting messages');
});

check('planned messages are no failures, and are sent only by name', { ...RETRIES, 'x-job-due-by': 'header:key' },
  ['2000-01-01T00:00:00Z', '2100-01-01T00:00:00Z', '2100-01-02T00:00:00Z'], async ({ page, show, fail, api }) => {
    await fail();
    await show(`${HERE}?tab=planned`);
    await page.getByText('2 planned messages').waitFor();
    await looks_right(page, 'flow-planned');
    for (const [state, verb, n, ready] of [['any', 'Retry', 1, 1], ['planned', 'Run now', 2, 3]]) {
      await show(`failures?queue=flowing&state=${state}`);
      await button(page, `${verb} …`).click();
      await button(dialog(page), `${verb.split(' ')[0]} ${n} message`).click();
      await until(`${ready} are ready`, async () => (await api.call('GET', HERE)).messages_ready === ready);
    }
  });

const FAR = '2100-01-01T00:00:00Z';
check('in an outage, every page has the same numbers of waiting, held-back and planned messages', { ...RETRIES, 'x-job-due-by': 'header:key', 'x-breaker-failures': 7 },
  [...Array(9).fill('2000-01-01T00:00:00Z'), ...Array(6).fill(FAR)], async ({ page, show, channel, api }) => {
    const snooze = { 'x-retry-free': true, 'x-retry-delay': '1h' };
    const failure = (delay) => ({ 'x-retry-error': 'HTTP 503', 'x-retry-delay': delay });
    const endings = [snooze, { ...snooze, 'x-retry-error': 'locked' }, ...Array(3).fill(failure('1h')), ...Array(4).fill(failure(1))];
    const taken = [];
    while (taken.length < endings.length) taken.push(await until('a message', () => channel.get('flowing')));
    await until('a sample before the failures', async () => (await api.call('GET', `${HERE}?lengths_age=60&lengths_incr=5`)).messages_details.samples
      .filter((s) => s.sample > 0).length > 0);
    taken.forEach((m, i) => channel.publish('amq.retry', String(m.fields.deliveryTag), Buffer.alloc(0), { headers: endings[i] }));
    await channel.waitForConfirms();
    await until('the due retries', async () => (await api.call('GET', 'failures?queue=flowing')).failed_due === 4);
    const figure = (text) => page.locator('.figure', { hasText: text }).waitFor();

    await show(HERE);
    for (const text of [/^Waiting5\s*2 snoozed$/, /^Planned6$/, /^Ready4.*4 retries are held back$/s]) await figure(text);
    await page.locator('.tabs').getByRole('link', { name: 'Waiting 5', exact: true }).waitFor();
    await page.getByText('has 3 waiting, 4 held back, 0 dead').waitFor();
    await page.getByRole('img', { name: 'Messages: ready 4, unacked 0, waiting 5, planned 6', exact: true }).waitFor();
    await page.getByRole('img', { name: /^Failures per 5s: rejected 7, retries scheduled 7,/ }).waitFor();
    await looks_right(page, 'outage-queue');
    await show(`${HERE}?tab=waiting`);
    await page.getByText('5 waiting messages').waitFor();
    equal(await page.locator('.found .where', { hasText: 'snoozed' }).count(), 2, 'snoozed rows');
    await show('queues?name=flowing');
    await page.getByRole('cell', { name: '5 6 planned', exact: true }).waitFor();
    await show('failures?queue=flowing');
    await page.locator('.causes').getByRole('row', { name: /^HTTP 503 3 4 0 / }).waitFor();
    equal(await page.locator('.causes').getByText('locked').count(), 0, 'causes of snoozes');
    await page.getByText('4 retries are held back').waitFor();
    await looks_right(page, 'outage-failures');
    await page.getByRole('link', { name: '6 planned jobs' }).click();
    await reached(page, 'Planned jobs');
    await page.getByText('6 planned messages').waitFor();

    // The other queues of this broker have waiting messages too, which may come due meanwhile.
    const agrees = (what, text) => until(what, async () => {
      const { waiting } = (await api.call('GET', 'messages?state=waiting&limit=0')).matched;
      return text(waiting.toLocaleString('en-US')).isVisible();
    });
    await show('');
    await agrees('the tile', (n) => page.locator('.figure', { hasText: new RegExp(`^Waiting for a retry${n}\\s*2 snoozed$`) }));
    await agrees('the chart', (n) => page.getByRole('img', { name: new RegExp(`^Messages: .* waiting ${n}, planned`) }));
    await show('failures');
    await agrees('the failures', (n) => page.getByRole('link', { name: `${n} messages wait`, exact: true }));
  });

const BYTES = Buffer.from([0x61, 0xff]);
check('groups are listed, looked up, limited and purged, whatever their keys', STRICT,
  [LONG, ...Array(5).fill(MARKUP), ...Array(4).fill(BYTES), '..', '..', '..', LONG], async ({ page, show, fail, api }) => {
    const keys = () => page.locator('td.heading .name').allTextContents();
    const shows = (wanted) => until(`the keys ${wanted}`, async () => JSON.stringify(await keys()) === JSON.stringify(wanted));
    await fail({ 'x-retry-permanent': true });
    await show(`${HERE}?tab=groups`);
    await shows([MARKUP, 'a\ufffd', '..', LONG]);
    await button(page, `Pause or limit ${MARKUP}`).click();
    await dialog(page).getByLabel('paused').check();
    await dialog(page).getByLabel('Rate', { exact: true }).fill('3');
    await looks_right(page, 'flow-dialog-exception');
    await button(dialog(page), 'Apply').click();
    await page.getByText('paused, rate 3/s').waitFor();
    await looks_right(page, 'flow-groups');
    await button(page, 'Purge a\ufffd').click();
    await button(dialog(page), 'Purge').click();
    await page.getByText('Purged 4 messages').waitFor();
    await page.getByLabel('Filter by state').selectOption('halted');
    await shows([LONG]);
    await page.getByLabel('Look up a key').fill('..');
    await button(page, 'Purge ..').click();
    await button(dialog(page), 'Purge').click();
    await page.getByText('Purged 3 messages').waitFor();
    await page.getByLabel('Look up a key').fill('unknown');
    await page.getByRole('row', { name: 'unknown idle' }).waitFor();
    await page.getByLabel('Look up a key').fill(MARKUP);
    await button(page, `Pause or limit ${MARKUP}`).click();
    await dialog(page).getByLabel('paused').uncheck();
    await dialog(page).getByLabel('Rate', { exact: true }).fill('');
    await button(dialog(page), 'Apply').click();
    await until('the exception is gone', async () => (await api.call('GET', `${HERE}/flow`)).exceptions === 0);
  });

check('a retry rule has only flow settings, and names what it skips', {}, [], async ({ page, show, api }) => {
  await show('retries');
  await button(page, 'Add a retry rule').click();
  await dialog(page).getByLabel('Name', { exact: true }).fill('paced');
  await dialog(page).getByLabel('Pattern').fill('^flowing$');
  await dialog(page).getByLabel('show all settings').check();
  await dialog(page).getByRole('checkbox', { name: 'retries' }).uncheck();
  await dialog(page).getByRole('checkbox', { name: 'flow settings' }).check();
  await dialog(page).getByLabel('Queue rate').fill('10/s');
  await dialog(page).getByLabel('Breaker failures').fill('5');
  await looks_right(page, 'flow-dialog-rule');
  await page.getByRole('region', { name: 'Skipped queues' }).getByText('breaker_failures').waitFor();
  await button(page, 'Save the rule').click();
  await button(page, 'Change paced').click();
  await dialog(page).getByLabel('show all settings').check();
  await dialog(page).getByLabel('Max probe pause').fill('1m');
  await button(page, 'Save the rule').click();
  await page.locator('tr', { hasText: 'paced' }).getByText('Max probe pause 1m').waitFor();
  const { min, rate, breaker_failures } = await api.call('GET', 'retry-rules/%2F/paced');
  equal([min, rate, breaker_failures], [undefined, '10/s', 5], 'the rule');
  await show(`${HERE}?tab=flow`);
  await page.getByText('Skipped: breaker_failures').waitFor();
  await page.getByRole('row', { name: 'Queue rate 10/s rule' }).waitFor();
  await looks_right(page, 'flow-by-rule');
  await api.call('DELETE', 'retry-rules/%2F/paced');
});

check('a queue is protected after a preview, and the form keeps all of such a rule', {}, [], async ({ page, show, api }) => {
  const rule = 'retry-rules/%2F/protect-flowing';
  await show(HERE);
  await button(page, 'Protect').click();
  await dialog(page).getByText('is dead-lettered at once').waitFor();
  await dialog(page).getByLabel('Framework').selectOption('celery');
  await dialog(page).getByText('use_tarrymq_retries(app)').waitFor();
  await looks_right(page, 'flow-dialog-protect');
  equal((await api.call('GET', HERE)).retry_rule, null, 'the rule after a preview');
  await button(dialog(page), 'Protect').click();
  await page.getByRole('link', { name: 'protect-flowing' }).first().waitFor();
  await api.call('PUT', 'protect/%2F', { pattern: '^flowing$', job_deadline: '10m', except: ['a, b'], off: ['suspects'] });
  const before = await api.call('GET', rule);
  await show(`${HERE}?tab=flow`);
  await page.getByRole('row', { name: 'Due time from header:eta rule' }).waitFor();
  await show(`${HERE}?tab=retry`);
  await page.getByRole('row', { name: 'List of delays' }).waitFor();
  await looks_right(page, 'flow-protected-schedule');
  await show('retries?tab=rules');
  await button(page, 'Change protect-flowing').click();
  await dialog(page).getByLabel('Jitter').fill('10');
  equal(await dialog(page).getByLabel('Queue rate').count(), 0, 'fields that nobody asked for');
  await looks_right(page, 'flow-dialog-protect-rule');
  await button(page, 'Save the rule').click();
  await page.locator('tr', { hasText: '^flowing$' }).getByText('Jitter 10 %').waitFor();
  equal(await api.call('GET', rule), { ...before, jitter: 10 }, 'the rule');
  await api.call('DELETE', rule);
  await api.call('DELETE', 'queues/%2F/failed-messages');
});

check('a user who may only read sees the pause, and is told that resuming is refused', STRICT, ['a'], async ({ browser, base, api, flow }) => {
  await api.call('PUT', 'users/reader', { password: 'secret', tags: 'management' });
  await api.call('PUT', 'permissions/%2F/reader', { configure: '', write: '', read: '.*' });
  await api.call('PUT', `${HERE}/pause`, {});
  const { context, page, troubles } = await open(browser, base, { expect_status: (answer) => answer.url().endsWith('/resume') });
  await log_in(page, base, 'reader', 'secret');
  await visit(page, base, `${HERE}?tab=groups`);
  await page.getByRole('region', { name: 'Groups' }).waitFor();
  await button(held(page, 'paused'), 'Resume').click();
  expect(/refused/i.test(await page.locator('.message.failed').textContent()), 'the refusal is not named');
  equal((await flow()).paused, true, 'paused');
  await context.close();
  await api.call('DELETE', 'users/reader');
  none(troubles);
});

module.exports = { checks };
