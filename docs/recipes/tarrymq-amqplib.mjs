// tarrymq-amqplib.mjs settles jobs on a channel of amqplib, and tells TarryMQ why a job has failed.
import * as nodeUtil from 'node:util';

/**
 * Acknowledges a job.
 * @param {import('amqplib').Channel} channel the channel that has delivered the message
 * @param {import('amqplib').Message} message
 */
export function ack(channel, message) {
  unlessClosed(channel, () => channel.ack(message));
}

/**
 * Has the broker record the error and retry the job. A message without a receipt is only rejected.
 * @param {import('amqplib').Channel} channel the channel that has delivered the message
 * @param {import('amqplib').Message} message
 * @param {unknown} error
 * @param {{permanent?: boolean, delayMs?: number}} [options] to give the job up, or to replace the queue's delay
 */
export function fail(channel, message, error, {permanent = false, delayMs = NaN} = {}) {
  const receipt = message.properties.headers?.['x-tarry-receipt'];
  if (!receipt) return unlessClosed(channel, () => channel.nack(message, false, !permanent));
  const headers = {
    'x-retry-error': errorText(error),
    ...permanent ? {'x-retry-permanent': true} : delayMs >= 0 && {'x-retry-delay': Math.ceil(delayMs)},
  };
  unlessClosed(channel, () => channel.publish('amq.retry', receipt, Buffer.alloc(0), {headers}));
}

/**
 * A closed channel has no job left to settle, because the broker has taken them back.
 * @param {import('amqplib').Channel} channel
 * @param {() => void} settle
 */
function unlessClosed(channel, settle) {
  // After a reconnect, amqp-connection-manager's wrapper would settle whichever job has the same delivery tag.
  if ('addSetup' in channel) throw new TypeError('Pass the channel that the setup function gets, not its wrapper.');
  try {
    settle();
  } catch (error) {
    if (!(error instanceof Error && error.name === 'IllegalOperationError')) throw error;
  }
}

/**
 * Returns the stacks of an error and its causes, in at most 30 KB. Other properties stay out, as they can hold secrets.
 * @param {any} error
 */
function errorText(error) {
  const stacks = [];
  do {
    stacks.push(error?.stack ?? nodeUtil.format(error?.message ?? error));
    error = error?.cause ?? error?.errors?.[0];
  } while (error instanceof Error && stacks.length < 10);
  const text = stacks.join('\nCaused by: ');
  return (text.length > 10_000 ? `${text.slice(0, 5000)}\n...\n${text.slice(-5000)}` : text).toWellFormed();
}
