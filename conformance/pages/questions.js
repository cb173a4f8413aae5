// The four questions that one has at night. Each is answered within five clicks from the overview, in every look.
'use strict';
const { Broker } = require('./broker.js');
const { log_in, open, visit } = require('./browser.js');
const { shoot, too_wide, violations } = require('./looks.js');
const { Api, seed_shop } = require('./seed.js');
const { equal, expect, none } = require('./walks.js');

const CLICKS_MAX = 5;

/** Runs `work` with a logged-in page on a broker of its own that has the shop. `options` are those of open(). */
async function in_shop(browser, options, work) {
  const broker = await Broker.make();
  try {
    const api = new Api(broker.base);
    await seed_shop(api, broker.url);
    const { page, troubles } = await open(browser, broker.base, options);
    await log_in(page, broker.base);
    await work({ page, api, broker, show: (address) => visit(page, broker.base, address) });
    none(troubles);
  } finally {
    await broker.end();
  }
}

/** Checks the page as looks.js does. */
async function looks_right(page, name) {
  await page.waitForFunction(() => !document.querySelector('[aria-busy="true"]'));
  await shoot(page, name);
  none([...await too_wide(page), ...await violations(page)]);
}

/** The visible text of each match, on one line. */
const lines = async (locator) => (await locator.allInnerTexts()).map((text) => text.replace(/\s+/g, ' ').trim());
const all_match = (texts, patterns, what) =>
  expect(texts.length === patterns.length && patterns.every((pattern, i) => pattern.test(texts[i])), `${what}: ${JSON.stringify(texts)}`);

const QUESTIONS = {
  async 'Is anything wrong?'({ page }) {
    const cause = page.locator('.attention li', { hasText: 'payments' }).getByText(/HTTP 503 from the bank/).first();
    const { y, height } = await cause.boundingBox();
    expect(y + height < page.viewportSize().height, 'the top cause of payments is not on the first screen');
    await cause.click();
    await page.locator('.counts').getByText('64 messages').waitFor();
  },

  async 'Why do payments fail?'({ page, menu, look }) {
    await menu('Failures');
    await page.locator('.causes').waitFor();
    all_match(await lines(page.locator('.causes tbody tr')), [/^HTTP 503 from the bank.* payments \D*24 \D*40\b/, /^ReadTimeout.* payments 28 stock 5 \D*10 \D*23\b/,
      /^CardDeclined/, /^SMTP 421.* mails/, /^KeyError: 'CHF' payments/], 'the causes');
    await look('causes');
    await page.getByRole('link', { name: "KeyError: 'CHF'" }).click();
    await page.getByText('3 dead letters').waitFor();
    equal(await lines(page.locator('.found .error-line')), Array(3).fill("KeyError: 'CHF'"), 'the errors in the list');
    await look('cause');
    await page.locator('.found tbody a').first().click();
    expect(/^Traceback[^]*money\.py[^]*KeyError: 'CHF'$/.test(await page.locator('.trace').innerText()), 'the stack trace is not whole');
    await look('trace');
  },

  async 'What happened to order 4711?'({ page, look }) {
    await page.getByLabel('Find a message').click();
    await page.keyboard.type('4711');
    await page.keyboard.press('Enter');
    await page.locator('.found').waitFor();
    all_match(await lines(page.locator('.found .where')), [/^dead in payments stored in failed$/, /^ready in invoices$/, /^waiting in mails due in /], 'the places');
    await look('search');
    await page.getByRole('link', { name: 'payments-4711' }).click();
    await page.locator('.timeline').waitFor();
    all_match(await lines(page.locator('.timeline > li')), [/\d:\d\d Attempt 1 .*asked for a retry ReadTimeout.* worker on jobs-3/,
      /Attempt 2 .* HTTP 503/, /Attempt 3 .* HTTP 503/, /Dead-lettered to failed: no attempts left/], 'the history');
    await look('message');
  },

  async 'Who purged this queue?'({ page, menu, look }) {
    await menu('Queues');
    await page.getByRole('link', { name: 'search', exact: true }).click();
    const entry = page.locator('.changes .audit > li:not(.incident)').first();
    await entry.waitFor();
    all_match(await lines(entry), [/deploy purged 12 messages release script · 127\.0\.0\.1 · over AMQP/], 'the latest change');
    await look('queue-changes');
    await page.getByRole('link', { name: 'Show all in the timeline' }).click();
    await page.locator('.with-subjects').getByText('purged 12 messages').waitFor();
    await look('audit');
  },
};

const checks = ['wide', 'narrow'].flatMap((size) => ['light', 'dark'].map((scheme) => ({
  name: `the four questions take at most ${CLICKS_MAX} clicks each: ${size}, ${scheme}`,
  run: ({ browser }) => in_shop(browser, { size, scheme }, async ({ page, show }) => {
    // The page counts, so that no click goes uncounted.
    await page.evaluate(() => addEventListener('click', (event) => { if (event.isTrusted) ++globalThis.clicks; }, true));
    const menu = async (name) => {
      if (size === 'narrow') await page.getByRole('button', { name: 'Menu' }).click();
      await page.locator('.menu').getByRole('link', { name }).click();
    };
    for (const [question, answer] of Object.entries(QUESTIONS)) {
      await show('');
      await page.evaluate(() => { globalThis.clicks = 0; });
      await answer({ page, menu, look: (name) => looks_right(page, `shop-${name}-${size}-${scheme}`) });
      const clicks = await page.evaluate(() => globalThis.clicks);
      expect(clicks <= CLICKS_MAX, `"${question}" took ${clicks} clicks`);
    }
  }),
})));

module.exports = { all_match, checks, in_shop, lines, looks_right };
