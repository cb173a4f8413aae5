// Publishes five email jobs to TarryMQ, cancels one, and works on the others.
//
// Set up the queue once:  tarrymqctl protect '^emails$' --job-due-by header:eta --job-id-by message-id
import { randomUUID } from 'node:crypto';
import amqp from 'amqplib';

const AMQP_URL = process.env.AMQP_URL ?? 'amqp://guest:guest@localhost:5672';
const QUEUE = 'emails';

// The publisher.

// Publishes a message on a confirm channel, and waits until the broker has stored it.
// The promise is rejected if the broker refuses the message (a nack), and resolves to false if no queue took it.
function send(channel, exchange, body, options) {
  return new Promise((resolve, reject) => {
    // The broker returns an unroutable message before it confirms it.
    let routed = true;
    const onReturn = (message) => {
      if (message.properties.messageId === options.messageId) routed = false;
    };
    channel.on('return', onReturn);
    channel.publish(exchange, QUEUE, Buffer.from(body), { ...options, mandatory: true }, (error) => {
      channel.off('return', onReturn);
      if (error) reject(error);
      else resolve(routed);
    });
  });
}

async function publish(channel, id, to, delayMs = 0) {
  // The header eta is the time at which the job is due, in milliseconds since 1970.
  const headers = delayMs ? { eta: Date.now() + delayMs } : {};
  const options = { messageId: id, headers, contentType: 'application/json', persistent: true };
  if (!(await send(channel, '', JSON.stringify({ to }), options))) throw new Error(`no queue took ${id}`);
  console.log(`${id}: ${delayMs ? 'planned' : 'published'}`);
}

async function cancel(channel, id) {
  // The broker returns the request if the queue has no such job, or if a worker already has it.
  const found = await send(channel, 'amq.retry', '', { messageId: randomUUID(), headers: { 'x-retry-cancel': id } });
  console.log(`${id}: ${found ? 'cancelled' : 'too late to cancel'}`);
}

// The worker.

// The job can never succeed, so a retry would not help.
class BadInput extends Error {}

// Put your own work here. A job can be delivered twice, so the work should be safe to repeat.
async function sendEmail(body, attempt) {
  let to;
  try {
    ({ to } = JSON.parse(body));
  } catch (error) {
    throw new BadInput(`cannot read the job: ${error}`);
  }
  if (typeof to !== 'string' || !to.includes('@')) throw new BadInput(`not an email address: ${JSON.stringify(to)}`);
  // This simulates a temporary failure.
  if (to === 'bob@example.com' && attempt === 1) throw new Error('the mail server is busy');
}

// Rejects a delivery with an error text. Its receipt names it, and the report takes the place of the acknowledgement.
function fail(channel, message, error, { permanent }) {
  // Headers must fit into one frame, so the text is cut.
  const headers = { 'x-retry-error': error.slice(0, 1000), 'x-retry-permanent': permanent };
  channel.publish('amq.retry', message.properties.headers['x-tarry-receipt'], Buffer.alloc(0), { headers });
}

// Works on one delivery. Resolves to false if the job will be retried.
async function handle(channel, message) {
  const { messageId: id, headers = {} } = message.properties;
  const attempt = (headers['x-delivery-count'] ?? 0) + 1;
  if (headers['x-last-error']) console.log(`${id}: attempt ${attempt}, last error: ${headers['x-last-error']}`);
  try {
    await sendEmail(message.content.toString(), attempt);
  } catch (error) {
    if (error instanceof BadInput) {
      // The job goes to the dead-letter queue at once.
      fail(channel, message, error.message, { permanent: true });
      console.log(`${id}: gave up: ${error.message}`);
      return true;
    }
    // The broker delivers the job again after a delay.
    fail(channel, message, String(error), { permanent: false });
    console.log(`${id}: failed: ${error}`);
    return false;
  }
  channel.ack(message); // Acknowledge only after the work is done.
  console.log(`${id}: sent`);
  return true;
}

// Resolves when this many jobs have ended. A real worker would not count, and would keep running.
async function work(channel, jobs) {
  await channel.prefetch(10); // Up to ten jobs run at the same time.
  await new Promise((resolve, reject) => {
    channel.on('close', () => reject(new Error('the channel was closed')));
    channel.consume(QUEUE, async (message) => {
      if (message === null) reject(new Error('the broker cancelled the consumer'));
      else if ((await handle(channel, message)) && --jobs === 0) resolve(undefined);
    }).catch(reject);
  });
  await channel.close(); // This sends the last acknowledgement before the connection closes.
}

// There is no listener for 'error' events, so a broken channel or connection ends the process.
const connection = await amqp.connect(AMQP_URL);
const channel = await connection.createConfirmChannel();
await channel.assertQueue(QUEUE, { durable: true });

await publish(channel, 'welcome-ada', 'ada@example.com');
await publish(channel, 'welcome-bob', 'bob@example.com');
await publish(channel, 'welcome-eve', 'eve');
await publish(channel, 'reminder-ada', 'ada@example.com', 3000);
await publish(channel, 'reminder-bob', 'bob@example.com', 2000);
await cancel(channel, 'reminder-bob');

await work(await connection.createChannel(), 4); // Of the five jobs, one was cancelled.
await connection.close();
