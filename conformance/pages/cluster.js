// The page of the cluster. The broker is a single node, so the browser gets a cluster's answers from the test.
'use strict';
const { log_in, open, visit } = require('./browser.js');
const { shoot, too_wide, violations } = require('./looks.js');
const { equal, none } = require('./walks.js');

const checks = [];
const check = (name, run) => checks.push({ name, run });
const MARKUP = '<img src=x onerror="owned=1">';

const member = (name, more) => ({ name, running: true, role: 'follower', in_sync: true, address: `${name}.example.org:25672`, version: '1.2.3',
  format_min: 1, format_max: 1, connected: true, lag_bytes: 0, lag_ms: 0, copied_bytes: 0, bytes_to_copy: 0, trouble: '', ...more });
const STATUS = { clustered: true, cluster: 'shop', node: 'mq1', role: 'leader', epoch: 7, leader: 'mq1', min_in_sync: 2, format: 1, confirming: true,
  waiting_for: '', coordinator_reachable: true, coordinator_error: '', lease_age_ms: 800, leader_changes: 1, members: [
    member('mq1', { role: 'leader', connected: false }),
    member('mq2', { lag_bytes: 4096, lag_ms: 3 }),
    member('mq3', { in_sync: false, copied_bytes: 2 ** 30, bytes_to_copy: 2 ** 32 }),
    member('mq4', { in_sync: false, running: false, connected: false, role: 'waiting', trouble: MARKUP })] };

async function cluster_page({ browser, base }, user, status, options) {
  const opened = await open(browser, base, options);
  await opened.page.route('**/api/cluster', (route) => route.fulfill({ json: status }));
  await log_in(opened.page, base, user, user === 'guest' ? 'guest' : 'secret');
  await visit(opened.page, base, 'cluster');
  await opened.page.locator('tbody tr').first().waitFor();
  return opened;
}

check('the cluster page explains a single node', async ({ browser, base }) => {
  const { page, troubles } = await open(browser, base);
  await log_in(page, base);
  await visit(page, base, 'cluster');
  await page.getByText('This broker runs as a single node').waitFor();
  none(troubles);
});

check('the cluster page shows each member and asks before a hand-over', async (world) => {
  const { page, troubles } = await cluster_page(world, 'guest', STATUS);
  const asked = [];
  await page.route('**/api/dry-run/cluster/hand-over', (route) => route.fulfill({ json: { summary: 'This will hand the lead over.', notes: [], warnings: [], token: 't' } }));
  await page.route('**/api/cluster/hand-over', (route) => {
    asked.push(route.request().postDataJSON());
    return route.fulfill({ json: { summary: 'Node mq2 is taking the lead.', warnings: [] } });
  });
  equal(await page.locator('tbody .badge').allTextContents(), ['in sync', 'in sync', 'copying', 'down'], 'states');
  await page.getByText('1.0 GiB of 4.0 GiB').waitFor();
  await page.getByText(MARKUP).waitFor();
  await shoot(page, 'cluster-wide-light');
  none([...await too_wide(page), ...await violations(page)]);
  for (const answer of ['Cancel', 'Hand over']) {
    await page.getByRole('button', { name: 'Hand over to' }).click();   // Only mq2 can take over.
    await page.locator('dialog').getByRole('button', { name: answer }).click();
  }
  await page.getByText('Node mq2 is taking the lead.').waitFor();
  equal(asked, [{ node: 'mq2' }], 'requests');
  none(troubles);
});

check('the cluster page shows the members and alarms of etcd', async (world) => {
  const etcd = (name, more) => ({ id: name, name, url: `http://${name}.example.org:2379`, version: '3.5.30', voting: true, leader: false, up: true,
    size_bytes: 2 ** 31, trouble: '', ...more });
  const { page, troubles } = await cluster_page(world, 'watcher', { ...STATUS, etcd_alarms: ['NOSPACE'], etcd_problem: 'The etcd member e2 is down.',
    etcd_members: [etcd('e1', { leader: true }), etcd('e2', { up: false, size_bytes: 0, trouble: 'no answer' }), etcd('e3', { up: null, size_bytes: 0 })] });
  equal((await page.locator('tbody .badge').allTextContents()).slice(-3), ['up', 'down', 'unknown'], 'states');
  for (const text of ['The etcd member e2 is down.', 'NOSPACE', '2.0 GiB']) await page.getByText(text).waitFor();
  none([...await too_wide(page), ...await violations(page)]);
  none(troubles);
});

check('every page says when the cluster cannot confirm', async (world) => {
  const stuck = { ...STATUS, confirming: false, waiting_for: 'Confirms wait for mq4.', coordinator_reachable: false, coordinator_error: 'connection refused' };
  const { page, troubles } = await cluster_page(world, 'watcher', stuck, { size: 'narrow', scheme: 'dark' });
  await page.getByText('publishers wait. Confirms wait for mq4.').waitFor();
  await page.getByText('connection refused').waitFor();
  equal(await page.getByRole('button', { name: 'Hand over' }).count(), 0, 'buttons of a user who may only watch');
  await shoot(page, 'cluster-narrow-dark');
  none([...await too_wide(page), ...await violations(page)]);
  await visit(page, world.base, 'queues');
  await page.getByText('The cluster cannot confirm messages').waitFor();
  none(troubles);
});

module.exports = { checks };
