// The user keeps the place: the focus is in view and near the last action, Back returns, and forms start in the user's vhost.
'use strict';
const { SIZES, drawn, log_in, open, reached, visit } = require('./browser.js');
const { button, row, submit } = require('./links.js');
const { until } = require('./seed.js');
const { equal, expect, none } = require('./walks.js');

const checks = [];
const check = (name, run) => checks.push({ name, run });
const ALL = { configure: '.*', write: '.*', read: '.*' };

let made;
/** Logs in as a user whose only vhost has 60 queues. */
async function in_own_vhost({ api, base, browser }, options) {
  await (made ??= (async () => {
    await api.call('PUT', 'vhosts/place');
    await api.call('PUT', 'users/placed', { password: 'secret', tags: 'administrator', permissions: { place: ALL } });
    await api.call('POST', 'definitions/place', { queues: Array.from({ length: 60 }, (_, i) => ({ name: `placed-${String(i).padStart(2, '0')}`, durable: true })) });
  })());
  const opened = await open(browser, base, options);
  await log_in(opened.page, base, 'placed', 'secret');
  return opened;
}

const focus_in_view = (page) => page.evaluate(() => {
  const element = document.activeElement;
  const { top } = element.getBoundingClientRect();
  return element !== document.body && (!element.closest('main') || element.matches('.table-frame')
    || (top >= document.querySelector('.top').getBoundingClientRect().bottom - 1 && top < innerHeight));
});

check('the top bar never hides the focus', async (world) => {
  const { page, troubles } = await in_own_vhost(world);
  await visit(page, world.base, 'queues?name=placed-&sort=name');
  for (const size of Object.keys(SIZES)) {
    await page.setViewportSize(SIZES[size]);
    await page.getByRole('link', { name: 'placed-49' }).focus();
    for (let i = 0; i < 50; ++i) {
      await page.keyboard.press('Shift+Tab');
      expect(await focus_in_view(page), `${size}: the focus is hidden after ${i + 1} steps back`);
    }
    await page.getByRole('link', { name: 'Skip to content' }).press('Enter');
    equal([await page.evaluate(() => document.activeElement.matches('h1:focus-visible')), await focus_in_view(page)], [true, true], `${size}: after the skip`);
  }
  none(troubles);
});

check('the focus goes to the next row when its own is deleted, and stays in the page after other changes', async (world) => {
  const { page, troubles } = await in_own_vhost(world);
  for (const name of ['focus-a', 'focus-b', 'focus-c']) await world.api.call('PUT', `policies/place/${name}`, { pattern: '^none$', definition: { 'max-length': 5 } });
  await visit(page, world.base, 'policies?name=focus-');
  const focused_row = () => page.evaluate(() => document.activeElement.closest('tr')?.querySelector('.name').textContent);
  await button(page, 'Remove focus-b').press('Enter');
  await submit(page, 'Remove');
  await row(page, 'focus-b').first().waitFor({ state: 'detached' });
  equal(await focused_row(), 'focus-c', 'the row with the focus after a removal');
  await button(page, 'Undo').press('Enter');
  await button(page, 'Remove focus-b').waitFor();
  await until('the focus back in the list', async () => await focused_row() === 'focus-c');
  none(troubles);
});

check('Back returns to the same page, order and place of a list', async (world) => {
  const { page, troubles } = await in_own_vhost(world);
  await visit(page, world.base, 'queues?name=placed-&sort=name');
  const first = (name) => page.locator('tbody tr:first-child', { hasText: name }).waitFor();
  await button(page, 'Next page').click();
  await first('placed-50');
  await page.getByRole('columnheader').getByRole('button', { name: 'Queue' }).click();
  await first('placed-59');
  await page.goBack();
  await first('placed-50');
  await page.goBack();
  await first('placed-00');

  const link = page.getByRole('link', { name: 'placed-45' });
  await link.scrollIntoViewIfNeeded();
  const top = await page.evaluate(() => scrollY);
  expect(top > 0, 'the list fits on the screen');
  await link.click();
  await reached(page, 'placed-45');
  equal(await page.evaluate(() => scrollY), 0, 'the place on a new page');
  await page.goBack();
  await drawn(page);
  await page.waitForFunction((wanted) => Math.abs(scrollY - wanted) < 2 && document.activeElement.textContent === 'placed-45', top);
  none(troubles);
});

check('a dialog closes when Back leaves its list', async (world) => {
  const { page, troubles } = await in_own_vhost(world);
  await visit(page, world.base, 'exchanges');
  await visit(page, world.base, 'queues/place/placed-00');
  await button(page, 'Delete').first().click();
  await page.locator('dialog .summary').waitFor();
  await page.goBack();
  await reached(page, 'Exchanges');
  equal(await page.locator('dialog').count(), 0, 'dialogs');
  await world.api.call('GET', 'queues/place/placed-00');
  none(troubles);
});

check('a list keeps no rows of the vhost before when the chosen one is closed to the user', async ({ api, base, browser }) => {
  await api.call('PUT', 'vhosts/closed');
  await api.call('PUT', 'users/onlooker', { password: 'secret', tags: 'monitoring', permissions: { '/': ALL } });
  const { page, troubles } = await open(browser, base, { expect_status: (r) => r.status() === 403 });
  await log_in(page, base, 'onlooker', 'secret');
  await visit(page, base, 'exchanges');
  await row(page, 'amq.topic').waitFor();
  await page.getByLabel('Virtual host').selectOption('closed');
  await page.getByText("access to vhost 'closed' refused").waitFor();
  equal(await page.locator('tbody tr').count(), 0, 'rows');
  none(troubles);
});

check('forms and the first address start in the vhost of the user', async (world) => {
  const { api, base, browser } = world;
  const { page, troubles } = await in_own_vhost(world);
  for (const [address, title] of [['queues', 'Declare a queue'], ['exchanges', 'Declare an exchange'], ['policies', 'Add a policy'],
    ['retries', 'Add a retry rule'], ['links', 'Add a shovel'], ['schedules', 'Add a schedule']]) {
    await visit(page, base, address);
    await button(page, title).first().click();
    await until(`${title} in the own vhost`, async () => await page.locator('dialog').getByLabel('Vhost').inputValue() === 'place');
    await page.keyboard.press('Escape');
  }
  await api.call('PUT', 'vhosts/place%20two');
  await api.call('PUT', 'users/newcomer', { password: 'secret', tags: 'management', permissions: { 'place two': ALL } });
  const other = await open(browser, base);
  await log_in(other.page, base, 'newcomer', 'secret');
  await other.page.getByText(/^amqp:\/\/newcomer:.*\/place%20two$/).waitFor();
  none([...troubles, ...other.troubles]);
});

module.exports = { checks };
