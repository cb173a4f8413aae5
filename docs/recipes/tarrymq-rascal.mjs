// tarrymq-rascal.mjs tells TarryMQ why a job of a Rascal subscription has failed.
import * as nodeUtil from 'node:util';

/**
 * Adds the broker's exchange amq.retry to each vhost of a configuration. Rascal makes a publication for it.
 * Leave this out where tests call broker.nuke(), which would try to delete the exchange.
 * @param {import('rascal').BrokerConfig} config
 */
export function addRetryExchange(config) {
  const retry = {name: 'amq.retry', fullyQualifiedName: 'amq.retry', assert: false};  // It has no namespace.
  for (const vhost of Object.values(config.vhosts ?? {})) {
    const {exchanges} = vhost;
    vhost.exchanges = Array.isArray(exchanges) ? [...exchanges, retry] : {...exchanges, [retry.name]: retry};
  }
  return config;
}

/**
 * Has the broker record the error and retry the job. A message without a receipt is only rejected.
 * @param {import('rascal').BrokerAsPromised} broker
 * @param {import('amqplib').Message} message
 * @param {import('rascal').AckOrNack} ackOrNack
 * @param {unknown} error
 * @param {{permanent?: boolean, delayMs?: number}} [options] to give the job up, or to replace the queue's delay
 */
export async function fail(broker, message, ackOrNack, error, {permanent = false, delayMs = NaN} = {}) {
  const {'x-tarry-receipt': receipt, rascal} = message.properties.headers ?? {};
  if (receipt) {
    const headers = {
      'x-retry-error': errorText(error),
      ...permanent ? {'x-retry-permanent': true} : delayMs >= 0 && {'x-retry-delay': Math.ceil(delayMs)},
    };
    const name = `${rascal.originalVhost === '/' ? '' : rascal.originalVhost}/amq.retry`;
    const overrides = {routingKey: receipt, options: {headers, mandatory: false}};
    // The report goes out on another channel, so the rejection has to wait for its confirm.
    await broker.publish(name, Buffer.alloc(0), overrides).then(
      (report) => new Promise((resolve) => report.on('success', resolve).on('error', resolve)),
      (problem) => console.error('The error of a job cannot be recorded:', problem));
  }
  // Rascal counts the job as running until this call. After a report, the broker ignores the rejection.
  return ackOrNack(error instanceof Error ? error : new Error(errorText(error)));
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
