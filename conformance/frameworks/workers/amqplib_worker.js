'use strict';
// An ordinary amqplib worker. After SIGTERM it closes its connection, and abandons its jobs.
const amqp = require('amqplib');
const {handle, queueOptions} = require('./shop');

async function main() {
  const connection = await amqp.connect(process.env.AMQP_URL);
  process.once('SIGTERM', () => connection.close().then(() => process.exit()));
  const channel = await connection.createChannel();
  await channel.assertQueue('orders', queueOptions);
  await channel.prefetch(10);  // printed[0]
  await channel.consume('orders', async (message) => {
    try {
      await handle(message.content.toString(), message);
      channel.ack(message);
    } catch (error) {
      console.error(error);
      channel.nack(message);  // printed[1]
    }
  });
}
main();
