// Retry rules on the pages, and retries for a queue that was declared without them.
'use strict';
const { log_in, open, visit } = require('./browser.js');
const { until } = require('./seed.js');
const { equal, expect, none } = require('./walks.js');

const checks = [];
const check = (name, run) => checks.push({ name, run });
const button = (within, name) => within.getByRole('button', { name });
const top_dialog = (page) => page.locator('dialog').last();
const listed = (page, title) => top_dialog(page).getByRole('region', { name: title }).locator('li').allTextContents();
const MARKUP = '<img src=x onerror="owned=1">';

async function page_of({ browser, base }, user, options) {
  const opened = await open(browser, base, options);
  await log_in(opened.page, base, user, 'secret');
  return opened;
}

check('a retry rule is reviewed in a dry run, saved, changed and removed', async (world) => {
  const { api, base } = world;
  const queues = { [`old.${MARKUP}`]: {}, 'old.lost': { 'x-dead-letter-exchange': MARKUP }, 'old.unique': { 'x-message-deduplication': true } };
  for (const [name, args] of Object.entries(queues)) await api.call('PUT', `queues/%2F/${encodeURIComponent(name)}`, { arguments: args });
  const stored = async () => (await api.call('GET', 'retry-rules')).find((rule) => rule.name === MARKUP);
  const { page, troubles } = await page_of(world, 'maker', { expect_status: (r) => r.status() === 400 });
  await visit(page, base, 'retries');
  await button(page, 'Add a retry rule').click();
  const form = page.locator('dialog').first();
  await form.getByLabel('Name', { exact: true }).fill(MARKUP);
  await form.getByLabel('Pattern').fill('(');
  await form.locator('.schedule').waitFor();
  await form.locator('.problem', { hasText: 'pattern' }).waitFor();
  await form.getByLabel('Pattern').fill('^old\\.');
  await form.getByLabel('First delay').fill('7s');
  await form.locator('.schedule').getByText('14s', { exact: true }).waitFor();
  await top_dialog(page).getByText('The rule covers 2 queues').waitFor();
  equal(await listed(page, 'Covered queues'), [`old.${MARKUP}`, 'old.lost'], 'covered queues');
  equal(await listed(page, 'Without a dead-letter exchange'), [`old.${MARKUP}`], 'queues that drop messages');
  equal(await listed(page, 'Dead letters reach no queue'), [`old.lost: its dead-letter exchange '${MARKUP}' does not exist`], 'missing exchanges');
  expect(/^old\.unique: .*deduplication/.test(await listed(page, 'Skipped queues')), 'the skipped queue is not named with its reason');
  equal(await stored(), undefined, 'the rule after a dry run');
  await button(page, 'Save the rule').click();
  await button(page, `Change ${MARKUP}`).click();
  equal(await form.getByLabel('Max delay').inputValue(), '5m', 'a stored duration');
  equal(await page.locator('.message.done').count(), 0, 'old messages over the dialog');
  await form.getByLabel('Max redeliveries').fill('0');
  await top_dialog(page).getByText('This will change the retry rule').waitFor();
  await button(page, 'Save the rule').click();
  await page.locator('tr', { hasText: MARKUP }).getByText('Max redeliveries 0').waitFor();
  const { pattern, min, multiplier, max, limit } = await stored();
  equal([pattern, min, multiplier, max, limit], ['^old\\.', 7000, 2, 300000, 0], 'the saved rule');

  await visit(page, base, 'queues/%2F/old.lost?tab=retry');
  await page.getByRole('row', { name: 'First delay 7s rule 7s' }).waitFor();
  await page.getByRole('link', { name: MARKUP }).click();
  await button(page, `Remove ${MARKUP}`).click();
  await button(top_dialog(page), 'Remove').click();
  await page.getByText('Removed the retry rule').waitFor();
  equal(await stored(), undefined, 'the removed rule');
  equal(await page.evaluate(() => globalThis.owned ?? 0), 0, 'a name ran as script');
  for (const name of Object.keys(queues)) await api.call('DELETE', `queues/%2F/${encodeURIComponent(name)}`);
  none(troubles);
});

check('a rule and an override get a dead-letter queue, and the dry run names what a rule loses', async (world) => {
  const { api, base } = world;
  await api.call('PUT', 'queues/%2F/kept', { arguments: { 'x-group-id': 'mine' } });
  await api.call('PUT', 'retry-rules/%2F/keeper', { pattern: '^kept$', min: 1000, jitter: 5 });
  const { page, troubles } = await page_of(world, 'maker');
  await visit(page, base, 'retries?tab=rules');
  await button(page, 'Change keeper').click();
  await top_dialog(page).getByLabel('Dead-letter queue').fill('kept.dead');
  await top_dialog(page).getByLabel('Jitter').fill('');
  await page.getByText('The rule loses jitter 5.').waitFor();
  await button(page, 'Save the rule').click();
  await page.getByText('Dead-letter queue kept.dead').waitFor();
  await visit(page, base, 'queues/%2F/kept');
  await page.getByText('did you mean x-group-by?').waitFor();
  await visit(page, base, 'queues/%2F/kept?tab=dead');
  await page.getByText('Dead letters go to kept.dead').waitFor();
  await visit(page, base, 'queues/%2F/kept?tab=retry');
  await button(page, 'Override').click();
  await top_dialog(page).getByLabel('Dead-letter queue').fill('kept.own');
  await button(top_dialog(page), 'Apply').click();
  await page.getByRole('row', { name: 'Dead-letter queue kept.own override' }).waitFor();
  await page.close();
  await api.call('DELETE', 'retry-rules/%2F/keeper');
  for (const name of ['kept', 'kept.dead', 'kept.own']) await api.call('DELETE', `queues/%2F/${name}`);
  none(troubles);
});

check('the dry run of a retry rule draws only a few of many names', async (world) => {
  const { page, troubles } = await page_of(world, 'maker');
  const names = Array.from({ length: 50000 }, (_, i) => `tenant.${i}`);
  await page.route(/\/api\/dry-run\/retry-rules\/%2F\/legacy$/, async (route) => {
    const response = await route.fetch();
    await route.fulfill({ response, json: { ...await response.json(), queue_names: names,
      asking_for_no_limit: 300, queue_names_asking_for_no_limit: ['later'],
      dead_lettering_to_themselves: 1, queue_names_dead_lettering_to_themselves: ['loop'] } });
  });
  await visit(page, world.base, 'retries?tab=rules');
  await button(page, 'covered by legacy').click();
  const covered = page.getByRole('region', { name: 'Covered queues' });
  await covered.getByText('and 49,995 more').waitFor();
  await button(covered, 'Show more').click();
  await covered.getByText('and 49,895 more').waitFor();
  await covered.getByLabel('Filter').fill('.49999');
  await covered.getByText('tenant.49999').waitFor();
  equal(await covered.locator('li').count(), 1, 'names that match the filter');
  await page.getByRole('region', { name: 'Asked for no delivery limit' }).getByText('Asked for no delivery limit: 300').waitFor();
  await page.getByRole('region', { name: 'Their own dead-letter target' }).getByText('loop', { exact: true }).waitFor();
  none(troubles);
});

check('a user without the tag policymaker sees retry rules but cannot change them', async (world) => {
  const { page, troubles } = await page_of(world, 'watcher');
  await visit(page, world.base, 'retries?tab=rules');
  await button(page, 'skipped by legacy').click();
  await top_dialog(page).getByText('deduplication').waitFor();
  equal(await button(page, /Add a retry rule|Change|Remove|covered by/).count(), 0, 'buttons');
  await page.keyboard.press('Escape');
  await visit(page, world.base, 'queues/%2F/legacy.unique?tab=retry');
  await page.getByText(/This queue cannot have retries: .*deduplication/).waitFor();
  equal(await button(page, 'Turn retries on').count(), 0, 'buttons on a queue that cannot have retries');
  none(troubles);
});

check('a list of delays replaces the first delay, and a cap that defeats it is named', async (world) => {
  const here = 'queues/%2F/capped';
  await world.api.call('PUT', here, { arguments: { 'x-delayed-retry-min': 500, 'x-delayed-retry-max': 3000 } });
  const { page, troubles } = await page_of(world, 'watcher');
  await visit(page, world.base, `${here}?tab=retry`);
  await button(page, 'Override').click();
  await top_dialog(page).getByLabel('First delay').fill('1h');
  await top_dialog(page).getByLabel('List of delays').fill('1s, 1m');
  await top_dialog(page).getByText('At most 3 deliveries, the last one at least 4s after the first').waitFor();
  await button(top_dialog(page), 'Apply').click();
  await page.getByText("The cap of 3s from the queue's arguments cuts the delay of 1m").waitFor();
  await page.getByRole('row', { name: 'List of delays 1s, 1m override' }).waitFor();
  await world.api.call('DELETE', here);
  none(troubles);
});

check('retries are turned on and off for a queue, and what waits stays visible', async (world) => {
  const { api, base } = world;
  const here = 'queues/%2F/as-it-is';
  await api.call('PUT', here, { durable: true });
  await api.call('PUT', 'policies/%2F/as-it-is', { pattern: '^as-it-is$', definition: { 'delivery-limit': 3 } });
  const { page, troubles } = await page_of(world, 'watcher');
  await visit(page, base, `${here}?tab=retry`);
  await button(page, 'Turn retries on').click();
  await top_dialog(page).getByText('has no dead-letter exchange').waitFor();
  await top_dialog(page).getByLabel('First delay').fill('1h');
  await top_dialog(page).getByLabel('Max delay').fill('');
  await top_dialog(page).getByText('At most 4 deliveries, the last one at least 7h after the first; then the message is dropped').waitFor();
  await button(top_dialog(page), 'Turn on').click();
  await page.getByRole('row', { name: 'First delay 1h override' }).waitFor();
  await page.getByRole('row', { name: 'Max redeliveries 3 policy' }).waitFor();
  await api.call('POST', 'exchanges/%2F/amq.default/publish', { routing_key: 'as-it-is', payload: 'm', payload_encoding: 'string', properties: {} });
  await api.call('POST', `${here}/get`, { count: 1, ackmode: 'reject_requeue_true', encoding: 'auto' });
  await until('the message waits', async () => (await api.call('GET', here)).messages_delayed === 1);
  await visit(page, base, here);
  await page.locator('.badges').getByText('retries').waitFor();

  await visit(page, base, `${here}?tab=retry`);
  await button(page, 'Turn retries off').click();
  await button(top_dialog(page), 'Turn off').click();
  await page.getByText('1 message is still waiting').waitFor();
  await page.locator('.tabs').getByRole('link', { name: 'Waiting' }).click();
  await page.locator('.found tbody tr').waitFor();
  await button(page, 'Retry …').click();
  await button(top_dialog(page), 'Retry 1 message').click();
  await page.getByText('No messages are waiting. Retries are off').waitFor();
  await page.close();
  await api.call('DELETE', here);
  await api.call('DELETE', 'policies/%2F/as-it-is');
  none(troubles);
});

check('a queue shows each setting with its source, and a policy that takes its retries asks first', async (world) => {
  const { api, base } = world;
  await api.call('PUT', 'queues/%2F/sourced', { arguments: { 'x-max-length': 5 } });
  await api.call('PUT', 'policies/%2F/sourced', { pattern: '^sourced', definition: { protect: true, 'max-length': 9 } });
  const { page, troubles } = await page_of(world, 'maker');
  await visit(page, base, 'queues/%2F/sourced');
  const rows = page.getByRole('region', { name: 'All settings' }).locator('tr');
  await rows.filter({ hasText: /^breaker_failures\s*5\s*policy sourced/ }).waitFor();
  await rows.filter({ hasText: /^max-length\s*5\s*the arguments/ }).waitFor();
  await rows.filter({ hasText: /^max-length\s*9\s*policy sourced.*no effect/ }).waitFor();
  await visit(page, base, 'policies');
  await button(page, 'Change sourced').click();
  await top_dialog(page).getByLabel('Value 2', { exact: true }).fill('false');
  await top_dialog(page).getByText(/This takes .*retries.* from 1 queue: sourced/).waitFor();
  equal((await api.call('GET', 'queues/%2F/sourced/settings')).retries, true, 'retries before the confirmation');
  await button(top_dialog(page), 'Apply').click();
  await page.getByText(/Changed the policy /).waitFor();
  equal((await api.call('GET', 'queues/%2F/sourced/settings')).retries, false, 'retries after it');
  await page.close();
  await api.call('DELETE', 'policies/%2F/sourced');
  await api.call('DELETE', 'queues/%2F/sourced');
  none(troubles);
});

check('the form of a rule keeps and changes its type', async (world) => {
  const { api, base } = world;
  const { page, troubles } = await page_of(world, 'maker');
  await api.call('PUT', 'queues/%2F/typed.q', { durable: true, arguments: { 'x-queue-type': 'quorum' } });
  await api.call('PUT', 'retry-rules/%2F/typed', { pattern: '^typed', 'apply-to': 'quorum_queues', type: 'failed', min: 1000 });
  await visit(page, base, 'retries?tab=rules');
  await button(page, 'Change typed').click();
  equal(await top_dialog(page).getByLabel('Type').inputValue(), 'failed', 'the stored type');
  await top_dialog(page).getByLabel('Type').selectOption('all');
  await button(page, 'Save the rule').click();
  await page.locator('tr', { hasText: 'Apply to quorum queues' }).getByText('Type all').waitFor();
  await page.close();
  await api.call('DELETE', 'retry-rules/%2F/typed');
  await api.call('DELETE', 'queues/%2F/typed.q');
  none(troubles);
});

module.exports = { checks };
