// A night with an outage that heals, a hung worker, a purge and a kill. Nobody has a page open until the morning.
'use strict';
const amqp = require('amqplib');
const { Broker } = require('./broker.js');
const { log_in, open, reached, visit } = require('./browser.js');
const { all_match, lines, looks_right } = require('./questions.js');
const { Api, until } = require('./seed.js');
const { equal, expect, none } = require('./walks.js');

const ERROR = 'HTTP 503 from the bank <img src=x onerror=alert()>';

/** Returns, for each of the four events, the instants before it began and after it had ended. */
async function play(broker, api) {
  const connection = await amqp.connect(broker.url);
  connection.on('error', () => {});   // The broker is killed under it.
  const channel = await connection.createConfirmChannel();
  const fill = async (queue, count, queue_arguments) => {
    await channel.assertQueue(queue, { durable: true, arguments: queue_arguments });
    for (let i = 0; i < count; ++i) channel.sendToQueue(queue, Buffer.from('{}'), { persistent: true });
    await channel.waitForConfirms();
  };
  const recorded = (name, kind, is_over) => until(`${kind} in ${name}`, async () =>
    (await api.call('GET', `timeline?name=${name}&kind=${kind}`)).items.some((one) => Boolean(one.ended) === is_over));
  const timed = async (event) => [Date.now(), await event().then(Date.now)];
  await channel.prefetch(1);

  const outage = await timed(async () => {
    let is_down = true;
    await fill('payments', 1204, { 'x-delayed-retry-min': 200, 'x-breaker-failures': 3 });
    await channel.consume('payments', (message) => (!is_down ? channel.ack(message)
      : channel.publish('amq.retry', String(message.fields.deliveryTag), Buffer.alloc(0), { headers: { 'x-retry-error': ERROR } })));
    await until('all of them wait', async () =>
      (await api.call('GET', 'timeline?kind=breaker')).items.some((one) => one.counts.waited === 1204 && one.cause));
    is_down = false;
    await recorded('payments', 'breaker', true);
  });
  const hang = await timed(async () => {
    await fill('mails', 1882);
    const worker = await connection.createChannel();
    await worker.prefetch(1);
    await worker.consume('mails', () => {});
    await recorded('mails', 'stuck', false);
    await worker.close();
    await channel.consume('mails', () => {}, { noAck: true });
    await recorded('mails', 'stuck', true);
  });
  const purge = await timed(async () => {
    await fill('exports', 400);
    await api.call('DELETE', 'queues/%2F/exports/contents');
  });
  await broker.stop('SIGKILL');
  await broker.start();
  return { outage, hang, purge, kill: [purge[0], Date.now()] };
}

async function morning({ browser }) {
  const broker = await Broker.make(['--stuck-after-ms', '2000']);
  try {
    const api = new Api(broker.base);
    await api.call('PUT', 'users/mailer', { password: 'secret', tags: 'management' });
    await api.call('PUT', 'permissions/%2F/mailer', { configure: '', write: '', read: '^mails$' });
    const night = await play(broker, api);
    const { page, troubles } = await open(browser, broker.base);
    await log_in(page, broker.base);
    await page.locator('.changes').getByText(ERROR).waitFor();
    await looks_right(page, 'morning-overview');
    await page.locator('.menu a[href="#/timeline"]').click();
    await reached(page, 'Timeline');
    const told = [[night.kill, /The broker crashed or was killed/], [night.purge, /exports.*guest purged 400 messages/],
      [night.hang, /mails.*The worker '.+' was stuck\. The backlog reached 1,881 messages\./],
      [night.outage, /payments.*HTTP 503 from the bank <img.*>\. The backlog reached 1,204 messages, and none died\./]];
    const rows = (pattern) => page.locator('.audit > li', { hasText: pattern });
    for (const [[from, to], pattern] of told) {
      await rows(pattern).waitFor();
      const times = await rows(pattern).locator('.when > time').evaluateAll((all) => all.map((one) => [one.title, one.textContent]));
      equal(times.length, pattern.source.includes('purged') ? 1 : 2);
      for (const [title, shown] of times) {
        const at = Date.parse(title.replace(' ', 'T'));
        expect(from - 1000 <= at && at <= to + 1000 && title.includes(shown), `${pattern} is at ${title} (${shown}), not in ${from} to ${to}`);
      }
    }
    const patterns = told.map(([, pattern]) => pattern);
    all_match(await lines(rows(new RegExp(patterns.map((pattern) => pattern.source).join('|')))), patterns, 'the order');
    equal(await page.locator('.audit img').count(), 0);
    await looks_right(page, 'morning-timeline');
    await rows(patterns[3]).getByRole('link', { name: 'Charts' }).click();
    await page.getByRole('img', { name: /^Failures per/ }).waitFor();
    await looks_right(page, 'morning-charts');
    await page.getByRole('button', { name: '7 d' }).click();
    await page.getByRole('img', { name: /^Failures per 1h: rejected [1-9]/ }).waitFor();

    const phone = await open(browser, broker.base, { size: 'narrow', scheme: 'dark' });
    await log_in(phone.page, broker.base, 'mailer', 'secret');
    await visit(phone.page, broker.base, 'timeline');
    await phone.page.getByText('was stuck').waitFor();
    equal(await phone.page.getByText(/payments|bank/).count(), 0);
    await looks_right(phone.page, 'morning-timeline-narrow');
    none([...troubles, ...phone.troubles]);
  } finally {
    await broker.end();
  }
}

module.exports = { checks: [{ name: 'one page tells an outage, a hung worker, a purge and a kill, with their times', run: morning }] };
