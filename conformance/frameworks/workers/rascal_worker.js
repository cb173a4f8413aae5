'use strict';
// An ordinary Rascal worker. Its own retries publish a copy after a pause.
const {BrokerAsPromised, withDefaultConfig} = require('rascal');
const shop = require('./shop');
// eslint-disable-next-line no-unused-vars -- for the printed lines
const {addRetryExchange, fail} = require('./tarrymq-rascal.mjs');

const name = 'orders';
const handle = (content, message) => shop.handle(content.toString(), message);
const config = {vhosts: {'/': {
  connection: {url: process.env.AMQP_URL, retry: {min: 1000 * shop.RECONNECT_S}},
  queues: {orders: {options: shop.queueOptions}},
  subscriptions: {orders: {queue: 'orders'}},
}}};

async function main() {
  const broker = await BrokerAsPromised.create(withDefaultConfig(config));  // printed[0]
  broker.on('error', console.error);  // printed[1]
  process.once('SIGTERM', () => broker.shutdown().then(() => process.exit()));
  const subscription = await broker.subscribe(name);  // printed[2]
  subscription.on('error', console.error).on('message', async (message, content, ackOrNack) => {  // printed[3]
    try {  // printed[4:8]
      await handle(content, message);  // unless protected
      ackOrNack();  // unless protected
    } catch (error) {  // unless protected
      ackOrNack(error, {strategy: 'republish', defer: 50, attempts: Number(process.env.RETRIES)});  // printed[8]
    }  // printed[9]
  });  // printed[10]
}
main();
