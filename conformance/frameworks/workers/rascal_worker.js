'use strict';
// An ordinary Rascal worker. Its own retries publish a copy after a pause.
const {BrokerAsPromised, withDefaultConfig} = require('rascal');
const {handle, queueOptions} = require('./shop');

async function main() {
  const broker = await BrokerAsPromised.create(withDefaultConfig({vhosts: {'/': {
    connection: {url: process.env.AMQP_URL},
    queues: {orders: {options: queueOptions}},
    subscriptions: {orders: {queue: 'orders'}},
  }}}));
  broker.on('error', console.error);
  process.once('SIGTERM', () => broker.shutdown().then(() => process.exit()));
  const subscription = await broker.subscribe('orders');
  subscription.on('error', console.error).on('message', async (message, content, ackOrNack) => {
    try {
      await handle(content.toString(), message);
      ackOrNack();
    } catch (error) {
      ackOrNack(error, {strategy: 'republish', defer: 50, attempts: Number(process.env.RETRIES)});  // printed[0]
    }
  });
}
main();
