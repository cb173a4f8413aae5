// Policies, rules, overrides and imports on the pages: what they say before messages leave, and what they must not overwrite.
'use strict';
const fs = require('fs');
const amqp = require('amqplib');
const { SIZES, log_in, open, visit } = require('./browser.js');
const { looks_right } = require('./questions.js');
const { Api, until } = require('./seed.js');
const { equal, expect, none } = require('./walks.js');

const LONG = '1234567890123456789';
const checks = [];
const button = (within, name) => within.getByRole('button', { name });

/** Gives a check a vhost of its own, which is chosen in the top bar. `at` is a path of the API, in which @ is that vhost. */
function check(name, run, size = 'wide') {
  const vhost = `limits${checks.length}`;
  checks.push({ name, async run({ api, base, broker, browser }) {
    const call = (method, at, body) => api.call(method, at.replace('@', vhost), body);
    await call('PUT', 'vhosts/@');
    await call('PUT', 'permissions/@/guest', { configure: '.*', write: '.*', read: '.*' });
    const connection = await amqp.connect(broker.url.replace('%2F', vhost));
    const channel = await connection.createConfirmChannel();
    const { context, page, troubles } = await open(browser, base, { size, expect_status: (answer) => answer.status() < 500 });
    await context.addInitScript((chosen) => sessionStorage.setItem('tarrymq.vhost', chosen), vhost);
    const ready = async (queue) => (await channel.checkQueue(queue)).messageCount;
    const holds = (queue, n) => until(`${queue} holds ${n}`, async () => (await call('GET', `queues/@/${queue}`)).messages_ready === n);
    const fill = async (queue, n, args = {}) => {
      const { messageCount } = await channel.assertQueue(queue, { arguments: args });
      for (let i = 0; i < n; ++i) channel.sendToQueue(queue, Buffer.from('m'));
      await channel.waitForConfirms();
      await holds(queue, messageCount + n);
    };
    const raw = async (at, options) => (await fetch(`${base}/api/${at.replace('@', vhost)}`, { ...options, headers: { authorization: api.authorization } })).text();
    try {
      await log_in(page, base);
      await run({ page, dialog: page.locator('dialog'), vhost, base, call, raw, channel, fill, ready, holds, show: (at) => visit(page, base, at.replace('@', vhost)) });
      none(troubles);
    } finally {
      await context.close();
      await connection.close();
      await call('DELETE', 'vhosts/@');
    }
  } });
}

async function fill_policy(dialog, name, pattern, key, value) {
  for (const [label, text] of [['Name', name], ['Pattern', pattern], ['Name 1', key], ['Value 1', value]]) await dialog.getByLabel(label, { exact: true }).fill(text);
}

const entries = (call, kind) => call('GET', `audit?vhost=@&kind=${kind}`).then((answer) => (answer.items ?? answer).map((entry) => entry.text));

for (const [noun, tab, kind, size] of [['policy', '', 'policies', 'wide'], ['operator policy', '?tab=operator', 'operator-policies', 'narrow']]) {
  check(`a new ${noun} says which messages leave and where to, and removes no more`, async ({ page, dialog, vhost, call, fill, ready, show }) => {
    await fill('jobs', 100);
    await fill('jobs.kept', 13, { 'x-delayed-retry-min': 1000 });
    await fill('dead', 0);
    await fill('jobs.routed', 12, { 'x-dead-letter-exchange': '', 'x-dead-letter-routing-key': 'dead' });
    await show(`policies${tab}`);
    await button(page, /^Add an? /).click();
    await fill_policy(dialog, 'cap', '', 'max-length', '10');
    await page.keyboard.press('Enter');
    expect(await button(dialog, 'Apply').isDisabled(), 'a policy without a pattern can be applied');
    await dialog.getByLabel('Pattern').fill('^jobs');
    await dialog.getByText(`This will create the ${noun} 'cap' in vhost '${vhost}'.`).waitFor();
    for (const text of [/'jobs' gives up 90 of its 100 .*lost for good/, /'jobs.kept' gives up 3 of its 13 .*goes to the trash/,
      /'jobs.routed' gives up 2 of its 12 .*to the queue 'dead'/, 'give up 95 messages in all, and 90 of them cannot come back', 'applies to 3 queues: jobs, jobs.kept, jobs.routed'])
      await dialog.getByText(text).waitFor();
    if (size === 'narrow') {
      await page.setViewportSize({ ...SIZES.narrow, height: 500 });   // as with a keyboard on the screen
      await dialog.getByLabel('Name', { exact: true }).press('Enter');
      await until('the warning is in view', async () => (await dialog.locator('.caution').first().boundingBox()).y < 400);
      equal(await call('GET', `${kind}/@`), [], 'the policies while the warning was out of view');
      await page.setViewportSize(SIZES.narrow);
    }
    await dialog.locator('.dry-run').scrollIntoViewIfNeeded();
    await looks_right(page, `dry-run-${kind}`);

    await fill('jobs', 5);
    await button(dialog, 'Apply').click();
    await dialog.getByText('100 messages would now be affected instead of 95').waitFor();
    equal([await ready('jobs'), await call('GET', `${kind}/@`)], [105, []], 'the broker after the refusal');
    await dialog.getByText('gives up 95 of its 105').waitFor();
    await button(dialog, 'Apply').click();
    await page.getByText('This has removed 100 messages.').waitFor();
    await until('the dead letters', async () => await ready('dead') === 2 && await ready('jobs') === 10);
    await until('the trash', async () => (await call('GET', 'queues/@/jobs.kept')).discarded_messages === 3);
    equal(await entries(call, noun.replace(' ', '_')), [`created the ${noun}, which removed 100 messages`], 'the record');
    await show('timeline');
    await page.getByText('which removed 100 messages').waitFor();
  }, size);
}

check('removing a policy names the one that takes over, and what that removes', async ({ page, dialog, call, fill, holds, show }) => {
  await call('PUT', 'policies/@/roomy', { pattern: '^jobs$', priority: 1, definition: { 'max-length': 1000 } });
  await call('PUT', 'policies/@/tight', { pattern: '.*', definition: { 'max-length': 1 } });
  await fill('jobs', 20);
  await show('policies');
  await button(page, 'Remove roomy').click();
  await dialog.getByText("The policy 'tight' takes over 1 queue: jobs.").waitFor();
  await dialog.getByText('gives up 19 of its 20').waitFor();
  await button(dialog, 'Remove').click();
  await page.getByText('This has removed 19 messages.').waitFor();
  await holds('jobs', 1);
  await button(page, 'Undo').click();
  await until('the policy is back', async () => (await call('GET', 'queues/@/jobs')).policy === 'roomy');
});

check('adding a policy or a rule never replaces one, and their stale forms overwrite nothing', async ({ page, dialog, call, show }) => {
  const policy = (definition) => ({ pattern: '^a', 'apply-to': 'queues', definition });
  for (const [address, at, first, second, label] of [
    ['policies', 'policies/@/one', policy({ 'max-length': 5 }), policy({ 'max-length': 6 }), 'Value 1'],
    ['policies?tab=operator', 'operator-policies/@/one', policy({ 'max-length': 5 }), policy({ 'max-length': 6 }), 'Value 1'],
    ['retries', 'retry-rules/@/one', { pattern: '^a', min: 5 }, { pattern: '^a', min: 6 }, 'First delay']]) {
    await show(address);
    await button(page, /^Add an? /).click();
    if (address === 'retries') for (const field of ['Name', 'Pattern']) await dialog.getByLabel(field, { exact: true }).fill('one');
    else await fill_policy(dialog, ' one ', '^b', 'max-length', '9');
    await dialog.getByText('This will create').waitFor();
    await call('PUT', at, first);
    let stored = await call('GET', at);
    await button(dialog, /Apply|Save/).click();
    await dialog.getByText('exists already').waitFor();
    equal(await call('GET', at), stored, `${at} after an addition`);
    await page.keyboard.press('Escape');

    await button(page, 'Change one').click();
    await dialog.getByText('This will change').waitFor();
    await call('PUT', at, second);
    stored = await call('GET', at);
    await dialog.getByLabel(label, { exact: true }).fill('7');
    await button(dialog, /Apply|Save/).click();
    await dialog.getByText('was changed in the meantime').first().waitFor();
    equal(await call('GET', at), stored, `${at} after a stale form`);
    await page.keyboard.press('Escape');
  }
});

check('a stale form overwrites no override', async ({ page, dialog, call, fill, show }) => {
  await fill('jobs', 0, { 'x-delayed-retry-min': 1000, 'x-rate-limit': '9/s' });
  for (const [tab, label, other] of [['retry', 'First delay', { min: 5000 }], ['flow', 'Queue rate', { rate: '5/s' }]]) {
    await show(`queues/@/jobs?tab=${tab}`);
    await button(page, 'Override …').click();
    await dialog.getByLabel(label).waitFor();
    await call('PUT', `queues/@/jobs/${tab}`, other);
    await dialog.getByLabel(label).fill('7');
    await button(dialog, 'Apply').click();
    await dialog.getByText('was changed in the meantime').first().waitFor();
    equal((await call('GET', `queues/@/jobs/${tab}`)).override, other, `the ${tab} override`);
    await page.keyboard.press('Escape');
  }
});

check('the suggested cap cuts no list of delays, and a typed one is named with its place', async ({ page, dialog, call, fill, show }) => {
  await fill('jobs', 0);
  await show('retries');
  await button(page, 'Add a retry rule').click();
  for (const field of ['Name', 'Pattern']) await dialog.getByLabel(field, { exact: true }).fill('jobs');
  await dialog.getByLabel('show all settings').check();
  await dialog.getByLabel('List of delays').fill('40s, 2m, 1h');
  await button(dialog, 'Save the rule').click();
  await button(page, 'Change jobs').click();
  equal((await call('GET', 'queues/@/jobs/retry')).schedule, [40000, 120000, 3600000], 'the schedule');
  await dialog.getByLabel('show all settings').check();
  await dialog.getByLabel('Max delay').fill('5m');
  await dialog.getByText("The rule's max of 5m cuts its delay of 1h.").waitFor();
  await dialog.locator('.dry-run').scrollIntoViewIfNeeded();
  await looks_right(page, 'dry-run-rule');
  await button(dialog, 'Save the rule').click();
  await dialog.waitFor({ state: 'detached' });
  await show('queues/@/jobs?tab=retry');
  await page.getByText("Set a higher max in retry rule 'jobs'.").waitFor();
});

check('a queue shows only the limits that are in force, with their sources', async ({ page, call, fill, show }) => {
  await call('PUT', 'operator-policies/@/roof', { pattern: '.*', 'apply-to': 'queues', definition: { 'max-length': 50, expires: 3600000 } });
  await call('PUT', 'policies/@/life', { pattern: '.*', definition: { 'message-ttl': 95400000 } });
  await fill('jobs', 0, { 'x-max-length': 5 });
  await show('queues/@/jobs');
  const rows = page.getByRole('region', { name: 'All settings' }).locator('tr');
  for (const text of [/^max-length\s*5\s*the arguments/, /^max-length\s*50\s*operator policy roof.*no effect/, /^expires\s*1h\s*operator policy roof/, /^message-ttl\s*1d2h30m\s*policy life/])
    await rows.filter({ hasText: text }).waitFor();
  expect(!/max-length\s*50/.test(await page.locator('.facts').first().innerText()), 'the details show a limit that is not in force');
  await call('PUT', 'operator-policies/@/roof', { pattern: '.*', 'apply-to': 'streams', definition: { 'max-length-bytes': 50 * 2 ** 20 } });
  await call('PUT', 'queues/@/log', { durable: true, arguments: { 'x-queue-type': 'stream', 'x-max-length-bytes': 5 * 2 ** 20 } });
  await show('queues/@/log');
  await page.locator('.facts').getByText('5.0 MiB', { exact: true }).waitFor();
});

check('the forms of policies, rules and pauses keep what was typed or stored', async ({ page, dialog, call, raw, fill, show }) => {
  const name = 'メンテ “Müller’s” a/b', pattern = ' ^заказ ’ ';
  await show('policies');
  await button(page, 'Add a policy').click();
  await fill_policy(dialog, name, pattern, 'max-length-bytes', LONG);
  await button(dialog, 'Apply').click();
  await button(page, `Change ${name}`).click();
  await dialog.getByLabel('Priority').fill('3');
  await button(dialog, 'Apply').click();
  await page.getByText(/Changed the policy /).waitFor();
  await page.locator('tr', { hasText: LONG }).waitFor();
  const text = await raw(`policies/@/${encodeURIComponent(name)}`);
  expect(text.includes(`"max-length-bytes":${LONG}`), text);
  equal([JSON.parse(text).pattern, JSON.parse(text).priority], [pattern, 3], 'the policy');

  await call('PUT', 'retry-rules/@/odd', { pattern, min: 1005, max: 95400000, max_age: 95400001, dead_letter_queue: ` ${name} `, except: [` ${name}`],
    group_by: 'header:ключ', job_deadline: 61001, isolate_suspects: false });
  const rule = await call('GET', 'retry-rules/@/odd');
  await show('retries');
  await button(page, 'Change odd').click();
  equal(await dialog.getByLabel('Max delay').inputValue(), '1d2h30m', 'a stored duration');
  await dialog.getByLabel('Max redeliveries').fill('4');
  await button(dialog, 'Save the rule').and(page.locator('[aria-disabled=false]')).waitFor();
  equal(await dialog.getByText(/changes from|loses/).count(), 0, 'changes of untouched fields');
  await button(dialog, 'Save the rule').click();
  await dialog.waitFor({ state: 'detached' });
  equal(await call('GET', 'retry-rules/@/odd'), Object.fromEntries(Object.entries({ ...rule, limit: 4 }).sort(([a], [b]) => (a < b ? -1 : 1))), 'the rule');

  await fill('jobs', 0);
  await show('queues/@/jobs');
  await button(page, 'Pause …').click();
  await dialog.getByLabel('Note').fill(` ${name} ${LONG} `);
  await dialog.getByLabel('Duration').fill('1d2h30m');
  await button(dialog, 'Pause').click();
  await dialog.waitFor({ state: 'detached' });
  const { pause } = await call('GET', 'queues/@/jobs/flow');
  equal([pause.note, pause.until - pause.since], [` ${name} ${LONG} `, 95400000], 'the pause');
});

async function exported(page) {
  const [download] = await Promise.all([page.waitForEvent('download'), button(page, 'Export').click()]);
  return fs.readFileSync(await download.path());
}
const choose = (page, buffer) => page.getByLabel('Definitions file').setInputFiles({ name: 'old.json', mimeType: 'application/json', buffer });

check('an export has the bytes of the broker, so a binding with a long number routes after its import', async ({ page, dialog, call, raw, fill, holds, show }) => {
  await fill('jobs', 0);
  await raw('bindings/@/e/amq.headers/q/jobs', { method: 'POST', body: `{"routing_key":"","arguments":{"id":${LONG}}}` });
  await show('');
  const file = await exported(page);
  expect(file.equals(Buffer.from(await raw('definitions'))) && file.includes(LONG), 'the file is not what the broker has sent');
  await call('DELETE', 'queues/@/jobs');
  await choose(page, file);
  await button(dialog, 'Import').click();
  await page.getByText('Imported the definitions.').waitFor();
  await raw('exchanges/@/amq.headers/publish', { method: 'POST', body: `{"routing_key":"","payload":"m","payload_encoding":"string","properties":{"headers":{"id":${LONG}}}}` });
  await holds('jobs', 1);
});

check('the import of an older export says what comes back and what leaves, and does no more', async ({ page, dialog, vhost, base, call, fill, ready, holds, show }) => {
  const rights = (read) => call('PUT', 'permissions/@/former', { configure: '', write: '', read });
  await call('PUT', 'users/former', { password: 'old', tags: 'management' });
  await rights('.*');
  await call('PUT', 'parameters/shovel/@/mover', { value: { 'src-uri': `amqp:///${vhost}`, 'src-queue': 'from', 'dest-uri': `amqp:///${vhost}`, 'dest-queue': 'to' } });
  await call('PUT', 'policies/@/cap', { pattern: '^jobs$', definition: { 'max-length': 1 } });
  await show('');
  const old = JSON.parse(await exported(page));
  const own = (section) => old[section].filter((one) => one.vhost === vhost || one.name === 'former');
  const file = Buffer.from(JSON.stringify({ ...Object.fromEntries(['users', 'permissions', 'parameters', 'policies'].map((section) => [section, own(section)])),
    queues: Array.from({ length: 40 }, (_, i) => ({ vhost, name: `new${i}`, durable: true })) }));
  await call('PUT', 'users/former', { password: 'new', tags: 'management' });
  await rights('^mine');
  for (const at of ['parameters/shovel/@/mover', 'policies/@/cap']) await call('DELETE', at);
  await fill('jobs', 20);

  await choose(page, file);
  for (const text of ["change user 'former': another password_hash", /change permissions of user 'former'.*read "\.\*" instead of "\^mine"/, "create shovel 'mover'",
    /'jobs' in vhost .* gives up 19 of its 20 .*lost for good/, 'It will create 30 more objects of the section queues.'])
    await dialog.getByText(text).waitFor();
  await looks_right(page, 'dry-run-import');
  await call('PUT', 'policies/@/cap', { pattern: '^other$', definition: { 'max-length': 7 } });
  await button(dialog, 'Import').click();
  await dialog.getByText('has changed since the preview').waitFor();
  equal([await ready('jobs'), (await new Api(base, 'former', 'new').call('GET', 'whoami')).name], [20, 'former'], 'the broker after the refusal');
  await dialog.getByText("change policy 'cap'").waitFor();
  await button(dialog, 'Import').click();
  await page.getByText('This has removed 19 messages.').waitFor();
  await holds('jobs', 1);
  await new Api(base, 'former', 'old').call('GET', 'whoami');
  await call('DELETE', 'users/former');
});

module.exports = { checks };
