// An action on messages does what its dialog said, and reports what the broker has counted. A purge is undone with one click.
'use strict';
const amqp = require('amqplib');
const { log_in, open, visit } = require('./browser.js');
const { looks_right } = require('./questions.js');
const { until } = require('./seed.js');
const { equal, expect, none } = require('./walks.js');

const HOUR_MS = 3600000;
const JOBS = { 'x-delayed-retry-min': HOUR_MS, 'x-job-due-by': 'header:due' };
const checks = [];
const button = (within, name) => within.getByRole('button', { name });
const dialog = (page) => page.locator('dialog').last();
const counted = (page, text) => page.locator('.counts > b').getByText(text, { exact: true }).waitFor();
const said = (page, text, kind = 'done') => page.locator(`.message.${kind}`).getByText(text).waitFor();

/** A check gets a vhost of its own, and the means to fill it. */
function check(name, run, options = {}) {
  const vhost = `acts${checks.length}`;
  checks.push({ name, async run({ api, base, broker, browser }) {
    await api.call('PUT', `vhosts/${vhost}`, {});
    await api.call('PUT', `permissions/${vhost}/guest`, { configure: '.*', write: '.*', read: '.*' });
    const connection = await amqp.connect(broker.url.replace('%2F', vhost));
    const channel = await connection.createConfirmChannel();
    const matched = async (state, queue) => (await api.call('GET', `messages/${vhost}?limit=0&state=${state}&queue=${queue}`)).matched[state] ?? 0;
    async function fill(queue, n, { body = '{}', ...properties } = {}) {
      for (let i = 0; i < n; ++i) channel.sendToQueue(queue, Buffer.from(body), { persistent: true, ...properties });
      await channel.waitForConfirms();
    }
    async function kill(queue, n, properties) {
      await channel.assertQueue('failed-messages');
      await channel.assertQueue(queue, { deadLetterExchange: '', deadLetterRoutingKey: 'failed-messages' });
      const before = await matched('dead', queue);
      await fill(queue, n, properties);
      for (let i = 0; i < n; ++i) channel.reject(await until('a message', () => channel.get(queue)), false);
      await until('the dead letters', async () => await matched('dead', queue) === before + n);
    }
    const { page, troubles } = await open(browser, base, options);
    try {
      await log_in(page, base);
      await run({ api, page, vhost, channel, matched, fill, kill, show: (address) => visit(page, base, address) });
      none(troubles);
    } finally {
      await page.close();
      await connection.close();
      await api.call('DELETE', `vhosts/${vhost}`);
    }
  } });
}

/** Opens an action, and waits until the broker has counted. Returns the button that confirms it. */
async function ask(page, verb, label) {
  await button(page.locator('main'), `${verb} …`).click();
  await button(dialog(page), label).waitFor();
  return button(dialog(page), label);
}

check('an erasure by a relative time takes what was confirmed, however long its dialog was open', async ({ page, vhost, channel, fill, matched, show, api }) => {
  await channel.assertQueue('jobs', { arguments: JOBS });
  await fill('jobs', 10, { headers: { due: Date.now() + HOUR_MS } });
  await show(`failures?vhost=${vhost}&state=planned&due_before=90m`);
  await counted(page, '10 planned messages');
  await page.locator('.found .where').getByText(/due in (59m|1h).*, at .*\d\d:\d\d:\d\d/).first().waitFor();
  await button(page, 'Run now …').waitFor();
  const confirm = await ask(page, 'Erase', 'Erase 10 messages');
  for (const text of [`queue 'jobs' in vhost '${vhost}'`, 'cannot be brought back']) await dialog(page).getByText(text).waitFor();
  await looks_right(page, 'action-erase');
  await fill('jobs', 25, { headers: { due: Date.now() + 1.5 * HOUR_MS } });
  await until('the later jobs match', async () => (await api.call('GET', `messages/${vhost}?state=planned&due_before=90m&limit=0`)).matched.planned === 35);
  await confirm.click();
  await said(page, 'Erased 10 messages');
  equal(await matched('planned', 'jobs'), 25, 'the jobs that are left');
});

check('a dead letter that comes back while the dialog is open needs a new confirmation', async ({ page, vhost, channel, kill, matched, show }) => {
  await kill('work', 3);
  const held = await channel.get('failed-messages');
  await show(`failures?vhost=${vhost}&queue=work`);
  const confirm = await ask(page, 'Erase', 'Erase 2 messages');
  channel.nack(held);
  await until('the letter is back', async () => (await channel.checkQueue('failed-messages')).messageCount === 3);
  await confirm.click();
  await dialog(page).getByText('3 messages match now instead of 2').waitFor();
  equal(await matched('dead', 'work'), 3, 'the letters after the refusal');
  await button(dialog(page), 'Erase 3 messages').click();
  await said(page, 'Erased 3 messages');
}, { expect_status: (answer) => answer.status() === 412 });

check('the list of a finding follows the vhost in the top bar', async ({ page, vhost, kill, show }) => {
  await kill('work', 2);
  await show(`failures?queue=work&vhost=${vhost}`);
  await counted(page, '2 dead letters');
  await page.getByLabel('Virtual host').selectOption('/');
  await page.getByText('No message matches in vhost /').waitFor();
  equal(await button(page, 'Erase …').count(), 0, 'the actions');
});

check('a retry into a deleted queue and a replay into a missing one report that nothing has moved', async ({ page, vhost, channel, kill, fill, matched, show }) => {
  await kill('gone', 8);
  await show(`failures?vhost=${vhost}&queue=gone`);
  const retry = await ask(page, 'Retry', 'Retry 8 messages');
  await channel.deleteQueue('gone');
  await retry.click();
  await said(page, /Retried 0 of 8 messages.* does not exist/, 'caution');
  await page.locator('.list-head').getByRole('button', { name: 'Retry' }).click();
  await dialog(page).getByText('None can be taken').waitFor();
  equal(await dialog(page).getByRole('button', { name: 'Retry' }).isDisabled(), true, 'the button of a retry that has nowhere to go');
  await page.keyboard.press('Escape');
  equal(await matched('dead', 'gone'), 8, 'the letters');
  await ask(page, 'Erase', 'Erase 8 messages');
  equal(await dialog(page).getByText('does not exist').count(), 0, 'the old error in another dialog');
  await show(`timeline?vhost=${vhost}&name=gone`);
  await page.getByText('moved 0 of 8 messages').waitFor();
  equal(await page.getByText('retried 8').count(), 0, 'entries with the planned count');

  await channel.assertQueue('events', { arguments: { 'x-queue-type': 'stream' } });
  await channel.assertQueue('soon-gone');
  await fill('events', 4);
  await show(`queues/${vhost}/events`);
  await button(page.locator('.title'), 'Replay …').click();
  await dialog(page).getByLabel('Target queue').fill('missing');
  await dialog(page).getByText("Queue 'missing' does not exist").waitFor();
  expect(await button(dialog(page), 'Replay').isDisabled(), 'a replay into a missing queue is offered');
  await dialog(page).getByLabel('Target queue').fill('soon-gone');
  await button(dialog(page), 'Replay 4 messages').waitFor();
  await channel.deleteQueue('soon-gone');
  await button(dialog(page), 'Replay 4 messages').click();
  await said(page, /Copied 0 of 4 messages.* does not exist/, 'caution');
});

for (const size of ['wide', 'narrow']) {
  check(`a slow redrive shows after a reload, blocks no other, and ends with its count: ${size}`, async ({ page, vhost, kill, matched, show }) => {
    await kill('slow', 6);
    await kill('quick', 3);
    await show(`failures?vhost=${vhost}&queue=slow`);
    const confirm = await ask(page, 'Retry', 'Retry 6 messages');
    await dialog(page).getByLabel('Rate').fill('1/h');
    await dialog(page).getByText('At this rate').waitFor();
    await looks_right(page, `action-retry-${size}`);
    await confirm.click();
    await said(page, 'Started to retry 6 messages');
    await show(`failures?vhost=${vhost}&queue=quick`);
    await page.reload();
    await page.locator('.progress').getByText(/is running. It has moved 1 of 6 messages/).waitFor();
    await looks_right(page, `action-progress-${size}`);
    await (await ask(page, 'Retry', 'Retry 3 messages')).click();
    await said(page, 'Retried 3 messages');
    await button(page.locator('.progress'), 'Cancel').click();
    await button(dialog(page), 'Cancel the redrive').click();
    await page.locator('.progress').getByText(/was cancelled: user 'guest' asked for it. It has moved 1 of 6/).waitFor();
    equal([await matched('ready', 'slow'), await matched('dead', 'slow'), await matched('ready', 'quick')], [1, 5, 3], 'the messages');
    await show('failures?tab=redrives');
    await page.getByText("user 'guest' asked for it").first().waitFor();
    expect(!/cancelled\s+cancelled/.test(await page.locator('main').innerText()), 'the state is said twice');
    await show(`timeline?vhost=${vhost}&name=slow`);
    await page.locator('.audit').getByText('moved 1 of 6 messages').waitFor();
  }, { size });

  check(`each of two purges has its own Undo: ${size}`, async ({ page, api, vhost, channel, fill, matched, show }) => {
    await channel.assertQueue('jobs', { arguments: JOBS });
    for (const n of [5, 2]) {
      await fill('jobs', n);
      await channel.purgeQueue('jobs');
    }
    await show(`queues/${vhost}/jobs?tab=discarded`);
    const purge = (n) => page.locator('.removals li', { hasText: `${n} messages` });
    await purge(5).waitFor();
    await purge(2).waitFor();
    await looks_right(page, `undo-trash-${size}`);
    await button(purge(2), 'Undo').click();
    await said(page, "Restored 2 messages of queue 'jobs'");
    await purge(2).waitFor({ state: 'detached' });
    equal([await matched('ready', 'jobs'), await matched('discarded', 'jobs')], [2, 5], 'the messages after the first undo');

    await api.call('PUT', `policies/${vhost}/cap`, { pattern: 'jobs', definition: { 'max-length': 3 } });
    await show(`timeline?vhost=${vhost}&name=jobs`);
    const entry = page.locator('.audit > li', { hasText: 'purged 5 messages' });
    await entry.waitFor();
    await looks_right(page, `undo-timeline-${size}`);
    await button(entry, 'Undo').click();
    await said(page, /Restored 1 of 5 messages.* it is full/, 'caution');
    equal([await matched('ready', 'jobs'), await matched('discarded', 'jobs')], [3, 4], 'the messages after the second undo');
  }, { size });
}

check('the results of a purge and of a deletion have an Undo', async ({ page, vhost, channel, fill, matched, show }) => {
  await channel.assertQueue('jobs', { arguments: JOBS });
  await fill('jobs', 3);
  for (const verb of ['Purge', 'Delete']) {
    await show(`queues/${vhost}/jobs`);
    await (await ask(page, verb, verb)).click();
    await until('the trash is filled', async () => await matched('discarded', 'jobs') === 3);
    await button(page.locator('.messages'), 'Undo').click();
    await button(page.locator('.messages'), 'Undo').waitFor({ state: 'detached' });
    equal(await matched('ready', 'jobs'), 3, `the messages after the undo of ${verb}`);
  }
}, { expect_status: (answer) => answer.status() === 404 && answer.url().includes('/jobs') });

check('a postponement that would change nothing says so, and a lost answer is unknown', async ({ page, vhost, channel, fill, matched, show }) => {
  await channel.assertQueue('jobs', { arguments: JOBS });
  await fill('jobs', 1, { headers: { due: Date.now() + 24 * HOUR_MS } });
  await show(`queues/${vhost}/jobs?tab=planned`);
  await button(page, 'Postpone …').click();
  await dialog(page).getByText('1 planned message, whose wait already ends later').waitFor();
  expect(await button(dialog(page), 'Postpone').isDisabled(), 'the postponement is offered');
  await button(dialog(page), 'Cancel').click();
  await page.route(`**/api/messages/${vhost}/drop`, async (route) => {
    await route.fetch();
    await route.abort();
  });
  await (await ask(page, 'Erase', 'Erase 1 message')).click();
  await said(page, 'The result is unknown', 'failed');
  equal(await matched('planned', 'jobs'), 0, 'the jobs');
});

check('a search finds the id of the API and odd values, and is made again when it is repeated', async ({ page, api, vhost, kill, show }) => {
  const values = ['1234567890123456789', '12e45678', 'メンテナンス', 'Don’t “retry”', ' a  b '];
  for (const value of values) await kill('work', 1, { messageId: value, headers: { mark: value } });
  const { items } = await api.call('GET', `messages/${vhost}`);
  const search = page.getByLabel('Find a message');
  await search.fill(items[0].id);
  await search.press('Enter');
  await counted(page, '1 dead letter');
  await search.fill('12e45678');
  await search.press('Enter');
  await page.locator('.found mark').getByText('12e45678').waitFor();
  await kill('work', 1, { body: '12e45678' });
  await search.press('Enter');
  await counted(page, '2 dead letters');
  for (const [i, value] of values.entries()) {
    await show(`failures?vhost=${vhost}&header=mark`);
    await counted(page, `${values.length - i} dead letter${i === values.length - 1 ? '' : 's'}`);
    if (i === 0) await button(page, 'More filters').click();
    await page.getByLabel('Header value').fill(value);
    await page.keyboard.press('Enter');
    await page.waitForFunction(() => location.hash.includes('value='));
    await counted(page, '1 dead letter');
    await (await ask(page, 'Erase', 'Erase 1 message')).click();
    await page.getByText('No message matches').waitFor();
    const left = (await api.call('GET', `messages/${vhost}?header=mark`)).items.map((m) => m.properties.message_id);
    equal(left.toReversed(), values.slice(i + 1), `what is left after ${value}`);
  }
});

check('Back returns to the same page of a list of messages', async ({ page, vhost, kill, show }) => {
  await kill('work', 53);
  await show(`failures?vhost=${vhost}&queue=work`);
  await button(page, 'Next page').click();
  const rows = page.locator('.found tbody a');
  await until('the second page', async () => await rows.count() === 3);
  await rows.last().click();
  await page.getByRole('heading', { name: 'History', exact: true }).waitFor();
  await page.goBack();
  await page.locator('.pager').getByText('page 2').waitFor();
  await until('the second page again', async () => await rows.count() === 3);
  await page.goBack();
  await until('the first page', async () => await rows.count() === 50);
});

module.exports = { checks };
