// The page Schedules, on a broker of its own.
'use strict';
const fs = require('fs');
const { Broker } = require('./broker.js');
const { log_in, open, reached, visit } = require('./browser.js');
const { MARKUP, button, fill, looks_right, row, submit } = require('./links.js');
const { Api } = require('./seed.js');
const { equal, none } = require('./walks.js');

/** This is text, because JavaScript's numbers would change it. */
const TICK = `{"cron": "@yearly", "routing_key": "jobs", "late_max": 90000, "payload": "/wANCg==", "payload_encoding": "base64",
  "properties": {"delivery_mode": 1, "priority": 3, "type": "1.50",
    "headers": {"id": 9007199254740993, "real": 1.0, "constructor": "5", " lines": "a\\r\\nb", "list": [{"a": null}]}}}`;

async function add(page) {
  await fill(page, 'Add a schedule', { Name: 'tick', 'Cron line': '30 25 * * *', 'Time zone': 'asia/kathmandu', 'Routing key': MARKUP });
  const turns = page.getByRole('group', { name: 'Next runs' });
  await turns.getByText('from 0 to 23').waitFor();
  await page.getByLabel('Cron line').fill('30 2 * * mon');
  await turns.getByText(/Mon.*02:30:00 GMT\+5:45/).nth(4).waitFor();
  await looks_right(page, 'dialog-schedule');
  await submit(page);
  await page.locator('dialog .problem', { hasText: 'exists already' }).waitFor();
  await page.getByLabel('Name', { exact: true }).fill(MARKUP);
  await submit(page);
  await row(page, MARKUP).getByText('cannot publish').waitFor();
}

async function pause_and_run(page) {
  await button(page, 'Pause schedule tick').click();
  await row(page, 'tick').getByText('paused', { exact: true }).waitFor();
  await button(page, 'Run schedule tick').click();
  await submit(page, 'Run now');
  await page.getByText("Published one message of the schedule 'tick'").waitFor();
  await button(page, 'Resume schedule tick').click();
  await button(page, 'Pause schedule tick').waitFor();
}

async function resume_a_copy(page, broker) {
  await broker.stop();
  fs.writeFileSync(`${broker.folder}/data/copy`, '');
  await broker.start();
  await visit(page, broker.base, '');
  await page.locator('.finding', { hasText: 'Schedule' }).click();
  await reached(page, 'Schedules');
  await button(row(page, 'tick'), 'Resume all').click();
  await submit(page, 'Resume all');
  await row(page, 'tick').getByText('The data is a copy').waitFor({ state: 'detached' });
}

async function run({ browser }) {
  const broker = await Broker.make();
  const tick = async (options) => (await fetch(`${broker.base}/api/schedules/%2F/tick${options ? '' : '?columns=properties,payload,payload_encoding,late_max'}`,
    { ...options, headers: { authorization: `Basic ${Buffer.from('guest:guest').toString('base64')}`, 'content-type': 'application/json' } })).text();
  try {
    await new Api(broker.base).call('PUT', 'queues/%2F/jobs', { durable: true });
    equal(await tick({ method: 'PUT', body: TICK }), '', 'the answer to a new schedule');
    const before = await tick();
    const { page, troubles } = await open(browser, broker.base, { expect_status: (r) => [400, 412, 503].includes(r.status()) });
    await log_in(page, broker.base);
    await visit(page, broker.base, 'schedules');
    await fill(page, 'Edit schedule tick', { 'Cron line': '* * * * * *' });
    await submit(page, 'Save');
    await add(page);
    await row(page, 'tick').getByText('routed').waitFor();
    equal(await tick(), before, 'the message after an edit');
    await looks_right(page, 'schedules');
    await pause_and_run(page);
    await resume_a_copy(page, broker);
    await button(page, `Delete schedule ${MARKUP}`).click();
    await submit(page, 'Delete');
    await row(page, MARKUP).waitFor({ state: 'detached' });
    equal(await page.evaluate(() => globalThis.owned ?? 0), 0, 'a name ran as script');
    none(troubles);
  } finally {
    await broker.end();
  }
}

module.exports = { checks: [{ name: 'cron lines are previewed, added, edited without loss, paused, run, resumed and deleted', run }] };
