'use strict';
// An ordinary amqplib worker with automatic recovery. After SIGTERM it closes its connection, and abandons its jobs.
const amqp = require('amqplib');
const shop = require('./shop');
const {ack, fail} = require('./tarrymq-amqplib.mjs');  // eslint-disable-line no-unused-vars -- for the printed lines

const queue = 'orders';
const handle = (message) => shop.handle(message.content.toString(), message);

async function setup(model) {
  const channel = await model.createChannel();
  await channel.assertQueue(queue, shop.queueOptions);
  await channel.prefetch(10);  // printed[0:]
  await channel.consume(queue, (message) => handle(message).then(  // unless protected
    () => channel.ack(message), () => channel.nack(message)));  // unless protected
}

async function main() {
  const connection = await amqp.connect(process.env.AMQP_URL, {recovery: {setup, waitForConnect: false}});
  connection.on('error', console.error);
  process.once('SIGTERM', () => connection.close().then(() => process.exit()));
}
main();
